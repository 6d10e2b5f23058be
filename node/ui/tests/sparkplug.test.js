// Sparkplug B payloads: the decoder, and the pages that use it.
import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import { after, before } from 'node:test';
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import { createServer } from 'vite';
import { end, open } from './browser.js';
import { overflowing, untranslated, violations } from './checks.js';
import { describe, test } from './select.js';
import { ownCluster } from './servers.js';

/** Encoded by Eclipse Tahu's sparkplug-payload 1.0.3. */
const TAHU = Buffer.from(
  'CIDQlf+8MRIMCgJpOCABUP////8PEhIKA2k2NCAEWPv//////////wESHgoBZiAJShIKB2VuZ1VuaXQSBwgMQgPCsENlzcyoQRIO' +
    'CgFkIAppmpmZmZmZuT8SBwoBYiALcAASDAoBdCANWIDQlf+8MRIHCgFuIAM4ARIMCgNyYXcgEYIBAgD/EiUKA3NldCAQigEbCAIS' +
    'AWESAWIYAhgMIg0KBgj+////DwoDMgF4Ei0KBW1vdG9yIBOSASESDQoDcnBtIANQ/Pj//w8aCwoFcG9sZXMQBRgEIgFNKAAYAA==',
  'base64',
);
/** Encoded by PySparkplug 0.6.1. */
const ARRAYS = Buffer.from(
  'CAESEgoDdTY0IAhY////////////ARIPCgRpMTZzIBeCAQTU/gcAEhEKAmZzIB6CAQjNzIw/AAAgwBIOCgJicyAgggEFAwAAAKAS' +
    'DgoCc3MgIYIBBWEAAGIAGAE=',
  'base64',
);

/** Each field is `[number, value]`, with an integer, a string or bytes. */
function message(...fields) {
  const writer = new BinaryWriter();
  for (const [number, value] of fields) {
    if (typeof value === 'number') writer.tag(number, WireType.Varint).uint64(value);
    else writer.tag(number, WireType.LengthDelimited).bytes(Buffer.from(value));
  }
  return writer.finish();
}
const [INT8, STRING] = [1, 12];
const declare = (name, alias, type) => message([2, message([1, name], [2, alias], [4, type], [7, 1])]);
const minusOne = (alias) => message([2, message([2, alias], [10, 255])]);
const text = (alias, value) => message([2, message([2, alias], [15, value])]);

describe('the Sparkplug decoder', () => {
  let vite, decode, preview, Births, BIRTH_BYTES_MAX;
  before(async () => {
    const root = fileURLToPath(new URL('..', import.meta.url));
    const quiet = { server: { middlewareMode: true, ws: false }, optimizeDeps: { noDiscovery: true } };
    vite = await createServer({ root, logLevel: 'error', appType: 'custom', ...quiet });
    ({ decode, preview } = await vite.ssrLoadModule('/src/lib/sparkplug/index.ts'));
    ({ Births, BIRTH_BYTES_MAX } = await vite.ssrLoadModule('/src/lib/sparkplug/births.ts'));
  });
  after(() => vite.close());
  const topic = 'spBv1.0/g/NDATA/e';

  test('reads what other implementations wrote', () => {
    const decoded = decode({ topic, payload: Buffer.concat([ARRAYS, TAHU]) });
    assert.deepEqual(
      decoded.metrics.map(({ name, type, value, properties }) => `${name} ${type} ${value}${properties}`),
      [
        'u64 UInt64 18446744073709551615',
        'i16s Int16Array [-300, 7]',
        'fs FloatArray [1.1, -2.5]',
        'bs BooleanArray [true, false, true]',
        'ss StringArray ["a", "", "b"]',
        'i8 Int8 -1',
        'i64 Int64 -5',
        'f Float 21.1{engUnit: "°C"}',
        'd Double 0.1',
        'b Boolean false',
        't DateTime 2023-11-14T22:13:20.000Z',
        'n Int32 null',
        'raw Bytes 00 ff',
        'set DataSet [["a", "b"], [-2, "x"]]',
        'motor Template {poles: 4, rpm: -900}',
      ],
    );
    assert.deepEqual([decoded.seq, decoded.timestamp], ['0', '2023-11-14T22:13:20.000Z']);
  });

  test('rejects other payloads, and reads a truncated one only if told so', () => {
    let nested = message([1, 'leaf']);
    for (let depth = 0; depth < 2000; depth += 1) nested = message([18, message([2, nested])]);
    const hugeArray = message([4, 32], [16, [255, 255, 255, 255]]);
    const cut = TAHU.subarray(0, 25);
    for (const payload of [
      cut,
      Buffer.from('on'),
      Buffer.from('p1'),
      message([2, nested]),
      message([2, hugeArray]),
    ]) {
      assert.equal(decode({ topic, payload }), null);
    }
    for (const topic of ['spBv1.0/STATE/host', 'plant/g/NDATA/e']) {
      assert.equal(decode({ topic, payload: TAHU }), null);
    }
    assert.equal(preview({ topic, payload: cut, size: TAHU.length }, 80), 'i8 = -1');
  });

  test('names an alias only after the birth that applies to the message', () => {
    const births = new Births();
    const see = (topic, payload = minusOne(1)) => ({ topic, payload, birth: births.observe(topic, payload) });
    const shown = (topic) => preview(see(topic), 80);
    see('spBv1.0/g/DBIRTH/e/d', declare('old', 1, INT8));
    const earlier = see('spBv1.0/g/DDATA/e/d');
    assert.equal(shown('spBv1.0/g/DDATA/other/d'), '#1 = 255');
    assert.equal(shown('$tenant/acme/spBv1.0/g/DDATA/e/d'), '#1 = 255');
    see('spBv1.0/g/NBIRTH/e', declare('new', 1, INT8));
    assert.equal(shown('spBv1.0/g/NCMD/e'), 'new = -1');
    assert.equal(shown('spBv1.0/g/DDATA/e/d'), '#1 = 255');
    assert.equal(preview(earlier, 80), 'old = -1');
    see('spBv1.0/g/NBIRTH/large', new Uint8Array(BIRTH_BYTES_MAX - 300));
    assert.deepEqual([shown(topic), preview(earlier, 80)], ['#1 = 255', '#1 = 255']);
  });
});

