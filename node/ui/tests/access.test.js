// People decide who may connect, and what they may do. Each test leaves the nodes as they were.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { checkPages } from './checks.js';
import { test } from './select.js';
import { mock, cluster, ownCluster, stop } from './servers.js';

const servers = {};
const at = (mode) => () => (servers[mode] ??= mock(mode));

const pages = {
  users: '/access',
  rules: '/access/rules',
  groups: '/access/groups',
  bans: '/access/bans',
  keys: '/access/keys',
};
checkPages('access', at(''), { ...pages, 'a group': '/access/groups?group=42' });
checkPages('access, nothing set', at('empty'), pages);

let nodes;
before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

const row = (page, text) => page.getByRole('row').filter({ hasText: text });
/** Presses the button of this name in the open dialog. */
const confirm = (page, name) => page.getByRole('dialog').getByRole('button', { name, exact: true }).click();

test('a user logs in, until it is removed', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/access`);
  await page.getByText('No users yet').waitFor();
  await page.getByRole('button', { name: 'Add user' }).click();
  await page.getByLabel('Name', { exact: true }).fill('ann');
  await page.getByLabel('Password', { exact: true }).fill('secret');
  await page.getByLabel('First ACL rule').fill('');
  await confirm(page, 'Add user');
  await row(page, 'ann').getByText('SCRAM-SHA-256').waitFor();
  for (const [from, text] of [
    ['ann', 'SCRAM-SHA-256'],
    ['anna', 'No more names'],
  ]) {
    await page.getByLabel('Jump to name').fill(from);
    await page.getByText(text).waitFor();
  }
  await page.getByLabel('Jump to name').fill('');
  await page.getByRole('button', { name: 'Remove ann' }).click();
  await confirm(page, 'Remove');
  await page.getByText('No users yet').waitFor();
  assert.deepEqual(faults, []);
  await close();
});

test('rules are moved, and say why', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/access/rules`);
  const save = () => page.getByRole('button', { name: 'Save rules' }).click();
  for (const [at, rule] of ['allow any home/#', '', 'dney publish home/door'].entries()) {
    await page.getByRole('button', { name: 'Add rule' }).click();
    await page.getByLabel(`Rule ${at + 1}`, { exact: true }).fill(rule);
  }
  await save();
  await page.getByText('rule 2: expected allow or deny').waitFor();
  assert.equal(await page.locator('[aria-invalid=true]').inputValue(), 'dney publish home/door');
  await page.getByLabel('Rule 2', { exact: true }).fill('deny publish home/door');
  await save();
  await page.getByText('always matches first').waitFor();
  assert.equal(await page.locator('[aria-invalid=true]').inputValue(), 'deny publish home/door');
  await page.getByLabel('Rule 2', { exact: true }).fill('deny unchecked publish home/door');
  await save();
  await page.getByText('ACL rules applied on all nodes.').waitFor();
  const ask = async (answer) => {
    await page.getByLabel('Topic', { exact: true }).fill('home/door');
    await page.getByRole('button', { name: 'Check' }).click();
    await page.getByText(answer, { exact: true }).waitFor();
  };
  await ask('Allowed');
  await page.getByRole('button', { name: 'Move rule 2 up' }).click();
  await save();
  await page.getByRole('button', { name: 'Save rules', disabled: true }).waitFor();
  await ask('Denied');
  await page.getByRole('button', { name: 'Edit as text' }).click();
  await page.getByLabel('One rule per line').fill('# none\n');
  await save();
  await page.getByRole('button', { name: 'Save rules', disabled: true }).waitFor();
  assert.deepEqual(
    faults.filter((fault) => !fault.includes('400')),
    [],
  );
  await close();
});

