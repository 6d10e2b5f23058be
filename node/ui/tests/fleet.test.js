// Counting, sorting and restricting the clients of a whole cluster.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { after, afterEach, beforeEach } from 'node:test';
import { end, open } from './browser.js';
import { overflowing, violations } from './checks.js';
import { silent } from './mqtt.js';
import { describe, test } from './select.js';
import { ownCluster, pause } from './servers.js';

after(end);

describe('60 clients on three nodes', () => {
  /** In connection order. */
  const ids = Array.from({ length: 60 }, (_, at) => `c${(at * 7) % 60}`);
  const sockets = [];
  let nodes, stop;
  // A cluster remembers that it had users.
  beforeEach(async () => {
    ({ nodes, stop } = await ownCluster());
    for (const [at, id] of ids.entries())
      sockets.push((await silent(nodes[at % 3], id, 't')).on('error', () => {}));
  });
  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
    return stop();
  });
  const get = async (path) => (await fetch(`${nodes[0].url}api/v1/${path}`)).json();
  const cli = (args, input = '') =>
    spawnSync(process.env.ROOKERY_BIN ?? 'rookery', [...args, '--api', nodes[0].api], {
      input,
      encoding: 'utf8',
    });
  const publish = (id, ...args) =>
    spawnSync(process.env.ROOKERY_BIN ?? 'rookery', [
      'mqtt',
      'pub',
      '--url',
      `mqtt://${nodes[1].mqtt}`,
      '-i',
      id,
      '-q',
      '1',
      '-t',
      'x',
      '-m',
      'x',
      ...args,
    ]).status;

  test('the total, order and node filter cover all pages', async () => {
    const { page, faults, close } = await open(`${nodes[0].url}#/clients`);
    const links = page.getByRole('table').getByRole('link');
    async function assertListed(expected) {
      await page.getByText(`${expected.length} clients`, { exact: true }).waitFor();
      if (expected.length > 50) await page.getByRole('button', { name: 'Show more' }).click();
      await links.nth(expected.length - 1).waitFor();
      assert.deepEqual(await links.allInnerTexts(), expected);
    }
    await assertListed(ids.toSorted());
    await page.getByLabel('Sort by').selectOption('newest');
    await assertListed(ids.toReversed());
    await page.getByRole('searchbox').fill('127.0.0.1');
    await page.getByLabel('Sort by').selectOption('oldest');
    await assertListed(ids);
    await page.getByLabel('Node', { exact: true }).selectOption(nodes[1].name);
    await page.reload();
    await assertListed(ids.filter((_, at) => at % 3 === 1));
    assert.deepEqual(faults, []);
    await close();
  });

  test('`users add` counts the clients and adds rules without prompting', async () => {
    const add = (...more) => cli(['users', 'add', 'ann', '--rule', 'allow any a', ...more], 'secret');
    assert.match(add('--rule', 'permit any b').stderr, /--rule 2: expected allow or deny/);
    assert.match(add().stderr, /Connected clients affected: 60\./);
    assert.equal(add().stderr, 'ann can log in\n');
    assert.deepEqual((await get('rules')).rules, ['allow any a']);
    assert.match(add('--rule', 'deny user ann any a').stderr, /always matches first/);
    assert.match(cli(['rules', 'add', 'deny any a/#']).stderr, /earlier allow rule may override/);
    assert.equal(cli(['rules', 'add', '--at', '1', 'deny any b']).stderr, '');
    const hash = `$salted-sha256$prefix$AAAA$${'A'.repeat(43)}=`;
    const { stderr } = cli(['users', 'import', '-'], `ann:${hash}\nb\u0007b:${hash}\n`);
    assert.match(stderr, /user "b.+b": the username .*\(1 of 2 users imported\)/);
  });

  for (const keepAccess of [true, false]) {
    test(`the first user comes with a rule, and anonymous clients ${keepAccess ? 'keep' : 'lose'} access`, async () => {
      const { page, close } = await open(`${nodes[0].url}#/access`, { phone: true, accessible: true });
      await page.getByRole('button', { name: 'Add user' }).click();
      await page.getByText('60 connected clients would be cut off').waitFor();
      assert.deepEqual([await overflowing(page), await violations(page)], [[], []]);
      await page.getByLabel('Password', { exact: true }).fill('secret');
      await page.getByLabel('Keep full access').setChecked(keepAccess);
      async function submit(name, rule, outcome) {
        await page.getByLabel('Name', { exact: true }).fill(name);
        await page.getByLabel('First ACL rule').fill(rule);
        await page.getByRole('dialog').getByRole('button', { name: 'Add user' }).click();
        await page.getByText(outcome).waitFor();
        return [(await get('users')).users.length, (await get('rules')).rules.length];
      }
      const suggested = await page.getByLabel('First ACL rule').inputValue();
      assert.deepEqual(await submit('ann', 'permit any #', 'expected allow or deny'), [0, 0]);
      assert.deepEqual(await submit('x'.repeat(2000), suggested, 'must be at most'), [0, 0]);
      assert.deepEqual(await submit('ann', suggested, 'Added user ann.'), [1, keepAccess ? 2 : 1]);
      assert.equal(cli(['acl', 'check', '--user', 'ann', 'publish', 'x']).status, 0);
      assert.equal(publish('probe') === 0, keepAccess);
      assert.notEqual(publish('probe', '-u', 'unknown'), 0);
      assert.ok(sockets.every((socket) => !socket.closed));
      await close();
    });
  }

  test('the events of a refused client are shown in Chinese', async () => {
    assert.equal(cli(['users', 'add', 'ann', '--rule', 'allow user ann any #'], 'secret').status, 0);
    assert.notEqual(publish('refused'), 0);
    assert.notEqual(publish('refused', '-u', 'unknown'), 0);
    const { page, close } = await open(`${nodes[0].url}#/clients/refused`, { chinese: true });
    for (const text of ['新建会话', '登录被拒绝：用户名或密码错误', '其发布的 1 条消息：被 ACL 拒绝']) {
      await page.getByText(text).first().waitFor();
    }
    assert.deepEqual(await page.locator('main li [lang=en]').allInnerTexts(), []);
    await close();
  });

  test('counts are lower bounds while a node does not respond', async () => {
    const { page, close } = await open(`${nodes[0].url}#/clients`);
    await page.getByText('60 clients').waitFor();
    // Freeze the node only once the request is made, before the cluster can declare it down.
    let users;
    await page.route('**/clients?search=*', async (route) => {
      await pause(nodes[2].pid);
      users ??= get('users');
      await route.continue();
    });
    try {
      await page.getByRole('searchbox').fill('127.0.0.1');
      await page.getByRole('button', { name: 'Search' }).click();
      await page.getByText('At least 40 clients').waitFor();
      await page.getByText(`No response from ${nodes[2].name}.`).waitFor();
      assert.deepEqual((await users).first_user, {
        restricts: true,
        clients: 40,
        unanswered: [nodes[2].name],
      });
    } finally {
      process.kill(nodes[2].pid, 'SIGCONT');
    }
    await close();
  });
});
