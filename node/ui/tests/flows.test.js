// People write a flow, see what it would send, and run it.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { checkPages } from './checks.js';
import { test } from './select.js';
import { mock, cluster, stop } from './servers.js';

const servers = {};
const at = (mode) => () => (servers[mode] ??= mock(mode));

checkPages('flows', at(''), {
  list: '/flows',
  'a new one': '/flows?new=1',
  'one that cannot send': '/flows/plant',
  'one that reads elsewhere': '/flows/unused',
});
checkPages('no flows', at('empty'), { list: '/flows' });

let nodes;
before(async () => (nodes = await cluster()));
after(async () => {
  await end();
  await stop();
});

/** The browser reports refused requests. People make mistakes while they type, and look at flows that are removed. */
const faultless = (faults) =>
  assert.deepEqual(
    faults.filter((fault) => !/40[04]/.test(fault)),
    [],
  );

async function send(method, route, body) {
  const headers = { 'content-type': 'application/json' };
  const init = { method, headers, body: body && JSON.stringify(body) };
  const response = await fetch(`${nodes[0].url}api/v1/${route}`, init);
  assert.equal(response.status, 200, await response.text());
}

test('a flow that has never reached its target is stalled from its first error', async () => {
  const { page, close } = await open(`${await at('')()}#/flows/refused`);
  await page.getByText('Stalled', { exact: true }).waitFor();
  await close();
});

test('a flow is written, tried and run', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/flows`);
  await page.getByRole('link', { name: 'New flow' }).click();
  await page.getByLabel('Name', { exact: true }).fill('hot');
  const statement = page.getByLabel('SQL statement', { exact: true });
  await statement.fill('SELECT payload.n AS n,\n topic FRM "s/#"');
  await page.getByText('Line 2, column 12: expected').waitFor();
  await statement.fill('SELECT payload.n AS n, topic FROM "s/#"');

  // No number is rounded on the way.
  await page.getByLabel('Topic or event').fill('s/1');
  await page.getByLabel('Payload', { exact: true }).last().fill('{"n":9007199254740993}');
  const target = page.getByLabel('Target', { exact: true });
  await target.selectOption('postgres');
  await page.getByLabel('Server', { exact: true }).fill('db.example.org');
  await page.getByLabel('Database', { exact: true }).fill('plant');
  await page.getByLabel('Username').first().fill('app');
  await page.getByLabel('Secret name').fill('pg');
  await page.getByText(/^INSERT INTO .* 9007199254740993/).waitFor();
  await target.selectOption('topic');
  await page.getByLabel('Topic', { exact: true }).fill('alerts/${m}');
  await page.getByText('unknown column m').waitFor();
  await page.getByLabel('Topic', { exact: true }).fill('alerts');
  await page.getByText(/^alerts /).waitFor();
  await page.getByRole('button', { name: 'Create flow' }).click();
  await page.getByRole('heading', { name: 'hot' }).waitFor();

  await page.getByRole('button', { name: 'Live messages' }).click();
  await page.getByRole('button', { name: 'Subscribe' }).click();
  await page.getByText('Waiting for messages').waitFor();
  await send('POST', 'publish', { topic: 's/2', payload: '{"n":9007199254740995}', qos: 1 });
  await page.getByText(/^alerts .*9007199254740995/).waitFor();
  await page.getByText('Rows sent: 1.').waitFor();

  await page.getByRole('button', { name: 'Pause' }).click();
  await page.getByText('Paused', { exact: true }).waitFor();
  await page.getByRole('button', { name: 'Remove…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click();
  await page.getByText('No flows yet').waitFor();
  faultless(faults);
  await close();
});

test('flows go to a file and come back', async () => {
  await send('PUT', 'flows/kept', { sql: 'SELECT topic FROM "a"', to: 'topic:b' });
  const { page, faults, close } = await open(`${nodes[0].url}#/flows`);
  await page.getByRole('link', { name: 'kept' }).waitFor();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Export' }).click();
  const file = await (await download).path();
  await send('DELETE', 'flows/kept');
  await page.getByText('No flows yet').waitFor();
  await page.getByRole('button', { name: 'Import…' }).click();
  await page.getByLabel('File', { exact: true }).setInputFiles(file);
  await page.getByText('New or changed: 1.').waitFor();
  await page.getByRole('dialog').getByRole('button', { name: 'Import' }).click();
  await page.getByRole('link', { name: 'kept' }).waitFor();
  await send('DELETE', 'flows/kept');
  faultless(faults);
  await close();
});

test('a Kafka record key works with and without TLS', async () => {
  for (const scheme of ['kafka', 'kafkas']) {
    const { page, faults, close } = await open(`${nodes[0].url}#/flows?new=1`);
    await page.getByLabel('SQL statement', { exact: true }).fill('SELECT topic FROM "#"');
    await page.getByLabel('Target', { exact: true }).selectOption('kafka');
    await page.getByLabel('Servers', { exact: true }).fill('localhost');
    await page.getByLabel('Connection', { exact: true }).selectOption(scheme);
    await page.getByLabel('Record key').fill('site-1');
    await page.getByText('key "site-1"').waitFor();
    faultless(faults);
    await close();
  }
});

test('the form builds InfluxDB and ClickHouse targets that the node accepts', async () => {
  const { page, faults, close } = await open(`${nodes[0].url}#/flows?new=1`);
  const fill = (label, value) => page.getByLabel(label, { exact: true }).first().fill(value);
  await fill('SQL statement', `SELECT 21.5 AS temp, 'living room' AS room FROM "#"`);
  const target = page.getByLabel('Target', { exact: true });
  await target.selectOption('influxdb');
  await fill('Server', 'localhost');
  await fill('Database or bucket', 'plant');
  await fill('Tag columns', 'room');
  await page.getByLabel('InfluxDB version').selectOption('3');
  await page.getByText(/api\/v3\/write_lp[^]*,room=living\\ room temp=21.5/).waitFor();
  await target.selectOption('clickhouse');
  await fill('Server', 'localhost');
  await page.getByText('Advanced options').click();
  await fill('Linger (ms)', 'soon');
  await page.locator('[aria-invalid=true][placeholder="1000"]').waitFor();
  await fill('Linger (ms)', '200');
  await page.getByText(/FORMAT JSONEachRow/).waitFor();
  faultless(faults);
  await close();
});
