// What remains of the page when its node dies, and who may use it.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import { end, open } from './browser.js';
import { member, ready } from './checks.js';
import { test } from './select.js';
import { cluster, stop } from './servers.js';

const rookery = process.env.ROOKERY_BIN ?? 'rookery';
let nodes;

before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

test('the page goes on when its node dies, and shows why something is refused', async () => {
  const { page, close } = await open(`${nodes[0].url}#/cluster`);
  await ready(page);
  // Its timers stand still: it learns only what is pushed.
  const watcher = await open(`${nodes[1].url}#/cluster`);
  await watcher.page.clock.install();
  await watcher.page.reload();
  await ready(watcher.page);
  await watcher.page.clock.pauseAt(Date.now() + 1_000);
  process.kill(nodes[0].pid, 'SIGKILL');
  await member(watcher.page, 'n1').getByText('down', { exact: true }).waitFor();
  await watcher.close();
  await page.getByText(/n1 is unreachable\. The dashboard has failed over to n[23]\./).waitFor();
  await member(page, 'n1').getByText('down', { exact: true }).waitFor();
  await member(page, 'n2').getByRole('button', { name: 'Decommission' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: 'Decommission' }).click();
  await dialog.getByRole('alert').waitFor();
  assert.match(await dialog.getByRole('alert').textContent(), /n2|quorum|majority/);
  await dialog.getByRole('button', { name: 'Cancel' }).click();
  await dialog.waitFor({ state: 'detached' });
  assert.equal(await page.evaluate(() => document.activeElement?.textContent?.trim()), 'Decommission');
  await page.getByRole('link', { name: 'Overview' }).click();
  await page.getByText('n1 is down', { exact: true }).waitFor();
  const opened = page.waitForEvent('popup');
  await page.getByRole('link', { name: 'How to fix this' }).first().click();
  await (await opened).locator('h2:target', { hasText: 'A node is down' }).waitFor();
  await close();
});

test('once there is a key, the page wants one', async () => {
  const { api, url } = nodes[1];
  const { stdout } = await promisify(execFile)(rookery, [
    'apikey',
    'add',
    'me',
    '--role',
    'viewer',
    '--api',
    api,
  ]);
  const { page, close } = await open(`${url}#/cluster`);
  const submit = page.getByRole('button', { name: 'Sign in' });
  await page.getByLabel('API key').fill('not the key');
  await submit.click();
  await page.getByText('This key is invalid, expired or revoked.').waitFor();
  await page.getByLabel('API key').fill(stdout);
  await submit.click();
  await member(page, 'n2').waitFor();
  assert.equal(await page.getByRole('button', { name: 'Drain' }).count(), 0, 'viewers drain no nodes');
  await page.reload();
  await member(page, 'n2').waitFor();
  await page.getByRole('button', { name: 'Sign out' }).click();
  await submit.waitFor();
  await close();
});