test('a ban is lifted, and a group has members', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/access/bans`);
  await page.getByRole('button', { name: 'Ban…' }).click();
  await page.getByRole('textbox', { name: 'Client' }).fill('a/b');
  await page.getByLabel('Reason').fill('floods');
  await confirm(page, 'Ban');
  await row(page, 'floods').getByText('a/b').waitFor();
  await page.getByRole('button', { name: 'Lift the ban on a/b' }).click();
  await page.getByText('No bans').waitFor();

  // The earlier tests have closed the topics, and members must be allowed to read those of their group.
  const setRules = async (rules) =>
    assert.ok((await page.request.put(`${nodes[0].url}api/v1/rules`, { data: { rules } })).ok());
  await setRules(['allow subscribe chat/#']);
  await page.getByRole('link', { name: 'Groups' }).click();
  await page.getByRole('button', { name: 'New group' }).click();
  await page.getByLabel('Name', { exact: true }).fill('42');
  await confirm(page, 'New group');
  await page.getByLabel('Users to add').fill('ann\nben');
  await page.getByRole('button', { name: 'Add', exact: true }).click();
  await page.getByRole('heading', { name: 'Members: 2' }).waitFor();
  await page.getByRole('button', { name: 'Remove ben' }).click();
  await page.getByRole('heading', { name: 'Members: 1' }).waitFor();
  await page.getByRole('button', { name: 'Remove…' }).click();
  await confirm(page, 'Remove');
  await page.getByText('No groups yet').waitFor();
  await setRules([]);
  assert.deepEqual(faults, []);
  await close();
});

test('a dialog reopens before its close event has fired', async () => {
  const { page, close } = await open(`${nodes[0].url}#/access/keys`);
  const opener = await page.getByRole('button', { name: 'New API key' }).elementHandle();
  await opener.click();
  await page.getByRole('button', { name: 'Cancel' }).evaluate(async (cancel, opener) => {
    const closed = new Promise((resolve) => cancel.closest('dialog').addEventListener('close', resolve));
    cancel.click();
    opener.click();
    await closed;
  }, opener);
  assert.ok(await page.getByRole('button', { name: 'Create key' }).isVisible());
  await close();
});

test('the first API key does not lock out the page that made it', async (t) => {
  // A key left behind in the shared cluster would fail every later test.
  const { nodes, stop } = await ownCluster(['--nodes', '1']);
  t.after(stop);
  const { page, close } = await open('about:blank');
  // What it asks before it has the key is answered after that.
  let early;
  await page.route('**/api/v1/live', (route) => {
    if (early) return route.continue();
    early = route;
  });
  await page.goto(`${nodes[0].url}#/access/keys`);
  await page.getByRole('button', { name: 'New API key' }).click();
  await page.getByLabel('Name', { exact: true }).fill('me');
  await confirm(page, 'Create key');
  await page.getByText('You are now signed in with this key.').waitFor();
  const next = page.waitForRequest('**/api/v1/live');
  await early.fulfill({ status: 401, json: {} });
  await (await next).response();
  await page.unrouteAll({ behavior: 'wait' });
  const secret = await page.getByText(/^rookery_/).textContent();
  const status = async (headers) => (await fetch(`${nodes[0].url}api/v1/apikeys`, { headers })).status;
  assert.equal(await status({}), 401);
  assert.equal(await status({ authorization: `Bearer ${secret}` }), 200);
  await confirm(page, 'Close');
  await page.getByRole('button', { name: 'New API key' }).click();
  await page.getByLabel('Name', { exact: true }).fill('notifier');
  await page.getByRole('radio', { name: /^publisher/ }).check();
  await page.getByLabel('Topic filter').fill('chat/#');
  const [created] = await Promise.all([
    page.waitForResponse((response) => response.request().method() === 'POST'),
    confirm(page, 'Create key'),
  ]);
  assert.equal(created.status(), 200);
  await confirm(page, 'Close');
  await row(page, 'notifier').getByText('chat/#').waitFor();
  await page.getByRole('button', { name: 'Remove notifier' }).click();
  await confirm(page, 'Remove');
  await row(page, 'notifier').waitFor({ state: 'detached' });
  await page.getByRole('button', { name: 'Remove me' }).click();
  await confirm(page, 'Remove');
  // Without keys, programs on the node's machine need none.
  await page.getByText('No keys yet').waitFor();
  assert.equal(await status({}), 200);
  await close();
});
