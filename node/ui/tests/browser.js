// A browser for tests. Errors and reports of the page's policy appear only in its console, so `faults` has them.
import { accessSync } from 'node:fs';
import { join } from 'node:path';
import { chromium } from 'playwright-core';

function executable() {
  const names = ['chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable'];
  const places = (process.env.PATH ?? '')
    .split(':')
    .flatMap((folder) => names.map((name) => join(folder, name)));
  const found = [process.env.CHROMIUM, ...places].find((place) => {
    try {
      accessSync(place);
      return true;
    } catch {
      return false;
    }
  });
  if (!found) throw new Error('there is no chromium on the path; CHROMIUM can name one');
  return found;
}

let running;

/** Opens a page. `accessible`: the policy does not hold, so that axe-core can run. */
export async function open(url, { dark = false, phone = false, chinese = false, accessible = false } = {}) {
  running ??= chromium.launch({
    executablePath: executable(),
    args: [
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
      '--no-first-run',
    ],
  });
  const browser = await running;
  const context = await browser.newContext({
    bypassCSP: accessible,
    colorScheme: dark ? 'dark' : 'light',
    hasTouch: phone,
    locale: chinese ? 'zh-CN' : 'en-GB',
    viewport: phone ? { width: 360, height: 740 } : { width: 1280, height: 860 },
  });
  // A build to test instead of the one embedded in the binary.
  const dist = process.env.ROOKERY_UI_DIST;
  for (const file of dist ? ['ui/app.js', 'ui/app.css'] : []) {
    await context.route(`**/${file}`, (route) => route.fulfill({ path: join(dist, file) }));
  }
  const page = await context.newPage();
  const faults = [];
  page.on('pageerror', (error) => faults.push(`error: ${error.message}`));
  page.on('console', (message) => {
    if (['error', 'warning'].includes(message.type())) faults.push(`${message.type()}: ${message.text()}`);
  });
  await page.goto(url);
  return { page, faults, context, close: () => context.close() };
}

export async function end() {
  await (await running)?.close();
  running = undefined;
}
