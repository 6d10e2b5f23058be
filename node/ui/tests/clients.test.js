// People find a client, learn what is wrong with it, and act.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { checkPages } from './checks.js';
import { silent } from './mqtt.js';
import { test } from './select.js';
import { mock, cluster, stop } from './servers.js';

const servers = {};
const at = (mode) => () => (servers[mode] ??= mock(mode));

checkPages('clients', at(''), {
  all: '/clients',
  'those with waiting messages': '/clients?sort=waiting',
  'a slow one': '/clients/billing-consumer',
  'one that is away': '/clients/archive',
  'a long name': `/clients/${encodeURIComponent(`gateway/${'a-very-long-name-without-a-space-'.repeat(4)}\u202e<img src=x>`)}`,
  queue: '/clients/billing-consumer?tab=queue',
  subscriptions: '/clients/billing-consumer?tab=subscriptions',
  trace: '/clients/billing-consumer?tab=trace',
});
checkPages('no clients', at('empty'), { all: '/clients', 'no slow ones': '/clients?sort=slow' });

let nodes;
before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

async function publish({ url }, topic, count) {
  const body = JSON.stringify(
    Array.from({ length: count }, (_, at) => ({ topic, payload: `${at}`, qos: 1 })),
  );
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${url}api/v1/publish`, { method: 'POST', headers, body });
  assert.equal(response.status, 200, await response.text());
}

test('from the overview to the slow client, and why it is slow', async () => {
  const socket = await silent(nodes[1], 'billing', 'orders/#');
  for (let at = 0; at < 3; at += 1) await publish(nodes[2], 'orders/new', 500);
  const { page, faults, close } = await open(nodes[0].url);
  await page.locator('a[href="#/clients?sort=slow"]').first().click();
  await page.getByRole('row').filter({ hasText: 'billing' }).getByText('Slow acknowledgements').waitFor();
  await page.getByRole('link', { name: 'billing' }).click();
  await page.getByText('processes messages slowly or does not acknowledge them').waitFor();
  await page.getByRole('link', { name: 'View queued messages' }).click();
  await page.getByText('in flight').first().waitFor();

  await page.getByRole('button', { name: 'Disconnect' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Disconnect' }).click();
  await page.getByRole('link', { name: 'Status' }).click();
  await page.getByText('No connection or session').waitFor();
  await page.getByText('disconnected', { exact: true }).waitFor();
  socket.destroy();
  // The browser reports that the client is gone (404).
  assert.deepEqual(
    faults.filter((fault) => !fault.includes('404')),
    [],
  );
  await close();
});

test('an operator subscribes a client', async () => {
  const socket = await silent(nodes[1], 'ann', 'a');
  const { page, faults, close } = await open(`${nodes[2].url}#/clients/ann?tab=subscriptions`);
  await page.getByLabel('Topic filter').fill('news/#');
  await page.getByRole('button', { name: 'Subscribe' }).click();
  const row = page.getByRole('row').filter({ hasText: 'news/#' });
  await row.getByText('operator').waitFor();
  const delivered = new Promise((resolve) => socket.once('data', (data) => resolve(data.toString('latin1'))));
  await publish(nodes[0], 'news/today', 1);
  assert.match(await delivered, /news\/today/);
  await page.getByRole('button', { name: 'Remove news/#' }).click();
  await row.waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'Status' }).click();
  await page.locator('dt:text-is("To client") + dd', { hasText: /^1 message, \d+\sB/ }).waitFor();
  await page.locator('dt:text-is("From client") + dd', { hasText: /^0 messages, \d+\sB/ }).waitFor();
  assert.deepEqual(faults, []);
  socket.destroy();
  await close();
});

test('a trace shows what a client does, as it happens', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/clients/stranger?tab=trace`);
  await page.getByRole('button', { name: 'Start' }).click();
  await page.getByText('remaining').waitFor();
  const socket = await silent(nodes[1], 'stranger', 'news/#');
  await page.getByText('SUBSCRIBE', { exact: true }).waitFor();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download' }).click();
  assert.match((await download).suggestedFilename(), /stranger.*\.log$/);
  await page.getByRole('button', { name: 'Stop' }).click();
  await page.getByText('ended', { exact: true }).waitFor();
  assert.deepEqual(
    faults.filter((fault) => !fault.includes('404')),
    [],
  );
  socket.destroy();
  await close();
});

test('a banned client cannot come back', async () => {
  const socket = await silent(nodes[0], 'flooder', 'a');
  const closed = new Promise((resolve) => socket.once('close', resolve));
  const { page, close } = await open(`${nodes[2].url}#/clients/flooder`);
  await page.getByRole('button', { name: 'Ban' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Ban' }).click();
  await closed;
  await page.getByText('No connection or session').waitFor();
  await close();
});
