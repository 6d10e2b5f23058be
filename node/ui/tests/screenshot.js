// Retakes docs/images/dashboard.png on a new cluster under load: `ROOKERY_BIN=… node tests/screenshot.js [SECONDS]`.
// The charts span five minutes, so 300 seconds of load fill them.
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { end, open } from './browser.js';
import { ready } from './checks.js';
import { cluster, run, stop } from './servers.js';

const FILE = fileURLToPath(new URL('../../../docs/images/dashboard.png', import.meta.url));
const LOAD = 'mqtt bench pairs --clients 1000 --rate 5000 --qos 1'.split(' ');

const seconds = Number(process.argv[2] ?? 40);
if (!Number.isInteger(seconds) || seconds <= 0) {
  console.error('usage: node tests/screenshot.js [SECONDS]');
  process.exit(2);
}

const nodes = await cluster();
const { page, faults } = await open(nodes[0].url);
await ready(page);

// The load outlasts the screenshot, because its duration excludes connecting and the warm-up.
const options = ['--duration', `${seconds}s`, '--mqtt', ...nodes.map((node) => node.mqtt)];
const load = run(process.env.ROOKERY_BIN ?? 'rookery', [...LOAD, ...options]);
const exited = once(load, 'exit');
load.stdout.resume();
await page.waitForTimeout(seconds * 1000);

// The sidebar is as tall as the viewport, so a full-page screenshot would cut it short.
const height = await page.locator('html').evaluate((root) => root.scrollHeight);
await page.setViewportSize({ ...page.viewportSize(), height });
const image = await page.screenshot();

const [code] = await exited;
if (code !== 0) faults.push(`rookery mqtt bench exited with ${code}`);
await end();
await stop();
if (faults.length > 0) {
  console.error(`the screenshot was not replaced:\n${faults.join('\n')}`);
  process.exit(1);
}
await writeFile(FILE, image);
console.log(`wrote ${FILE}`);
