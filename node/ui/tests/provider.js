// A real OpenID provider (oidc-provider) on loopback, with minimal pages of its own: the built-in ones load web fonts.
import { generateKeyPairSync } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';

export const CLIENT_ID = 'dashboard';
/** Its secret has characters that HTTP Basic authentication must encode. */
export const CONFIDENTIAL = { client_id: 'confidential', client_secret: 'only+for:tests/100%' };
const SCOPES = 'openid profile email';
const HOUR_S = 3600;

const html = (body) => `<!doctype html><link rel="icon" href="data:,">${body}`;

/** Serves on a free loopback port. Returns the `url`, without a trailing slash, and `close`. */
export async function listen(handler) {
  const server = createServer(handler);
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const close = () => server.close().closeAllConnections();
  return { url: `http://127.0.0.1:${server.address().port}`, close };
}

/**
 * `redirects`: the dashboard's URLs. `accounts` may be changed later; by name, each has `claims`, and optionally the
 * `lifetime` of its tokens in seconds, `disabled`, and an `audience` that overrides that of its access tokens.
 */
export async function startProvider(redirects, accounts) {
  let serve = null;
  const server = await listen((request, response) => serve(request, response));
  const key = generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({ format: 'jwk' });
  const account = (context) => accounts[context.oidc.account?.accountId];
  const lifetime = (context) => account(context)?.lifetime ?? HOUR_S;
  const provider = new Provider(server.url, {
    clients: [
      { client_id: CLIENT_ID, token_endpoint_auth_method: 'none' },
      { ...CONFIDENTIAL, token_endpoint_auth_method: 'client_secret_basic' },
    ].map((client) => ({
      ...client,
      grant_types: ['authorization_code', 'refresh_token'],
      id_token_signed_response_alg: 'ES256',
      redirect_uris: redirects,
      post_logout_redirect_uris: redirects,
    })),
    jwks: { keys: [key] },
    cookies: { keys: ['only for tests'] },
    pkce: { required: () => true },
    claims: { profile: ['realm_access'], email: ['email'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) =>
      accounts[sub].disabled
        ? undefined
        : { accountId: sub, claims: () => ({ sub, ...accounts[sub].claims }) },
    extraTokenClaims: (_, token) => accounts[token.accountId].claims,
    issueRefreshToken: () => true,
    clientBasedCORS: (_, origin) => redirects.includes(`${origin}/`),
    renderError: (context, error) => (context.body = JSON.stringify(error)),
    ttl: {
      AccessToken: lifetime,
      IdToken: lifetime,
      ...Object.fromEntries(
        ['Grant', 'Interaction', 'RefreshToken', 'Session'].map((name) => [name, HOUR_S]),
      ),
    },
    features: {
      devInteractions: { enabled: false },
      resourceIndicators: {
        getResourceServerInfo: (context, resource) => ({
          scope: '',
          audience: account(context)?.audience ?? resource,
          accessTokenFormat: 'jwt',
          jwt: { sign: { alg: 'ES256' } },
        }),
      },
      rpInitiatedLogout: {
        logoutSource: (context, form) =>
          (context.body = html(
            `${form}<button form="op.logoutForm" name="logout" value="yes">Log out</button>`,
          )),
      },
    },
  });

  async function logIn(request, response) {
    if (request.method === 'GET') {
      const form =
        '<form method="post"><input name="account" aria-label="Account"><button>Log in</button></form>';
      return response.writeHead(200, { 'content-type': 'text/html' }).end(html(form));
    }
    const accountId = new URLSearchParams(await text(request)).get('account');
    const { params } = await provider.interactionDetails(request, response);
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(SCOPES);
    const result = { login: { accountId }, consent: { grantId: await grant.save() } };
    await provider.interactionFinished(request, response, result);
  }
  const callback = provider.callback();
  serve = (request, response) =>
    (request.url.startsWith('/interaction/') ? logIn : callback)(request, response);
  return server;
}
