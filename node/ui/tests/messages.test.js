// People look at topics and retained messages, and try a client in the page.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { checkPages } from './checks.js';
import { test } from './select.js';
import { mock, cluster, stop } from './servers.js';

const servers = {};
const at = (mode) => () => (servers[mode] ??= mock(mode));

checkPages('messages', at(''), {
  topics: '/messages',
  'a topic with JSON': '/messages?topic=%2Fe%2Facme%2Fnotice',
  'a topic with an image': '/messages?topic=camera%2Fdoor%2Flast',
  'a search': '/messages?find=price',
  retained: '/messages/retained',
  delayed: '/messages/delayed',
  'the client': '/messages/try',
});
checkPages('no messages', at('empty'), {
  topics: '/messages',
  retained: '/messages/retained',
  delayed: '/messages/delayed',
});

let nodes;
before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

const alone = (faults) => assert.deepEqual(faults, []);

test('retained messages show their payload and expiry, and the tree marks filters', async () => {
  const url = await at('')();
  const { page, close } = await open(`${url}#/messages/retained`);
  await page.getByRole('row', { name: /^plant\/1\/state binary data .* 1 hr 56 min/ }).waitFor();
  await page.getByRole('row', { name: /^shop\/3\/price 21 / }).waitFor();
  await page.goto(`${url}#/messages?find=news`);
  await page.getByRole('listitem').filter({ hasText: 'news/#' }).getByText('subscription filter').waitFor();
  await close();
});

test('the client in the page publishes and subscribes', async () => {
  const { page, faults, close } = await open(`${nodes[1].url}#/messages/try`);
  await page.getByRole('button', { name: 'Connect', exact: true }).click();
  for (const filter of ['chat/#', 'other/+']) {
    await page.getByLabel('Topic filter').fill(filter);
    await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
    await page.getByRole('button', { name: `Unsubscribe from ${filter}` }).waitFor();
  }
  const payload = '{"id":9007199254740993,"text":"<b>你好</b>"}';
  await page.getByLabel('Topic', { exact: true }).fill('chat/room');
  await page.getByLabel('Payload', { exact: true }).fill(payload);
  await page.getByText('More options').click();
  await page.getByLabel('User properties').fill('from: ann\nfrom: bob');
  const press = () => page.getByRole('button', { name: 'Publish', exact: true }).click();
  for (const qos of ['0', '1', '2']) {
    await page.getByRole('combobox', { name: 'QoS' }).last().selectOption(qos);
    await press();
    await page.getByText(`Received: ${Number(qos) + 1}`).waitFor();
  }
  await page.locator('details summary').filter({ hasText: 'chat/room' }).first().click();
  await page.getByText('"id": 9007199254740993').waitFor();
  await page.getByText('bob', { exact: true }).waitFor();

  await page.getByLabel('Topic', { exact: true }).fill('nobody/listens');
  await press();
  await page.getByText('no matching subscribers').waitFor();
  // It goes on while other pages are looked at.
  await page.getByRole('link', { name: 'Clients' }).click();
  await page.getByRole('link', { name: /^page-/ }).click();
  await page.getByText('api', { exact: true }).waitFor();
  await page.goBack();
  await page.goBack();
  await page.getByText('Received: 3').waitFor();
  await page.getByRole('button', { name: 'Disconnect' }).click();
  await page.getByText('not connected', { exact: true }).waitFor();
  alone(faults);
  await close();
});

test('a message is delayed, and never published', async () => {
  const { page, faults, close } = await open(`${nodes[1].url}#/messages/try`);
  await page.getByRole('button', { name: 'Connect', exact: true }).click();
  await page.getByLabel('Topic', { exact: true }).fill('later/on');
  await page.getByLabel('Payload', { exact: true }).fill('not yet');
  await page.getByText('More options').click();
  await page.getByLabel('Delay (seconds)').fill('3600');
  await page.getByRole('button', { name: 'Publish', exact: true }).click();
  await page.getByText('Message scheduled.').waitFor();
  await page.getByRole('link', { name: 'Delayed' }).click();
  const row = page.getByRole('row').filter({ hasText: 'later/on' });
  await row.getByRole('button', { name: 'Inspect' }).click();
  await page.getByRole('dialog').getByText('not yet').waitFor();
  await page.getByRole('button', { name: 'Delete message' }).click();
  await page.getByText('No delayed messages').waitFor();
  alone(faults);
  await close();
});

test('a branch of retained messages is cleared, and brought back', async () => {
  const { page, faults, close } = await open(nodes[0].url);
  const messages = Array.from({ length: 120 }, (_, at) => ({
    topic: `/shop/${at}/price`,
    payload: `{"cents":${at}}`,
    retain: true,
    content_type: 'application/json',
  }));
  const send = (body) =>
    page.evaluate(async (body) => {
      const headers = { 'content-type': 'application/json' };
      return (await fetch('api/v1/publish', { method: 'POST', headers, body: JSON.stringify(body) })).status;
    }, body);
  assert.equal(await send(messages), 200);

  await page.getByRole('link', { name: 'Messages' }).click();
  for (const topic of ['', '/shop', '/shop/7']) {
    await page.getByRole('button', { name: `Subtopics of ${topic}`, exact: true }).click();
  }
  await page.getByRole('button', { name: 'price', exact: true }).click();
  await page.getByText('"cents": 7').waitFor();

  await page.getByRole('link', { name: 'Retained' }).click();
  await page.getByLabel('Topic filter').fill('/shop/#');
  await page.getByRole('button', { name: 'Search' }).click();
  await page.getByRole('button', { name: 'Remove matching…' }).click();
  await page.getByRole('button', { name: 'Remove 120 messages' }).click();
  await page.getByText('No retained messages').waitFor();
  // A newer message stays.
  assert.equal(await send([{ ...messages[7], payload: '{"cents":8}' }]), 200);
  await page.getByRole('button', { name: 'Undo' }).click();
  await page.getByText('Restored 119 of 120.').waitFor();
  await page.getByRole('link', { name: '/shop/7/price' }).click();
  await page.getByText('"cents": 8').waitFor();
  await page.getByText('application/json').waitFor();
  alone(faults);
  await close();
});
