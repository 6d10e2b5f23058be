// What people do with the page, on real nodes.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { member, ready } from './checks.js';
import { test } from './select.js';
import { cluster, run, stop } from './servers.js';

let nodes;

before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

test('a new user connects a client with what the page says', async () => {
  const { page, faults, close } = await open(nodes[0].url);
  const command = await page.locator('pre').first().textContent();
  assert.match(command, /^rookery mqtt sub --url mqtt:\/\/127\.0\.0\.1:\d+ 'hello\/#'$/);
  const subscriber = run(
    process.env.ROOKERY_BIN ?? 'rookery',
    command.replaceAll("'", '').split(' ').slice(1),
  );
  await page.getByText('Connected 1', { exact: false }).waitFor();
  await page.getByText('No clients are connected', { exact: false }).waitFor({ state: 'detached' });
  assert.deepEqual(faults, []);
  subscriber.kill();
  await close();
});

test('leadership moves by keyboard, and a drain begins and ends', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/cluster`);
  await ready(page);
  const lead = page.getByRole('button', { name: 'Make leader' });
  const name = await page
    .getByRole('listitem')
    .filter({ has: lead })
    .first()
    .getByRole('heading')
    .textContent();
  await member(page, name).getByRole('button', { name: 'Make leader' }).focus();
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor();
  await page.getByRole('dialog').getByRole('button', { name: 'Make leader' }).focus();
  await page.keyboard.press('Enter');
  await member(page, name).getByText('leader', { exact: true }).waitFor();

  await member(page, 'n3').getByRole('button', { name: 'Drain' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Drain' }).click();
  await member(page, 'n3').getByText('draining').waitFor();
  await member(page, 'n3').getByRole('button', { name: 'Undrain' }).click();
  await member(page, 'n3').getByText('draining').waitFor({ state: 'detached' });
  assert.deepEqual(faults, []);
  await close();
});

test('a token to join with comes with the command to type', async () => {
  const { page, close } = await open(`${nodes[0].url}#/cluster`);
  await page.getByRole('button', { name: 'Add node' }).click();
  await page.getByRole('button', { name: 'Create token' }).click();
  const command = await page.getByRole('dialog').locator('pre').textContent();
  assert.match(command, /^rookery cluster join --token-file - <<END\nrkj\S{40,}\nEND$/);
  await page.keyboard.press('Escape');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await close();
});
