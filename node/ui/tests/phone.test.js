// Navigation and dialogs by touch at 360 px, on real nodes. `checkPages` covers the tables of each page.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { overflowing, ready, untranslated } from './checks.js';
import { test } from './select.js';
import { cluster, stop } from './servers.js';

after(async () => {
  await end();
  await stop();
});

for (const chinese of [false, true]) {
  test(`every page, tab and page-level dialog fits a phone in ${chinese ? 'Chinese' : 'English'}`, async () => {
    const [{ url }] = await cluster();
    const { page, faults, close } = await open(url, { phone: true, chinese });
    let dialogs = 0;

    async function check() {
      await ready(page);
      const problems = [...(await overflowing(page)), ...(chinese ? await untranslated(page) : [])];
      assert.deepEqual(problems, [], `${page.url()}: ${problems}`);
    }

    async function visit(link) {
      await link.tap();
      await link.and(page.locator('[aria-current]')).waitFor({ state: 'attached' });
      await check();
      const name = /^(Add|New|Create|Import|Ban|Drain|添加|新建|创建|导入|封禁|排空)/;
      for (const button of await page.getByRole('button', { name, disabled: false }).all()) {
        const isInline = /rule|规则/.test(await button.innerText());
        await button.tap();
        // Some dialogs open only after a request.
        const dialog = page.getByRole('dialog');
        if (!isInline) await dialog.waitFor();
        await check();
        if (isInline) continue;
        dialogs += 1;
        await dialog.locator('footer button').first().tap();
        await dialog.waitFor({ state: 'detached' });
      }
    }

    await ready(page);
    for (const link of await page.locator('#menu a').all()) {
      assert.ok(await link.isHidden());
      await page.getByRole('button', { name: /^(Menu|菜单)/ }).tap();
      await check();
      await visit(link);
      for (const tab of (await page.locator('main nav a').all()).slice(1)) await visit(tab);
    }
    assert.ok(dialogs >= 8, `only ${dialogs} dialogs opened`);
    assert.deepEqual(faults, []);
    await close();
  });
}
