// Single sign-on with a real OpenID provider. The dashboard is behind a round-robin load balancer.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtemp, readFile, writeFile } from 'node:fs/promises';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { end, open } from './browser.js';
import { member, violations } from './checks.js';
import { CLIENT_ID, CONFIDENTIAL, listen, startProvider } from './provider.js';
import { describe, test } from './select.js';
import { ownCluster, stop } from './servers.js';

const API = 'https://rookery.example/api';
const user = (name, roles, rest) => ({
  claims: { email: `${name}@example.com`, realm_access: { roles } },
  ...rest,
});
const accounts = {
  // Many roles make a token of several kilobytes.
  ann: user('ann', ['staff', 'mqtt-admins', ...Array.from({ length: 300 }, (_, n) => `team-${n}`)]),
  ben: user('ben', ['mqtt-admins'], { lifetime: 4 }),
  cleo: user('cleo', ['mqtt-admins'], { lifetime: 4 }),
  guest: user('guest', ['sales']),
  sensor: user('sensor', ['mqtt-admins'], { audience: 'mqtt' }),
};

/** Balances requests between its `nodes`. */
async function balancer() {
  const nodes = [];
  let turn = 0;
  const server = await listen((asked, answer) => {
    const { method, headers, url } = asked;
    const passed = request(new URL(url, nodes[turn++ % nodes.length].url), { method, headers }, (response) =>
      response.pipe(answer.writeHead(response.statusCode, response.headers)),
    );
    passed.on('error', () => answer.destroy());
    answer.on('close', () => passed.destroy());
    asked.pipe(passed);
  });
  return { ...server, url: `${server.url}/`, nodes };
}

const button = (page, name) => page.getByRole('button', { name, exact: true });
const alert = (page, hasText) => page.getByRole('alert').filter({ hasText }).waitFor();
const signedIn = (page, name, role) => page.getByText(`Signed in as ${name}@example.com (${role})`).waitFor();
const bearer = (page) => page.evaluate(() => JSON.parse(sessionStorage['rookery.sso.tokens']).bearer);

async function signIn(page, account) {
  await button(page, 'Continue with single sign-on').click();
  await page.getByLabel('Account').fill(account);
  await button(page, 'Log in').click();
}

