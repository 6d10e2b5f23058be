// Live traffic in the topic tree.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { connect, createServer } from 'node:net';
import { after, afterEach, before, beforeEach } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { end, open } from './browser.js';
import { overflowing, ready, untranslated, violations } from './checks.js';
import { describe, test } from './select.js';
import { ownCluster } from './servers.js';

after(end);

describe('live traffic', () => {
  let nodes, stop, page, close;
  before(async () => ({ nodes, stop } = await ownCluster()));
  after(() => stop());
  beforeEach(async () => ({ page, close } = await open(`${nodes[2].url}#/messages`, { accessible: true })));
  afterEach(() => close());

  const press = (name) => page.getByRole('button', { name, exact: true }).click();
  const see = (text) => page.getByText(text).first().waitFor();
  const cli = (command, input) =>
    execFileSync(process.env.ROOKERY_BIN ?? 'rookery', [...command.split(' '), '--api', nodes[0].api], {
      input,
      stdio: 'pipe',
    });

  /** Publishes on another node than the page's. Returns whether the first message had a subscriber. */
  async function publish(...messages) {
    const body = JSON.stringify(
      messages.map(([topic, payload, retain]) => ({ topic, payload, retain, qos: 1 })),
    );
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
    const response = await fetch(`${nodes[0].url}api/v1/publish`, init);
    assert.equal(response.status, 200);
    return (await response.json()).results[0].matched;
  }

  async function subscribed(expected, prefix) {
    for (
      const deadline = Date.now() + 30_000;
      (await publish([`${prefix}/probe`, ''])) !== expected;
      await delay(100)
    ) {
      assert.ok(Date.now() < deadline, `subscribed is not ${expected}`);
    }
  }

  async function watch(prefix) {
    await page.getByLabel('Topics to watch').fill(`${prefix}/#`);
    await press('Watch');
    await subscribed(true, prefix);
  }

  test('joins the stored topics, and ends with the page', async () => {
    assert.equal(await publish(['home/door', 'closed', true]), false);
    await page.reload();
    await watch('home');
    await publish(['home/temp', 'old'], ['home/temp', '<b>21</b>'], ['home/photo', '图'.repeat(2048)]);
    await press('Subtopics of home');
    const row = (name) => page.getByRole('button', { name, exact: true }).locator('..');
    await row('temp').getByText('<b>21</b>').waitFor();
    await row('temp').getByText('msg/s').waitFor();
    assert.match(await row('door').innerText(), /^door\s+retained$/);
    await press('photo');
    await see('Truncated to 2 KiB of 6 KiB');
    await publish(['home/photo', `${'x'.repeat(5000)}tail`]);
    await see('xtail');
    assert.deepEqual(await violations(page), []);
    await page.setViewportSize({ width: 360, height: 740 });
    await page.getByLabel('Topic or keyword').fill('temp');
    await press('Search');
    await row('home/temp').waitFor();
    assert.deepEqual(await overflowing(page), []);
    await page.getByRole('link', { name: 'Delayed' }).click();
    await subscribed(false, 'home');
  });

  test('redraws the tree without reloading its levels', async () => {
    await watch('plant');
    await publish(['plant/line/oven', 'first']);
    for (const topic of ['plant', 'plant/line']) await press(`Subtopics of ${topic}`);
    await see('first');
    await ready(page);
    const requests = [];
    page.on('request', (request) => requests.push(request.url()));
    for (const value of ['second', 'third']) {
      await publish(['plant/line/oven', value]);
      await see(value);
    }
    assert.deepEqual(
      requests.filter((url) => url.includes('topics/tree')),
      [],
    );
  });

  test('lists the values from before a topic was selected, and plots any numeric field', async () => {
    const errors = [];
    page.on('pageerror', (error) => errors.push(error));
    await watch('room');
    const reading = (at) =>
      JSON.stringify({ temp: -at - 0.25, meter: { total: 9007199254740980 + at }, tiny: at * 1e-300 });
    for (const at of [1, 2, 3]) await publish(['room', reading(at)]);
    await see(reading(3));
    await press('room');
    const plot = page.getByRole('region', { name: 'Plot' });
    await plot.getByText('temp -3.25').waitFor();
    const payloads = page.getByRole('group', { name: 'Recent values' }).locator('td.mono');
    assert.deepEqual(await payloads.allInnerTexts(), [3, 2, 1].map(reading));
    await page.getByLabel('Field to plot').selectOption('tiny');
    await plot.getByText(/tiny\s+3[.\d]*e-300/).waitFor();
    await page.getByLabel('Field to plot').selectOption('meter.total');
    await publish(['room', reading(4)]);
    await plot.getByText('meter.total 9007199254740984').waitFor();
    assert.deepEqual(await violations(page), []);
    await page.setViewportSize({ width: 360, height: 740 });
    await page.locator('select:has(option[lang])').first().selectOption('zh');
    await see('数值曲线');
    assert.deepEqual([await overflowing(page), await untranslated(page), errors], [[], [], []]);
  });

  test('counts what does not fit, and keeps updating the rest', async () => {
    await watch('many');
    for (let batch = 0; batch < 20; batch += 1) {
      await publish(...Array.from({ length: 500 }, (_, at) => [`many/${batch * 500 + at}`, 'x']));
    }
    await see('Messages not shown: 2.');
    await publish(['many/0', 'updated']);
    await press('Subtopics of many');
    await see('updated');
    assert.ok((await page.getByRole('listitem').count()) < 110);
    await press('Show more');
    await page.getByRole('listitem').nth(199).waitFor();
  });

  test('a stalled browser blocks no publisher, and reports what it missed', async (t) => {
    const upstreams = [];
    const proxy = createServer((browser) => {
      const node = connect(Number(new URL(nodes[2].url).port), '127.0.0.1');
      browser.once('data', (head) => head.includes('GET /mqtt') && upstreams.push(node));
      browser
        .on('error', () => {})
        .on('close', () => node.destroy())
        .pipe(node);
      node.on('error', () => browser.destroy()).on('data', (data) => browser.write(data));
    });
    await new Promise((resolve) => proxy.listen(0, '127.0.0.1', resolve));
    t.after(() => proxy.close());
    await page.goto(`http://127.0.0.1:${proxy.address().port}/#/messages`);
    await watch('flood');
    upstreams[0].pause();
    for (let at = 0; !(await page.getByText(/browser fell behind: [1-9]/).isVisible()); at += 1) {
      assert.ok(at < 2000, 'no drops were reported');
      await publish(['flood/a', 'x'.repeat(400_000)]);
    }
  });

  test('stops under too much traffic, and in a background tab', async () => {
    await page.clock.install();
    await page.clock.pauseAt(Date.now() + 60_000);
    await watch('heavy');
    // The page's clock runs only when told to, so each round arrives within one of its seconds.
    for (let round = 0; !(await page.getByText('Stopped: traffic exceeded').isVisible()); round += 1) {
      assert.ok(round < 5, 'the watch did not stop');
      for (let at = 0; at < 40; at += 1) await publish(['heavy/a', 'x'.repeat(400_000)]);
      await page.clock.runFor(1000);
    }
    await subscribed(false, 'heavy');
    await watch('idle');
    await see(/^connected$/);
    await page.evaluate(() => Object.defineProperty(document, 'hidden', { value: true }));
    await page.clock.fastForward('05:01');
    await see('in the background for 5 minutes');
    await subscribed(false, 'idle');
  });

  test('refuses filters that would take messages from consumers', async () => {
    for (const filter of ['$share/workers/#', '$queue/jobs', '$worker/jobs/#']) {
      await page.getByLabel('Topics to watch').fill(filter);
      await press('Watch');
      await see('Use a plain topic filter');
      await page.getByText('not connected').waitFor();
    }
  });

  test('obeys the ACL of the given credentials, and fails over', async () => {
    cli('users add ann', 'secret');
    cli('rules add allow user ann subscribe open/#');
    await page.getByText('MQTT credentials', { exact: true }).click();
    await page.getByLabel('Username').fill('ann');
    await page.getByLabel('Password').fill('secret');
    await press('Watch');
    await see('Not authorized (0x87)');
    await watch('open');
    await publish(['open', 'before the failure']);
    await see('before the failure');
    process.kill(nodes[2].pid, 'SIGKILL');
    await see('The connection was interrupted');
    await see(/^connected$/);
    await subscribed(true, 'open');
    await publish(['open', 'after the failure']);
    await see('after the failure');
  });
});
