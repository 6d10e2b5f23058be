// Listeners and the running configuration.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before } from 'node:test';
import { end, open } from './browser.js';
import { checkPages } from './checks.js';
import { silent } from './mqtt.js';
import { describe, test } from './select.js';
import { ownCluster } from './servers.js';

const SECRET = 'a-join-secret-of-at-least-32-characters';
const row = (page, text) => page.getByRole('row').filter({ hasText: text });

after(end);

describe('configuration', () => {
  let nodes, stop;
  before(
    async () =>
      ({ nodes, stop } = await ownCluster(['--set', 'drain.rate=123'], {
        ROOKERY__CLUSTER__JOIN_SECRET: SECRET,
      })),
  );
  after(() => stop());

  checkPages('configuration', () => nodes[0].url, {
    listeners: '/configuration',
    running: '/configuration/running',
  });

  test('shows what was set and where, without secrets', async () => {
    const { page, faults, close } = await open(`${nodes[0].url}#/configuration/running`);
    assert.match(await row(page, 'drain.rate').innerText(), /123\s.*--set/);
    await row(page, 'cluster.join_secret').getByText('redacted').waitFor();
    assert.ok(!(await page.content()).includes(SECRET));
    assert.equal(await row(page, 'limits.max_outbox_bytes').count(), 0);
    await page.getByLabel('Search all keys').fill('MAX_OUTBOX');
    await row(page, 'limits.max_outbox_bytes').getByText('default').waitFor();
    assert.equal(await row(page, 'drain.rate').count(), 0);
    assert.deepEqual(faults, []);
    await close();
  });

  test("shows another node's listeners and keys, or that it is down", async () => {
    const { page, close } = await open(`${nodes[0].url}#/configuration`);
    const client = await silent(nodes[1], 'counted', 'a');
    await row(page, nodes[1].mqtt).getByRole('cell', { name: '1', exact: true }).waitFor();
    client.destroy();
    await row(page, nodes[1].mqtt).getByRole('link').click();
    await row(page, 'listeners.tcp.bind').waitFor();
    await page.getByLabel('Search all keys').fill('');
    await row(page, 'node.name').getByText('"n2"').waitFor();
    await row(page, 'cluster.join_secret').getByText('redacted').waitFor();
    process.kill(nodes[2].pid, 'SIGKILL');
    await page.getByLabel('Node', { exact: true }).selectOption('n3');
    await page.getByRole('alert').getByText('n3 did not respond').waitFor();
    assert.equal(await page.getByRole('row').count(), 0);
    await close();
  });

  test('a viewer gets listeners, but neither keys nor live traffic', async () => {
    const args = ['apikey', 'add', 'guest', '--role', 'viewer', '--api', nodes[0].api];
    const key = execFileSync(process.env.ROOKERY_BIN ?? 'rookery', args, { encoding: 'utf8', stdio: 'pipe' });
    const { page, close } = await open(`${nodes[0].url}#/configuration/running`);
    await page.getByLabel('API key').fill(key);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByText('requires the operator role').waitFor();
    await page.getByRole('link', { name: 'Configuration' }).click();
    await row(page, nodes[0].mqtt).waitFor();
    await page.getByRole('link', { name: 'Messages' }).click();
    await page.getByText('Select a topic').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Watch' }).count(), 0);
    await close();
  });
});