// The other tests run while one waits for tokens to expire.
describe('single sign-on', { concurrency: 2, timeout: 180_000 }, () => {
  let dir, provider, byIdToken, byAccessToken, bySecret, clusters;

  before(async () => {
    dir = await mkdtemp(join(tmpdir(), 'rookery-sso-'));
    [byIdToken, byAccessToken, bySecret] = [await balancer(), await balancer(), await balancer()];
    const secretFile = join(dir, 'client-secret');
    await writeFile(secretFile, `${CONFIDENTIAL.client_secret}\n`);
    provider = await startProvider([byIdToken.url, byAccessToken.url, bySecret.url], accounts);
    const start = async ({ nodes }, args, settings = [], clientId = CLIENT_ID) => {
      const all = [
        `issuer=${provider.url}`,
        `client_id=${clientId}`,
        'role_claim=realm_access.roles',
        'roles=staff=viewer,mqtt-admins=admin',
        'leeway_s=1',
        ...settings,
      ];
      const cluster = await ownCluster([...args, ...all.flatMap((key) => ['--set', `api.oidc.${key}`])]);
      nodes.push(...cluster.nodes);
      return cluster;
    };
    clusters = await Promise.all([
      start(byIdToken, ['--nodes', '2', '--data-dir', join(dir, 'data')]),
      start(byAccessToken, ['--nodes', '1'], [`audience=${API}`, `authorization_params=resource=${API}`]),
      start(
        bySecret,
        ['--nodes', '2', '--data-dir', join(dir, 'confidential')],
        [`client_secret_file=${secretFile}`],
        CONFIDENTIAL.client_id,
      ),
    ]);
  });

  after(async () => {
    await Promise.all((clusters ?? []).map((cluster) => cluster.stop()));
    for (const server of [provider, byIdToken, byAccessToken, bySecret]) server?.close();
  });

  test('a user signs in, is named in the audit log, and signs out', async ({ signal }) => {
    const { page, faults, close } = await open(`${byIdToken.url}#/cluster`);
    await signIn(page, 'ann');
    await member(page, 'n2').waitFor();
    assert.equal(page.url(), `${byIdToken.url}#/cluster`);
    await page.reload();
    await signedIn(page, 'ann', 'admin');

    const file = join(dir, 'token');
    await writeFile(file, await bearer(page));
    const args = ['config', 'reload', '--api', byIdToken.nodes[0].api, '--api-token-file', file];
    await promisify(execFile)(process.env.ROOKERY_BIN ?? 'rookery', args);
    const log = () => readFile(join(dir, 'data', 'n1.log'), 'utf8');
    while (!(await log()).includes('config_reload')) await setTimeout(10, null, { signal });
    assert.match(await log(), /config_reload.*by="user ann@example\.com \(sub ann\) from /);

    await button(page, 'Sign out').click();
    await button(page, 'Log out').click();
    await button(page, 'Continue with single sign-on').waitFor();
    assert.deepEqual(await page.evaluate(() => Object.keys(sessionStorage)), []);
    // The provider's session has ended too.
    await button(page, 'Continue with single sign-on').click();
    await page.getByLabel('Account').waitFor();
    assert.deepEqual(faults, []);
    await close();
  });

  test('an idle page refreshes its token, until the provider refuses', async () => {
    const { page, close } = await open(`${byIdToken.url}#/access`);
    await signIn(page, 'ben');
    await signedIn(page, 'ben', 'admin');
    const headers = { authorization: `Bearer ${await bearer(page)}` };
    const live = () => fetch(`${byIdToken.url}api/v1/live`, { headers });
    const stream = await live();
    accounts.ben.claims.realm_access.roles = ['staff'];
    await signedIn(page, 'ben', 'viewer');
    accounts.ben.disabled = true;
    await alert(page, 'Your session has expired');
    // The node ends the event stream of an expired token.
    assert.match(await stream.text(), /^data:/);
    assert.match((await (await live()).json()).error.message, /token has expired/);
    await close();
  });

  test('with a client secret, nodes redeem the code and the refresh token', async () => {
    const { page, close } = await open(`${bySecret.url}#/access`);
    const fetched = [];
    page.on('request', (sent) => sent.resourceType() === 'fetch' && fetched.push(sent.url()));
    await signIn(page, 'cleo');
    await signedIn(page, 'cleo', 'admin');
    accounts.cleo.claims.realm_access.roles = ['staff'];
    await signedIn(page, 'cleo', 'viewer');
    accounts.cleo.disabled = true;
    await alert(page, 'Your session has expired');
    assert.deepEqual(
      fetched.filter((url) => url.startsWith(`${provider.url}/`)),
      [],
    );
    await close();
  });

  test('a forged code is refused and audited', async ({ signal }) => {
    const grant = {
      grant_type: 'authorization_code',
      code: 'forged',
      code_verifier: 'v'.repeat(43),
      redirect_uri: bySecret.url,
    };
    const response = await fetch(new URL('api/v1/sso/token', bySecret.nodes[0].url), {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(grant),
    });
    assert.equal(response.status, 400);
    assert.match((await response.json()).error.message, /invalid_grant/);
    const log = () => readFile(join(dir, 'confidential', 'n1.log'), 'utf8');
    while (!(await log()).includes('/api/v1/sso/token')) await setTimeout(10, null, { signal });
    assert.ok(!(await log()).includes(CONFIDENTIAL.client_secret));
  });

  test('a user without a role is told why, and can choose another account', async () => {
    const { page, close } = await open(byIdToken.url, { accessible: true });
    await signIn(page, 'guest');
    await alert(page, `guest@example.com has no role: the token's claim "realm_access.roles" has ["sales"]`);
    assert.deepEqual(await violations(page), []);
    await signIn(page, 'ann');
    await signedIn(page, 'ann', 'admin');
    await close();
  });

  test('an access token must be for the audience of the API', async () => {
    const { page, close } = await open(byAccessToken.url);
    await signIn(page, 'sensor');
    await alert(page, `the token is for the audience ["mqtt"], but the API requires "${API}"`);
    await signIn(page, 'ann');
    await signedIn(page, 'ann', 'admin');
    await close();
  });

  test('the page explains a wrong state, a wrong issuer and an unreachable provider', async () => {
    const { page, close } = await open(byIdToken.url);
    await button(page, 'Continue with single sign-on').click();
    await page.getByLabel('Account').waitFor();
    await page.goto(`${byIdToken.url}?${new URLSearchParams({ code: 'c', state: 's', iss: provider.url })}`);
    await alert(page, /Single sign-on failed.*"state"/s);
    await button(page, 'Continue with single sign-on').click();
    await page.getByLabel('Account').waitFor();
    await page.goto(
      `${byIdToken.url}?${new URLSearchParams({ code: 'c', state: 's', iss: 'https://other.example' })}`,
    );
    await alert(page, /Single sign-on failed.*"iss"/s);
    await page.route(`${provider.url}/**`, (route) => route.abort());
    await button(page, 'Continue with single sign-on').click();
    await alert(page, 'Check that the OpenID provider is reachable');
    await close();
  });
});

after(async () => {
  await end();
  await stop();
});
