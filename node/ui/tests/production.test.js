// A node that requires authentication, restricts client IDs, and has an ACL and API keys.
import assert from 'node:assert/strict';
import { get } from 'node:http';
import { after, afterEach, before } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { end, open } from './browser.js';
import { logIn, publication, silent, subscribe } from './mqtt.js';
import { describe, test } from './select.js';
import { ownCluster } from './servers.js';

after(end);

describe('a production configuration', () => {
  const sockets = [];
  const rules = ['allow user * any own/#'];
  let node, stop, root, page, close, users;

  async function call(method, route, body) {
    const headers = { 'content-type': 'application/json', ...(root && { authorization: `Bearer ${root}` }) };
    const response = await fetch(`${node.url}api/v1/${route}`, {
      method,
      headers,
      body: JSON.stringify(body),
    });
    const text = await response.text();
    assert.ok(response.ok, `${route}: ${text}`);
    return text && JSON.parse(text);
  }
  async function until(route, matches) {
    for (const deadline = Date.now() + 30_000; !matches(await call('GET', route)); await delay(50)) {
      assert.ok(Date.now() < deadline, `${route} never matched ${matches}`);
    }
  }
  const addKey = async (name, role, tenant) => (await call('POST', 'apikeys', { name, role, tenant })).secret;
  const login = (user) => ({ user, password: users.find(({ name }) => name === user).password });
  async function device(user, filter, options) {
    const socket = await silent(node, user, filter, { ...login(user), ...options });
    sockets.push(socket.on('error', () => {}));
    return socket;
  }
  async function connack(user, password) {
    const { socket, code } = await logIn(node, user, { user, password });
    socket.destroy();
    return code;
  }
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click();
  const follow = (name) => page.getByRole('link', { name, exact: true }).first().click();
  const item = (hasText) => page.getByRole('listitem').filter({ hasText });
  async function visit(hash, key = root) {
    ({ page, close } = await open(`${node.url}#/${hash}`));
    await page.getByLabel('API key').fill(key);
    await press('Sign in');
    await page.locator('#menu').waitFor();
  }
  async function search(text) {
    await page.getByRole('searchbox').fill(text);
    await press('Search');
  }

  before(async () => {
    const settings = ['required=true', 'client_ids=user', 'failed_login_delay_ms=0'];
    const cluster = await ownCluster([
      '--nodes',
      '1',
      ...settings.flatMap((key) => ['--set', `auth.${key}`]),
    ]);
    [node, stop] = [cluster.nodes[0], cluster.stop];
    root = await addKey('root', 'admin');
    const names = ['pump', 'capped', 'noisy', ...Array.from({ length: 500 }, (_, at) => `user-${at}`)];
    ({ generated: users } = await call('POST', 'users', { users: names.map((name) => ({ name })) }));
    await call('PUT', 'users/capped/quotas', { subscriptions: 0 });
    await call('PUT', 'rules', { rules });
    // Created first, so that the node samples them while other tests run.
    for (const kind of ['queues', 'streams']) await call('PUT', `${kind}/work`, { filters: ['work'] });
    await call('PUT', 'flows/work', { sql: 'SELECT topic FROM "work"', to: 'topic:b', paused: true });
    (await device('noisy', 'own/a')).write(Buffer.concat(Array(500).fill(publication('other'))));
  });
  afterEach(() => close?.());
  after(() => {
    for (const socket of sockets) socket.destroy();
    return stop();
  });

  test('shows why three devices get nothing, beside a noisy one', async () => {
    const pump = await device('pump', 'fleet/<b>');
    await device('capped', 'own/b');
    assert.notEqual(await connack('stranger', 'wrong'), 0);
    await until('events', ({ events }) =>
      ['pump', 'capped', 'stranger'].every((id) => events.some(({ subject }) => subject === id)),
    );

    await visit('clients');
    const flagged = page.getByRole('row').filter({ hasText: 'subscription refused' }).getByRole('link');
    await flagged.first().waitFor();
    assert.deepEqual(await flagged.allInnerTexts(), ['capped', 'pump']);
    await search('strang');
    await item('stranger').getByText('invalid username or password').waitFor();

    await follow('Events');
    await item('×500').waitFor();
    await item('capped').getByText('user quota exceeded: subscriptions').waitFor();
    await page.getByLabel('Type').selectOption('denial');
    await search('FLEET');
    await item('×500').waitFor({ state: 'detached' });
    await follow('pump');
    await item('A subscription was refused').getByText('fleet/<b>').waitFor();

    await call('PUT', 'rules', { rules: [...rules, 'allow user pump subscribe fleet/#'] });
    await subscribe(pump, 'fleet/<b>');
    await follow('Clients');
    await flagged.first().waitFor();
    assert.deepEqual(await flagged.allInnerTexts(), ['capped']);
  });

  test('an alarm leads to its clients, and has a history', async () => {
    await visit('events/alarms');
    const alarms = page.getByRole('region', { name: 'Alarms' }).getByRole('listitem');
    const alarm = alarms.filter({ hasText: 'denied by the ACL' });
    assert.doesNotMatch(await alarm.innerText(), /rookery |logs/);
    await alarm.getByRole('link', { name: 'View denied publishes' }).click();
    await item('×500').getByRole('link', { name: 'noisy' }).waitFor();
    await until('events?kind=alarm&search=denied', ({ events }) => events.length > 0);
    await follow('Alarms');
    await item('messages_discarded').getByText('active for').waitFor();
  });

  test("an operator purges a session's queue", async () => {
    (await device('user-1', 'own/backlog', { persistent: true })).destroy();
    await until('clients/user-1', ({ connected }) => !connected);
    await call('POST', 'publish', Array(3).fill({ topic: 'own/backlog', payload: 'x', qos: 1 }));
    await visit('clients/user-1?tab=queue', await addKey('purger', 'operator'));
    await page.getByText('Queued messages: 3').waitFor();
    await press('Purge…');
    await press('Purge');
    await page.getByText('No queued messages').waitFor();
    const { queued, subscriptions } = await call('GET', 'clients/user-1');
    assert.deepEqual([queued, subscriptions], [0, 1]);
  });

  test('a user is found among 500, and both passwords work during a rotation', async () => {
    await visit('access');
    const first = page.locator('tbody tr').first();
    for (const name of ['user-499', 'user-7']) {
      await page.getByLabel('Jump to name').fill(name);
      await first.getByText(name, { exact: true }).waitFor();
    }
    await press('Change password for user-7');
    await page.getByLabel('Password', { exact: true }).fill('rotated');
    await page.getByLabel('Grace period').selectOption('1 day');
    await press('Change password');
    await first.getByText('Old password expires in').waitFor();
    for (const password of [login('user-7').password, 'rotated'])
      assert.equal(await connack('user-7', password), 0);
  });

  test('a group is found by its name', async () => {
    await Promise.all(
      Array.from({ length: 30 }, (_, at) =>
        call('PUT', `groups/room-${at}`, { subscriptions: ['own/news'] }),
      ),
    );
    await visit('access/groups');
    await page.getByLabel('Jump to name').fill('room-17');
    await page.locator('tbody tr').first().getByText('room-17').waitFor();
  });

  test('an admin watches without MQTT credentials, and an operator is asked for them', async () => {
    await visit('messages', await addKey('watching-operator', 'operator'));
    await press('Watch');
    await page.getByLabel('Username').waitFor();
    await press('Sign out');
    await page.getByLabel('API key').fill(root);
    await press('Sign in');
    await press('Watch');
    await until('clients?search=page-', ({ clients }) => clients[0]?.subscriptions === 1);
    await call('POST', 'publish', { topic: 'private', payload: 'outside the ACL', qos: 1 });
    await page.getByText('outside the ACL').waitFor();
  });

  const watchProtocols = (key) => [
    'mqtt',
    key ? `rookery.watch.${Buffer.from(key).toString('base64url')}` : 'rookery.watch',
  ];

  test('a watch requires the key of a cluster admin', async () => {
    const status = (key) =>
      new Promise((resolve, reject) => {
        const headers = {
          connection: 'Upgrade',
          upgrade: 'websocket',
          'sec-websocket-version': '13',
          'sec-websocket-key': Buffer.alloc(16).toString('base64'),
          'sec-websocket-protocol': watchProtocols(key).join(', '),
        };
        const done = ({ statusCode, socket }) => {
          resolve(statusCode);
          socket.destroy();
        };
        get(`${node.url}mqtt`, { headers }, done).on('upgrade', done).on('error', reject);
      });
    await call('PUT', 'tenants/acme', {});
    const keys = [root, await addKey('op', 'operator'), await addKey('own', 'admin', 'acme'), 'wrong', null];
    assert.deepEqual(await Promise.all(keys.map(status)), [101, 403, 403, 401, 401]);
  });

  // On a bare WebSocket, because the dashboard never publishes on a watch, and closes it when it is signed out.
  test('a watch cannot publish, and ends with its key', { timeout: 60_000 }, async () => {
    ({ page, close } = await open(node.url));
    const socket = await page.evaluateHandle(
      async (protocols) => {
        const socket = new WebSocket(`ws://${location.host}/mqtt`, protocols);
        await new Promise((onopen, onerror) =>
          Object.assign(socket, { onopen, onerror, binaryType: 'arraybuffer' }),
        );
        return socket;
      },
      watchProtocols(await addKey('temporary', 'admin')),
    );
    const exchange = (type, body) =>
      socket.evaluate(
        (socket, packet) => {
          socket.send(new Uint8Array(packet));
          return new Promise(
            (resolve) => (socket.onmessage = ({ data }) => resolve([...new Uint8Array(data)])),
          );
        },
        [type, body.length, ...Buffer.from(body)],
      );
    const connack = await exchange(0x10, '\0\x04MQTT\x05\x02\0\0\0\0\x06page-1');
    // The ACL allows every user this topic.
    const puback = await exchange(0x32, '\0\x05own/a\0\x01\0');
    assert.deepEqual([connack[3], puback[0], puback[4]], [0, 0x40, 0x87]);
    assert.deepEqual(await exchange(0xc0, ''), [0xd0, 0]);
    await call('DELETE', 'apikeys/temporary');
    await socket.evaluate(
      (socket) =>
        socket.readyState === socket.CLOSED || new Promise((resolve) => (socket.onclose = () => resolve())),
    );
    await until('clients?search=page-', ({ clients }) => clients.length === 0);
  });

  test('charts open with history', async () => {
    await visit('clients');
    // A rate needs two samples, and a page whose clock stands still polls only once.
    await page.clock.install();
    await page.clock.pauseAt(Date.now() + 60_000);
    for (const kind of ['queues', 'streams', 'flows']) {
      await until(`${kind}/work/history`, ({ samples }) => samples[0]?.at_ms < Date.now() - 3000);
      await page.goto(`${node.url}#/${kind}/work`);
      const rate = { queues: 'Enqueued 0', streams: 'Appended 0', flows: 'Received 0' }[kind];
      await page.getByRole('region', { name: 'Rate per second' }).getByText(rate).waitFor();
    }
  });
});
