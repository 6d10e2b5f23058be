// Takes a screenshot of a running dashboard. ROOKERY_API_TOKEN is the API key, if one is required.
import { end, open } from './browser.js';
import { ready } from './checks.js';

const [url, file, ...options] = process.argv.slice(2);
if (!file || !options.every((option) => /^(dark|phone|zh|whole|wait=\d+)$/.test(option))) {
  console.error('usage: node tests/look.js URL FILE [dark] [phone] [zh] [whole] [wait=SECONDS]');
  process.exit(2);
}
const has = (option) => options.includes(option);
const waitS = Number(options.find((option) => option.startsWith('wait='))?.slice(5) ?? 3);

const { page, faults } = await open(url, { dark: has('dark'), phone: has('phone'), chinese: has('zh') });
await ready(page);
const key = page.getByLabel(/^API (key|密钥)$/).and(page.locator('input'));
if (process.env.ROOKERY_API_TOKEN && (await key.isVisible())) {
  await key.fill(process.env.ROOKERY_API_TOKEN);
  await key.press('Enter');
  await key.waitFor({ state: 'detached' });
}
// Live charts gain a point per second.
await page.waitForTimeout(waitS * 1000);
await page.screenshot({ path: file, fullPage: has('whole') });
for (const fault of faults) console.log(fault);
await end();