after(end);

describe('Sparkplug payloads on the pages', () => {
  let nodes, stop;
  before(async () => ({ nodes, stop } = await ownCluster()));
  after(() => stop());

  async function send(method, route, body) {
    const init = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
    const response = await fetch(`${nodes[0].url}api/v1/${route}`, init);
    assert.ok(response.ok, await response.text());
  }
  const publish = (topic, payload, retain = false) =>
    send('POST', 'publish', {
      topic,
      payload_base64: Buffer.from(payload).toString('base64'),
      qos: 1,
      retain,
    });
  const metrics = (page) => page.getByRole('list', { name: 'Metrics' });
  const press = (page, name) => page.getByRole('button', { name, exact: true }).click();

  test('the test client and a stream name aliases', async () => {
    await send('POST', 'streams', { name: 'sparkplug', filters: ['spBv1.0/a/#'] });
    const { page, faults, close } = await open(`${nodes[1].url}#/messages/try`);
    await press(page, 'Connect');
    await page.getByLabel('Topic filter').fill('spBv1.0/a/#');
    await press(page, 'Subscribe');
    await page.getByRole('button', { name: 'Unsubscribe from spBv1.0/a/#' }).waitFor();
    await publish('spBv1.0/a/NDATA/e', text(1, 'early'));
    await publish('spBv1.0/a/NBIRTH/e', declare('<b>Status</b>', 1, STRING));
    await publish('spBv1.0/a/NDATA/e', text(1, 'a\nb'));
    const named = '<b>Status</b> = "a\\nb"';
    await page.getByText(named).click();
    assert.match(await metrics(page).innerText(), /^<b>Status<\/b>\s+"a\\nb"\s+String · #1$/);
    await page.getByText('#1 = "early"').click();
    await page.getByText('need the birth message').waitFor();

    await page.goto(`${nodes[1].url}#/streams/sparkplug?tab=messages`);
    await page.getByText('#1 = "early"').waitFor();
    await page.getByRole('row').filter({ hasText: named }).getByRole('button').click();
    await metrics(page).getByText('<b>Status</b>').waitFor();
    assert.deepEqual(faults, []);
    await close();
    await send('DELETE', 'streams/sparkplug');
  });

  test('live topics name aliases from a birth that is too large to keep as a last value', async () => {
    await publish('spBv1.0/b/NDATA/kept', TAHU, true);
    const { page, close } = await open(`${nodes[1].url}#/messages`, { accessible: true });
    await page.getByLabel('Topics to watch').fill('spBv1.0/b/#');
    await press(page, 'Watch');
    const birth = Buffer.concat(Array.from({ length: 300 }, (_, at) => declare(`Valve ${at}`, at, INT8)));
    await page.getByLabel('Topic or keyword').fill('line');
    await press(page, 'Search');
    // The page does not show when its subscription is active.
    const row = page.getByText('Valve 299 = -1');
    for (const deadline = Date.now() + 30_000; !(await row.isVisible());) {
      assert.ok(Date.now() < deadline);
      await publish('spBv1.0/b/NBIRTH/line', birth);
      await publish('spBv1.0/b/NDATA/line', minusOne(299));
      await row.waitFor({ timeout: 2000 }).catch(() => {});
    }
    await press(page, 'spBv1.0/b/NBIRTH/line');
    await metrics(page).getByText('Valve 0', { exact: true }).waitFor();

    await page.getByLabel('Topic or keyword').fill('kept');
    await press(page, 'Search');
    await press(page, 'spBv1.0/b/NDATA/kept');
    await metrics(page).getByText('{poles: 4, rpm: -900}').waitFor();
    assert.deepEqual(await violations(page), []);
    await page.setViewportSize({ width: 360, height: 740 });
    await page.locator('select:has(option[lang])').first().selectOption('zh');
    await page.getByText('序列号').waitFor();
    assert.deepEqual([await overflowing(page), await untranslated(page)], [[], []]);
    await close();
    await publish('spBv1.0/b/NDATA/kept', '', true);
  });
});
