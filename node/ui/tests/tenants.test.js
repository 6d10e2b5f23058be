// A tenant's life in the dashboard, and the dashboard of its own key. The keys need a node of their own.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { ready, violations } from './checks.js';
import { test } from './select.js';
import { ownCluster, stop } from './servers.js';

after(async () => {
  await end();
  await stop();
});

const row = (page, text) => page.getByRole('row').filter({ hasText: text });

async function confirm(page, name) {
  await page.getByRole('dialog').getByRole('button', { name, exact: true }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

async function signIn(page, key) {
  await page.getByLabel('API key').fill(key);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
  await page.locator('#menu').waitFor();
}

test('a tenant is added, limited, used with its own key and removed', async () => {
  const cluster = await ownCluster(['--nodes', '1']);
  const [{ url }] = cluster.nodes;
  async function call(method, route, body, key) {
    const headers = { 'content-type': 'application/json', ...(key && { authorization: `Bearer ${key}` }) };
    return (await fetch(`${url}api/v1/${route}`, { method, headers, body: JSON.stringify(body) })).json();
  }
  const addKey = async (body, key) => (await call('POST', 'apikeys', body, key)).secret;
  const root = await addKey({ name: 'root', role: 'admin' });
  const { page, faults, close } = await open(`${url}#/tenants`, { accessible: true });
  await signIn(page, root);
  await page.getByRole('button', { name: 'Add tenant' }).click();
  await page.getByLabel('Name', { exact: true }).fill('acme');
  await page.getByLabel('Connections').first().fill('10');
  await confirm(page, 'Add tenant');
  await row(page, '0 / 10').getByRole('link', { name: 'acme' }).click();
  await page.getByRole('button', { name: 'Edit quotas' }).click();
  await page.getByLabel('Subscriptions').last().fill('7');
  await confirm(page, 'Save');
  await page.getByLabel('Username').fill('ann');
  await page.getByRole('button', { name: 'Show' }).click();
  await page.getByLabel('Connections').fill('2');
  assert.deepEqual(await violations(page), []);
  await confirm(page, 'Save');

  // The cluster's first user changes the default policy, so a tenant's key may not add it.
  await call('PUT', 'users/first', { password: 'secret' }, root);
  const limited = await open(url);
  await signIn(limited.page, await addKey({ name: 'own', role: 'admin', tenant: 'acme' }, root));
  await row(limited.page, '0 / 10').waitFor();
  const links = limited.page.locator('#menu a');
  assert.deepEqual(await links.allInnerTexts(), [
    'Overview',
    'Clients',
    'Events',
    'Messages',
    'Streams',
    'Queues',
    'Flows',
    'Sites',
    'Access',
  ]);
  // A request that the key may not make would be among the faults.
  async function visit(link) {
    await link.click();
    await link.and(limited.page.locator('[aria-current]')).waitFor();
    await ready(limited.page);
  }
  for (const link of await links.all()) {
    await visit(link);
    for (const tab of await limited.page.locator('main nav a').all()) await visit(tab);
  }
  await visit(limited.page.getByRole('link', { name: 'Users' }));
  await limited.page.getByRole('button', { name: 'Add user' }).click();
  await limited.page.getByLabel('Name', { exact: true }).fill('ann');
  await limited.page.getByLabel('Password', { exact: true }).fill('secret');
  await confirm(limited.page, 'Add user');
  await limited.page.getByRole('button', { name: 'Quotas of ann' }).click();
  for (const quota of ['0 / 2', '0 / 7']) await row(limited.page, quota).waitFor();
  assert.equal(await limited.page.getByRole('button', { name: 'Save' }).count(), 0);
  assert.deepEqual([...faults, ...limited.faults], []);
  await limited.close();

  await page.getByRole('button', { name: 'Remove…' }).click();
  await page.getByLabel('Type acme to confirm').fill('acme');
  await confirm(page, 'Remove');
  await page.getByText('No tenants yet').waitFor();
  await close();
  await cluster.stop();
});
