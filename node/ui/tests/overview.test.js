// The overview's history and connection commands.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { end, open } from './browser.js';
import { silent } from './mqtt.js';
import { describe, test } from './select.js';
import { run } from './servers.js';

const rookery = process.env.ROOKERY_BIN ?? 'rookery';
let dir, dev, nodes;

after(end);

/** Runs a command as a user would paste it, next to the certificates. */
function shell(command) {
  const script = command.replace(/^rookery/, 'exec "$0"');
  execFileSync('sh', ['-c', script, rookery], { cwd: dir, stdio: 'pipe', timeout: 30_000 });
}

async function startNodes() {
  const settings = ['tls', 'wss', 'tls.devices'].flatMap((name) => [
    `${name}.bind=127.0.0.1:0`,
    `${name}.cert_file=${dir}/server.pem`,
    `${name}.key_file=${dir}/server.key`,
  ]);
  settings.push(`tls.devices.ca_file=${dir}/ca.pem`, 'tls.devices.require_client_cert=true');
  dev = run(rookery, [
    ...['dev', '--json', '--data-dir', join(dir, 'data')],
    ...['mqtt', 'ws', 'api', 'peer'].flatMap((name) => [`--${name}-port`, '0']),
    ...settings.flatMap((setting) => ['--set', `listeners.${setting}`]),
  ]);
  const [line] = await once(createInterface(dev.stdout), 'line', { signal: AbortSignal.timeout(90_000) });
  nodes = JSON.parse(line).nodes.map((node) => ({ ...node, url: `http://${node.api}/` }));
}

async function stopNodes() {
  if (dev?.kill()) await once(dev, 'exit');
}

/** Polls the API for a matching point. */
async function recorded(matches) {
  for (const deadline = Date.now() + 60_000; ; await delay(500)) {
    const history = await (await fetch(`${nodes[0].url}api/v1/history?range_s=300`)).json();
    const point = history.points?.find(matches);
    if (point) return point;
    assert.ok(Date.now() < deadline, `no point matches ${matches}: ${JSON.stringify(history)}`);
  }
}

describe('the overview', () => {
  before(async () => {
    dir = mkdtempSync(join(tmpdir(), 'rookery-overview-'));
    const issue = (name) =>
      `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.pem`;
    // Valid for localhost, but not for the bind address.
    const leaf =
      '-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost';
    shell(`${issue('ca')} && ${issue('server')} ${leaf} && ${issue('client')} ${leaf}`);
    await startNodes();
    // A listener that verifies client certificates closes the topics.
    shell(`rookery rules add 'allow any #' --api ${nodes[0].api}`);
  });
  after(stopNodes);

  test('offers TLS first, and commands that work for every listener', async () => {
    const { page, faults, close } = await open(nodes[0].url);
    await page.getByRole('button', { name: 'Connect a client' }).click();
    const dialog = page.getByRole('dialog');
    assert.ok(await dialog.getByRole('radio', { name: '(tls)' }).isChecked());
    const schemes = { tls: 'mqtts', 'tls.devices': 'mqtts', wss: 'wss', tcp: 'mqtt', ws: 'ws' };
    for (const [name, scheme] of Object.entries(schemes)) {
      await dialog.getByRole('radio', { name: `(${name})` }).check();
      const [subscribe, publish] = await dialog.locator('pre').allTextContents();
      assert.ok(subscribe.includes(`--url ${scheme}://`), subscribe);
      assert.equal(subscribe.includes('--cert-file'), name === 'tls.devices');
      shell(`${publish} --qos 1 --retain`);
      shell(`${subscribe} --count 1`);
    }
    assert.deepEqual(faults, []);
    await close();
  });

  test('its figures show the last backup, and lead to the expiries and to the memory of every node', async () => {
    const { page, faults, close } = await open(nodes[0].url);
    const figure = (name) => page.getByRole('link', { name });
    await figure('Last backup None').waitFor();
    await (await fetch(`${nodes[1].url}api/v1/backup`)).arrayBuffer();
    await figure(/^Last backup \d.* ago/).waitFor();
    await figure('Next expiry 29 days').click();
    await page.getByRole('row', { name: 'Client CA listeners.tls.devices.ca_file n1, n2, n3' }).waitFor();
    await page.goBack();
    await figure(/^Disk budget [\d.]+%/).click();
    const rows = page.getByRole('group', { name: 'Memory by category' }).locator('tbody tr');
    await rows.last().locator('td').nth(nodes.length).waitFor();
    const metrics = await (await fetch(`${nodes[0].url}metrics`)).text();
    const categories = metrics.match(/^rookery_memory_accounted_bytes\{/gm);
    // Two more rows: the unaccounted part and the limit.
    assert.equal(await rows.count(), categories.length + 2);
    for (const value of await rows.locator('td.number').allTextContents()) assert.match(value, /\d/);
    assert.deepEqual(faults, []);
    await close();
  });

  test('records history unwatched, marks missing nodes, and keeps it across a restart', async () => {
    const clients = await Promise.all(nodes.map((node) => silent(node, node.name, 'jobs')));
    for (const client of clients) client.on('error', () => {});
    shell(`rookery mqtt pub --url mqtt://${nodes[0].mqtt} --qos 1 jobs x`);
    const point = await recorded(
      ({ complete, clients, waiting }) => complete && clients === 3 && waiting === 3,
    );

    const { page, faults, close } = await open(nodes[0].url, { phone: true });
    await page.getByRole('link', { name: '24 h' }).click();
    await page.getByText('Averaged over 4 min').waitFor();
    await page.getByRole('link', { name: '1 h' }).click();
    await page.reload();
    await page.getByText('Averaged over 10 sec').waitFor();
    await page.getByText('Connected 3').waitFor();

    process.kill(nodes[2].pid, 'SIGKILL');
    await page.reload();
    await page.getByText('History is unavailable for n3.').waitFor();
    await page.getByText('Connected ≥ 2').waitFor();
    await page.getByRole('navigation', { name: 'Node filter' }).getByRole('link', { name: 'n2' }).click();
    await page.getByText('Connected 1').waitFor();
    assert.deepEqual(faults, []);
    await close();

    for (const client of clients) client.destroy();
    await stopNodes();
    await startNodes();
    assert.deepEqual(await recorded(({ at_ms, complete }) => complete && at_ms === point.at_ms), point);
  });

  test('a node that cannot write its history keeps serving, and resumes recording', async () => {
    const file = join(dir, 'data', 'n1', 'history');
    await recorded(({ complete }) => complete);
    rmSync(file);
    mkdirSync(file);
    const brokenAt = Date.now();
    const point = await recorded(({ at_ms, clients }) => at_ms > brokenAt && clients !== null);
    assert.equal(point.complete, false);
    shell(`rookery mqtt pub --url mqtt://${nodes[0].mqtt} --qos 1 jobs x`);
    rmSync(file, { recursive: true });
    await recorded(({ at_ms, complete }) => at_ms > brokenAt && complete);
  });
});

test('every alarm has a Chinese translation', () => {
  const source = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');
  const catalog = source('../../api/src/routes/live/alarm_catalog.rs');
  const codes = catalog.match(/(?<=(?:shared|per_node)\(\s*")\w+/g);
  assert.ok(codes.length >= 30, codes.join());
  const chinese = source('../src/lib/i18n/zh/overview.ts');
  const names = source('../src/lib/i18n/zh/events.ts');
  assert.deepEqual(
    codes.filter((code) => !chinese.includes(` ${code}: (`) || !names.includes(` ${code}: '`)),
    [],
  );
});
