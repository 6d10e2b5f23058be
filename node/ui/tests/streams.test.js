// Operators create streams and work queues, read their messages, and handle dead letters.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { checkPages, ready } from './checks.js';
import { silent } from './mqtt.js';
import { test } from './select.js';
import { cluster, mock, stop } from './servers.js';

let server;
const mocked = () => (server ??= mock());

checkPages('streams and queues', mocked, {
  streams: '/streams',
  'a stream': '/streams/chat',
  'its messages': '/streams/chat?tab=messages',
  queues: '/queues',
  'a queue': '/queues/thumbnails',
  'its jobs': '/queues/thumbnails?tab=jobs',
  'its dead letters': '/queues/thumbnails?tab=dead-letters',
});

after(async () => {
  await end();
  await stop();
});

test('a role is offered only what it may do with a queue', async () => {
  const { page, close } = await open(`${await mocked()}#/queues/thumbnails?tab=dead-letters`);
  for (const [role, buttons] of [
    ['viewer', []],
    ['operator', ['Purge jobs…', 'Refresh', 'Redrive all…', 'Purge all…', 'Inspect', 'Inspect']],
  ]) {
    await page.route('**/api/v1/me', (route) => route.fulfill({ json: { name: 'n1', role, key: 'ann' } }));
    await page.reload();
    await ready(page);
    assert.deepEqual(await page.locator('main').getByRole('button').allInnerTexts(), buttons);
  }
  await close();
});

test("only an administrator is offered to purge a flow's queue", async () => {
  const url = await mocked();
  const { page, close } = await open(`${url}#/queues`);
  await page.route('**/api/v1/queues/flow*/**', asThumbnails);
  await page.route('**/api/v1/queues/flow*', asThumbnails);
  await page.goto(`${url}#/queues/flow:hot?tab=dead-letters`);
  for (const [role, count] of [
    ['operator', 0],
    ['admin', 2],
  ]) {
    await page.route('**/api/v1/me', (route) => route.fulfill({ json: { name: 'n1', role, key: 'ann' } }));
    await page.reload();
    await page.getByRole('button', { name: 'Redrive all…' }).waitFor();
    assert.equal(await page.getByRole('button', { name: /^Purge/ }).count(), count, role);
  }
  await close();

  function asThumbnails(route) {
    return route.continue({
      url: route
        .request()
        .url()
        .replace(/flow(:|%3A)hot/, 'thumbnails'),
    });
  }
});

test('editing a stream or a queue keeps its options', async () => {
  const url = await mocked();
  const { page, close } = await open(url);
  for (const [name, options] of [
    ['queues/thumbnails', { order_by: 'level:2', explicit_ack: true, dedup_window_ms: 120_000 }],
    ['streams/chat', { max_per_topic: 1000, dedup_window_ms: undefined }],
  ]) {
    await page.route(`**/api/v1/${name}`, (route) =>
      route.request().method() === 'PUT' ? route.fulfill({ json: {} }) : route.continue(),
    );
    await page.goto(`${url}#/${name}`);
    await page.getByRole('heading', { name: name.split('/')[1] }).waitFor();
    await page.getByRole('button', { name: 'Edit…' }).click();
    const saving = page.waitForRequest((request) => request.method() === 'PUT');
    await page.getByRole('button', { name: 'Save' }).click();
    const saved = (await saving).postDataJSON();
    for (const [option, value] of Object.entries(options)) assert.equal(saved[option], value, option);
  }
  await close();
});

test('queues, streams and flows chart their rate and depth', async () => {
  const [{ url }] = await cluster();
  async function send(method, route, body) {
    const init = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
    const response = await fetch(`${url}api/v1/${route}`, init);
    assert.ok(response.ok, await response.text());
  }
  await send('POST', 'queues', { name: 'charted', filters: ['charted'] });
  await send('POST', 'streams', { name: 'charted', filters: ['charted'] });
  await send('PUT', 'flows/charted', { sql: 'SELECT topic FROM "charted"', to: 'topic:b', paused: true });
  const expected = [
    ['queues', /Enqueued\s+[1-9]/, 'Unfinished jobs'],
    ['streams', /Appended\s+[1-9]/, 'Messages'],
    ['flows', /Received\s+[1-9]/, 'Queued'],
  ];
  const tabs = await Promise.all(expected.map(([kind]) => open(`${url}#/${kind}/charted`)));
  const chart = (at, name) => tabs[at].page.getByRole('region', { name, exact: true });
  for (const [at, [, , depth]] of expected.entries())
    await chart(at, 'Depth').getByText(`${depth} 0`).waitFor();
  await send('POST', 'publish', Array(40).fill({ topic: 'charted', payload: '{}', qos: 1 }));
  for (const [at, [, rate, depth]] of expected.entries()) {
    await chart(at, 'Rate per second').getByText(rate).waitFor();
    await chart(at, 'Depth').getByText(`${depth} 40`).waitFor();
    assert.deepEqual(tabs[at].faults, []);
    await tabs[at].close();
  }
  for (const route of ['queues/charted?force=true', 'streams/charted', 'flows/charted'])
    await send('DELETE', route);
});

