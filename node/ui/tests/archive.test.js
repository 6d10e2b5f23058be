import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { overflowing } from './checks.js';
import { test } from './select.js';
import { ownCluster } from './servers.js';

after(end);

test('the overview shows what can be restored, and when that was verified', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'rookery-archive-'));
  const { nodes, stop } = await ownCluster(['--nodes', '1', '--set', `archive.url=file://${dir}`]);
  const { page, faults, close } = await open(nodes[0].url, { phone: true });
  t.after(async () => {
    await close();
    await stop();
    rmSync(dir, { recursive: true });
  });
  for (const name of ['Restorable', 'Lag', 'Last verified']) {
    await page.locator(`dt:text-is("${name}") + dd`, { hasText: /\d/ }).waitFor();
  }
  assert.deepEqual([await overflowing(page), faults], [[], []]);
});
