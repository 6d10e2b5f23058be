import assert from 'node:assert/strict';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { checkPages, member } from './checks.js';
import { test } from './select.js';
import { mock, stop } from './servers.js';

const servers = {};
const at = (mode) => () => (servers[mode] ??= mock(mode));

checkPages('busy cluster', at(''), {
  overview: '/',
  'one node': '/?node=n2',
  cluster: '/cluster',
  expiries: '/configuration/expiries',
  sites: '/sites',
  'no page': '/none',
});
checkPages('many alarms', at('alarms'), { overview: '/' });
checkPages('empty cluster', at('empty'), { overview: '/' });
checkPages('a dead node', at('trouble'), {
  overview: '/',
  cluster: '/cluster',
  events: '/events',
  alarms: '/events/alarms',
});
checkPages('with a key', at('key'), { 'sign in': '/' });

test('an alarm shows its nodes and its manual page, and a consequence follows its cause uncounted', async () => {
  const { page, close } = await open(await at('trouble')());
  const alarms = page.getByRole('region', { name: 'Alarms' }).getByRole('listitem');
  assert.match(await alarms.first().innerText(), /^n3 is down[^]*Nodes: n3/);
  const link = alarms.first().getByRole('link', { name: 'How to fix this' });
  assert.match(await link.getAttribute('href'), /\/ui\/docs\/how-to\/troubleshooting\.md#a-node/);
  assert.match(await alarms.last().innerText(), /^2 of 3 voters[^]*Caused by: n3 is down/);
  await page.getByRole('link', { name: /^Overview.*1 alarm$/ }).waitFor();
  await close();
});

test('many alarms leave the charts in view, and the most severe come first', async () => {
  const { page, close } = await open(await at('alarms')());
  const alarms = page.getByRole('region', { name: 'Alarms' }).getByRole('listitem');
  assert.match(await alarms.first().innerText(), /thumbnails-29/);
  const chart = await page.locator('canvas').first().boundingBox();
  assert.ok(chart.y + chart.height <= page.viewportSize().height, JSON.stringify(chart));
  await alarms.last().locator('summary').click();
  await alarms.last().getByText('redrive or purge them').waitFor();
  await page.getByRole('link', { name: 'View all 30 alarms' }).click();
  await alarms.nth(29).waitFor();
  await close();
});

test('administrative events are sentences, unless their action is unknown', async () => {
  const english = [
    'Failed to set the credentials of user ann',
    'Banned client pump\\u{202E}7 for 1 hr: floods',
    'Saved 3 users, a to c, replacing 1',
  ];
  const translated = ['未能设置用户 ann 的凭据', '已封禁客户端 pump\\u{202E}7', '已保存 3 个用户（a 至 c）'];
  for (const chinese of [false, true]) {
    const { page, close } = await open(`${await at('')()}#/events`, { chinese });
    await page.getByText('user_renamed').waitFor();
    const text = await page.getByRole('main').innerText();
    for (const sentence of chinese ? translated : english) assert.ok(text.includes(sentence), text);
    assert.deepEqual(text.match(/\{".*/g), ['{"name":"ann"}']);
    await close();
  }
});

test('a member shows its commit, and no lag if its position is unknown', async () => {
  const { page, close } = await open(`${await at('trouble')()}#/cluster`);
  const text = await member(page, 'n3').innerText();
  assert.match(text, /0\.2\.0\+1a2b3c4d/);
  assert.match(text, /Replication lag\s+–/);
  await close();
});

test('sites that need attention come first, with their figures in both directions', async () => {
  const { page, close } = await open(`${await at('')()}#/sites`);
  const rows = page.locator('tbody tr');
  await rows.first().waitFor();
  const texts = (await rows.allInnerTexts()).map((text) => text.replace(/\s+/g, ' ').trim());
  assert.match(texts[1], /^tromso link tromso-spare connected name conflict/);
  assert.match(texts[2], /^oslo link oslo offline for 2 hrs? silent .* 48,210 31 secs? 7 2 20 3$/);
  assert.match(texts[4], /^narvik plain MQTT – connected paused .* – –$/);
  await close();
});

after(async () => {
  await end();
  await stop();
});
