// Checks that hold for every page.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { open } from './browser.js';
import { test } from './select.js';

const axe = createRequire(import.meta.url).resolve('axe-core/axe.min.js');

/** A page is ready when its title is there and nothing is being loaded. */
export async function ready(page) {
  await page.locator('main h1').waitFor();
  await page.waitForFunction(
    (words) => !words.some((word) => document.querySelector('main')?.textContent.includes(word)),
    ['Loading…', '加载中…', 'Connecting…', '正在连接…'],
  );
}

/** What the page of the cluster shows of a node. */
export function member(page, name) {
  return page.getByRole('listitem').filter({ has: page.getByRole('heading', { name, exact: true }) });
}

/**
 * What axe-core has against the page, by all its rules or only these. The page's policy must be off:
 * `open(url, { accessible: true })`.
 */
export async function violations(page, ...rules) {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.addScriptTag({ path: axe });
  const { violations } = await page.evaluate(
    (rules) => globalThis.axe.run(rules.length > 0 ? { runOnly: rules } : {}),
    rules,
  );
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ target, failureSummary }) => [id, target, failureSummary]),
  );
}

/** The parts of the page that would need horizontal scrolling. */
export function overflowing(page) {
  return page
    .locator('body, nav, dialog[open], :has(> table)')
    .evaluateAll((parts) =>
      parts
        .filter((part) => part.scrollWidth > Math.min(part.clientWidth, innerWidth))
        .map((part) => `${part.ariaLabel ?? part.tagName}: ${part.scrollWidth} px in ${part.clientWidth}`),
    );
}

/**
 * English phrases on a Chinese page, other than code and the node's own diagnostics. A single word may be a name, so
 * `i18n.test.js` looks for those in the sources.
 */
export function untranslated(page) {
  return page.locator('body *').evaluateAll((elements) =>
    elements
      .filter(
        (element) => !element.closest('code, pre, textarea, .mono, [lang=en], [translate=no], noscript'),
      )
      .flatMap((element) => [...element.childNodes].filter((node) => node.nodeType === node.TEXT_NODE))
      .map((node) => node.data)
      .filter((text) => /\b[A-Za-z][a-z]+ [a-z]{2,}\b(?!=)/.test(text)),
  );
}

/**
 * Tests pages in both languages, on a phone, in light and dark colours, and with axe-core. `url`: a function that starts
 * the server and returns its address; `pages`: a name and the part of the address behind `#`.
 */
export function checkPages(title, url, pages) {
  const opened = {};
  for (const [name, hash] of Object.entries(pages)) {
    test(`${title}: ${name}`, async () => {
      const address = await url();
      opened.strict ??= await open(address);
      opened.open ??= await open(address, { accessible: true });
      const go = async (page) => {
        await page.evaluate((hash) => (location.hash = hash), hash);
        await ready(page);
      };

      const { page, faults } = opened.strict;
      for (const [language, own, size] of [
        ['en', /^[^\u4e00-\u9fff]+$/, { width: 1280, height: 860 }],
        ['en', /^[^\u4e00-\u9fff]+$/, { width: 360, height: 740 }],
        ['zh', /[\u4e00-\u9fff]/, { width: 360, height: 740 }],
      ]) {
        await page.setViewportSize(size);
        await page.locator('select:has(option[lang])').first().selectOption(language);
        await go(page);
        // Titles may be names of clients.
        assert.match(language === 'en' ? await page.title() : await page.locator('main').innerText(), own);
        assert.deepEqual(await overflowing(page), []);
        if (language === 'zh') assert.deepEqual(await untranslated(page), []);
        assert.deepEqual(faults.splice(0), []);
      }

      const { page: unguarded } = opened.open;
      await unguarded.emulateMedia({ colorScheme: 'light' });
      await go(unguarded);
      assert.deepEqual(await violations(unguarded), []);
      await unguarded.emulateMedia({ colorScheme: 'dark' });
      assert.deepEqual(await violations(unguarded, 'color-contrast'), []);
    });
  }
  // Pages that stay open go on drawing.
  test(`${title}: closed`, () => Promise.all(Object.values(opened).map(({ close }) => close())));
}
