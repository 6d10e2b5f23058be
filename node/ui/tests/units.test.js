// What the page makes of bytes, without a browser.
import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import { after, before } from 'node:test';
import { createServer } from 'vite';
import { test } from './select.js';

let vite, payload, packets, bytes, Traffic, Trend, numbers, livePoints;
before(async () => {
  const root = fileURLToPath(new URL('..', import.meta.url));
  const quiet = { server: { middlewareMode: true, ws: false }, optimizeDeps: { noDiscovery: true } };
  vite = await createServer({ root, logLevel: 'error', appType: 'custom', ...quiet });
  payload = await vite.ssrLoadModule('/src/lib/payload.ts');
  packets = await vite.ssrLoadModule('/src/lib/mqtt/packets.ts');
  bytes = await vite.ssrLoadModule('/src/lib/mqtt/bytes.ts');
  ({ Traffic } = await vite.ssrLoadModule('/src/pages/messages/traffic.ts'));
  ({ Trend } = await vite.ssrLoadModule('/src/lib/chart/trend.svelte.ts'));
  ({ numbers } = await vite.ssrLoadModule('/src/pages/messages/recent.ts'));
  ({ livePoints } = await vite.ssrLoadModule('/src/pages/overview/values.ts'));
});
after(() => vite.close());

const utf8 = (text) => new TextEncoder().encode(text);

test('JSON is indented as it was sent', () => {
  for (const [text, shown] of [
    ['{"id":9007199254740993,"x":1.50}', '{\n  "id": 9007199254740993,\n  "x": 1.50\n}'],
    ['{"a":1,"a":2}', '{\n  "a": 1,\n  "a": 2\n}'],
    ['[ {} , [ ] ]', '[\n  {},\n  []\n]'],
    ['{"a b":"x: {\\"y\\", 1}"}', '{\n  "a b": "x: {\\"y\\", 1}"\n}'],
    ['{"a":}', null],
    ['12345678901234567890', null],
    ['['.repeat(200) + ']'.repeat(200), null],
    [`[${'1,'.repeat(40_000)}1]`, null],
  ]) {
    assert.equal(payload.indentJson(text), shown);
  }
});

test('a payload is shown as what it is', () => {
  const png = Buffer.from('89504e470d0a1a0a0000000d49484452', 'hex');
  for (const [sent, formats] of [
    [utf8('{"a":1}'), ['json', 'text', 'hex']],
    [utf8('21.5 °C'), ['text', 'hex']],
    [utf8('<svg onload="alert(1)"/>'), ['text', 'hex']],
    [Uint8Array.of(0, 1, 2), ['hex']],
    [Uint8Array.of(0xc3), ['hex']],
    [png, ['image', 'hex']],
  ]) {
    assert.deepEqual(payload.formats(sent), formats);
  }
  assert.equal(payload.beginning(utf8('aé漢'), 4), 'aé', 'no half character at the end');
  assert.equal(payload.hexDump(Uint8Array.of(0x41, 0, 0xff)).replace(/ +/g, ' '), '000000 41 00 ff A··');
  assert.deepEqual([...payload.fromHex('0a FF\n10')], [10, 255, 16]);
  assert.equal(payload.fromHex('0a f'), null);
});

test('names cannot hide characters, and are not too long', () => {
  assert.equal(payload.short('a\u202eb\u0007'), 'a\\u{202E}b\\u{7}');
  assert.equal(payload.short('张伟'), '张伟');
  assert.equal([...payload.short('x'.repeat(60_000), 40)].length, 40);
});

test('packets have the bytes of the standard', () => {
  const hex = (sent) => Buffer.from(sent).toString('hex');
  const login = { clientId: 'a', cleanStart: true, keepAliveS: 60, sessionExpiryS: 0 };
  assert.equal(hex(packets.connect(login)), '100e00044d5154540502003c00000161');
  const secret = { ...login, username: 'u', password: 'p', cleanStart: false, sessionExpiryS: 10 };
  assert.equal(hex(packets.connect(secret)), '101900044d51545405c0003c05110000000a000161000175000170');
  assert.equal(hex(packets.subscribe({ filter: 'a/#', qos: 1, noLocal: true }, 5)), '82090005000003612f2305');

  const message = {
    topic: 'a/b',
    payload: utf8('hi'),
    qos: 1,
    retain: true,
    text: true,
    expiryS: 7,
    contentType: 'text/plain',
    responseTopic: 'r',
    correlationData: Uint8Array.of(1, 2),
    userProperties: [
      ['k', '1'],
      ['k', '2'],
    ],
  };
  const sent = packets.publish(message, 300);
  const [{ first, body }] = [...new bytes.Packets().push(sent)];
  const { dup, packetId, payload, correlationData, ...rest } = packets.readPublish(first & 15, body);
  assert.deepEqual([dup, packetId, hex(payload), hex(correlationData)], [false, 300, '6869', '0102']);
  assert.deepEqual({ ...message, ...rest }, message);
});

test('packets come in parts, and many at a time', () => {
  const one = packets.publish({ topic: 'a', payload: new Uint8Array(200), qos: 0, retain: false }, 0);
  const stream = Buffer.concat([one, packets.pingReq(), one]);
  for (const size of [1, 3, 150, 1000]) {
    const parser = new bytes.Packets();
    const found = [];
    for (let at = 0; at < stream.length; at += size) {
      for (const { first, body } of parser.push(stream.subarray(at, at + size)))
        found.push([first, body.length]);
    }
    assert.deepEqual(found, [
      [0x30, 204],
      [0xc0, 0],
      [0x30, 204],
    ]);
  }
});