test('a stream and a queue are created, used and removed', async () => {
  const [{ url }, other] = await cluster();
  const { page, faults, close } = await open(`${url}#/streams`);
  const dialog = page.getByRole('dialog');
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).first().click();
  const follow = (name) => page.locator('main').getByRole('link', { name, exact: true }).click();
  const fill = (label, text) => page.getByLabel(label, { exact: true }).fill(text);
  const see = (text) => page.getByText(text, { exact: true }).waitFor();
  const confirm = async (name) => {
    await press(`${name}…`);
    await press(name, dialog);
  };
  const get = async (route) => (await fetch(`${url}api/v1/${route}`)).json();

  await press('New stream');
  await fill('Name', 'orders');
  await fill('Topic filters', 'orders/#');
  await fill('Max size', '1.5');
  await press('Create');
  await see('1,536 MiB');
  await press('Edit…');
  await fill('Max age', '');
  await press('Save');
  // Another limit was unlimited before.
  await page.getByText('Unlimited', { exact: true }).nth(1).waitFor();
  const { filters, max_age_ms, max_bytes } = await get('streams/orders');
  assert.deepEqual([filters, max_age_ms, max_bytes], [['orders/#'], null, 1.5 * 2 ** 30]);

  await page.getByRole('link', { name: 'Queues' }).click();
  await press('New queue');
  await fill('Name', 'billing');
  await fill('Topic filters', 'orders/eu');
  await fill('Max attempts', '1');
  await fill('Deduplication window', '90');
  await press('Create');
  await see('No workers');
  await see('90 s');

  const markup = '<img src=x onerror=alert(1)>';
  for (const [topic, payload] of [
    ['orders/eu', markup],
    ['orders/eu', 'second'],
    ['orders/us', 'third'],
  ]) {
    const body = JSON.stringify({ topic, payload, qos: 1 });
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
    assert.equal((await fetch(`${url}api/v1/publish`, init)).status, 200);
  }
  await follow('Jobs');
  await press('Inspect');
  await dialog.getByText(markup).waitFor();
  await press('Close', dialog);
  await follow('Status');
  // A worker that vanishes uses up an attempt only if it has a single job.
  const workers = [];
  for (const id of ['biller-1', 'biller-2']) {
    workers.push(await silent(other, id, '$queue/billing'));
    await page.getByRole('row', { name: `${id} ${other.name} 1 0` }).waitFor();
  }
  await follow('Jobs');
  await page.getByRole('cell', { name: `biller-2 ${other.name} · due in` }).waitFor();
  await follow('Dead letters');
  await see('No dead letters');
  workers[0].destroy();
  await see('Dead letters: 1');
  workers[1].destroy();
  await see('Dead letters: 2');
  await press('Refresh');
  await page.getByRole('button', { name: 'Inspect' }).nth(1).waitFor();
  await press('Inspect');
  await dialog.getByText(markup).waitFor();
  await dialog.getByText('Worker disconnected').waitFor();
  await press('Redrive', dialog);
  await see('Dead letters: 1');
  await page.getByRole('button', { name: 'Inspect' }).nth(1).waitFor({ state: 'detached' });
  await press('Inspect');
  await dialog.getByText('second').waitFor();
  await confirm('Purge');
  await see('No dead letters');
  assert.equal((await get('queues/billing')).jobs, 1);
  await confirm('Remove');
  await see('No work queues yet');

  const reader = await silent(other, 'auditor', '$stream/orders');
  await page.goto(`${url}#/streams/orders`);
  await page.getByRole('row', { name: `auditor $stream/orders ${other.name} 3 0` }).waitFor();
  reader.destroy();
  await follow('Messages');
  await see(markup);
  await fill('Start', 'yesterday');
  await press('Read');
  await page.getByRole('alert').getByText('yesterday').waitFor();
  assert.equal(await page.getByRole('row').count(), 0);
  await fill('Start', 'last:1');
  await fill('Topic filter', 'orders/eu');
  await press('Read');
  await see('second');
  assert.equal(await page.getByRole('row').count(), 2, 'the header and one message');
  await confirm('Purge');
  await see('No messages');
  await confirm('Remove');
  await see('No streams yet');

  // The browser logs the refused start, and polls that race with a removal.
  assert.deepEqual(
    faults.filter((fault) => !/40[04]/.test(fault)),
    [],
  );
  await close();
});