test('what is not MQTT is refused', () => {
  const publish = (hex) => () => packets.readPublish(0, Buffer.from(hex, 'hex'));
  assert.throws(publish('0005'), bytes.Malformed, 'a topic that ends too early');
  assert.throws(publish('000161027f00'), bytes.Malformed, 'a property that does not exist');
  assert.throws(publish('0001ff00'), bytes.Malformed, 'a topic that is not UTF-8');
  assert.throws(() => packets.readPublish(6, Buffer.from('00016100', 'hex')), bytes.Malformed, 'QoS 3');
  assert.throws(() => [...new bytes.Packets().push(Buffer.from('30ffffffff7f', 'hex'))], bytes.Malformed);
});

test('topic rates are exact from the first second, add up over a branch, and decay to zero', () => {
  const traffic = new Traffic(0);
  const rates = () => ['own', 'total'].map((meter) => traffic.levels.get('/a')[meter].perSecond);
  for (let second = 1; second <= 25; second += 1) {
    if (second <= 15) for (const topic of ['/a', '/a/', '/a/b', 'a']) traffic.record(topic, utf8('x'), 0);
    traffic.sample(second * 1000);
    if (second <= 15) assert.deepEqual(rates(), [1, 3]);
  }
  assert.deepEqual(rates(), [0, 0]);
});

test('deep topics, long topics and deselected payloads stay within the bounds', () => {
  const traffic = new Traffic(0);
  traffic.select('big');
  traffic.record('big', new Uint8Array(9000), 0);
  traffic.select(null);
  assert.equal(traffic.levels.get('big').last.payload.buffer.byteLength, 2048);
  traffic.record('x'.repeat(1025), utf8(''), 0);
  for (let at = 0; at < 100; at += 1) traffic.record(at + '/x'.repeat(99), utf8(''), 0);
  assert.deepEqual([traffic.levels.size, traffic.topics, traffic.untracked], [9901, 100, 2]);
});

test('recent values are bounded, even if empty, and shrink when their topic is deselected', () => {
  const traffic = new Traffic(0);
  traffic.select('a');
  for (let at = 0; at < 5000; at += 1) for (const topic of ['a', 'b']) traffic.record(topic, utf8(''), at);
  const kept = (topic) => traffic.levels.get(topic).recent.values;
  assert.deepEqual([kept('a').length, kept('b').length, kept('b').at(-1).atMs], [2048, 32, 4999]);
  traffic.select('b');
  assert.equal(kept('a').length, 32);
});

test('only exact numbers of a whole JSON payload are plotted', () => {
  const found = (text, size = text.length) => Object.fromEntries(numbers({ payload: utf8(text), size }));
  assert.deepEqual(found('-21.5\n'), { $: -21.5 });
  assert.deepEqual(found('{"a":{"b":[0,null]},"c":"1","id":9007199254740993,"e":1e999}'), { '$.a.b[0]': 0 });
  for (const text of ['', 'on', '0x10', '21 C']) assert.deepEqual(found(text), {});
  assert.deepEqual(found('12', 3), {});
  assert.equal(Object.keys(found(`[${'1,'.repeat(200)}1]`)).length, 50);
});

test('the live chart is flat for devices that report every 2 s, and marks a missing node at once', () => {
  const past = Array.from({ length: 40 }, (_, at) => ({
    at_ms: at * 1000,
    nodes: [
      { clients: 1, received_per_s: (at % 2) * 100 },
      at < 39 ? { clients: 1, received_per_s: 7 } : { clients: null, received_per_s: null },
    ],
  }));
  const points = livePoints([], past, null);
  assert.deepEqual(new Set(points.slice(10, -1).map((point) => point.received_per_s)), new Set([57]));
  const { complete, received_per_s, sent_per_s } = points.at(-1);
  assert.deepEqual([complete, received_per_s, sent_per_s], [false, 100, null]);
});

test('a trend is bounded, and has no rate across a counter reset, a change of nodes or a pause', () => {
  const trend = new Trend();
  let at_ms = 0;
  function rate(sent, nodes = ['n1'], pauseMs = 2000) {
    trend.add({ counters: { sent }, gauges: {}, nodes }, (at_ms += pauseMs));
    return trend.points.at(-1).sent;
  }
  for (let at = 0; at < 1000; at += 1) assert.equal(rate(at * 10), at === 0 ? null : 5);
  assert.equal(trend.points.length, 151);
  assert.equal(rate(9990), 4);
  assert.deepEqual([rate(0), rate(2)], [null, 1]);
  assert.deepEqual([rate(5000, ['n1', 'n2']), rate(5004, ['n1', 'n2'])], [null, 2]);
  assert.equal(rate(6000, ['n1', 'n2'], 60_000), null);
  assert.equal(trend.points.at(-2).sent, undefined, 'a gap in the line');
});

test('recorded samples precede the polled ones, even if they arrive later', () => {
  const trend = new Trend();
  const sample = (at_ms) => ({ at_ms, counters: { sent: at_ms / 200 }, gauges: {} });
  trend.add(sample(25_000), 25_000);
  trend.seed([10_000, 20_000, 30_000].map(sample));
  assert.deepEqual(
    trend.points.map(({ at_ms, sent }) => [at_ms, sent]),
    [
      [10_000, null],
      [20_000, 5],
      [25_000, 5],
    ],
  );
});
