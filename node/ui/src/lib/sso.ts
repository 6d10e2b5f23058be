/**
 * Sign-in with OpenID Connect: the authorization code flow with PKCE. A public client talks only to the provider. A
 * confidential client sends its token requests through a node, which adds the secret.
 */
import * as oauth from 'oauth4webapi';
import { ApiError, connection, errorOf, home } from './api';
import { secrets } from './storage';

/** The `sso` of `GET /api/v1/me`. */
export interface SsoSettings {
  issuer: string;
  client_id: string;
  scope: string;
  authorization_params: Record<string, string>;
  /** `null`: the API expects the ID token. */
  audience: string | null;
  /** Nodes have a client secret. */
  confidential: boolean;
  metadata: Pick<
    oauth.AuthorizationServer,
    | 'authorization_endpoint'
    | 'end_session_endpoint'
    | 'id_token_signing_alg_values_supported'
    | 'authorization_response_iss_parameter_supported'
  > | null;
}

interface Provider {
  settings: SsoSettings;
  metadata: oauth.AuthorizationServer;
}

/** What has to survive the redirect to the provider. */
interface PendingSignIn extends Provider {
  state: string;
  nonce: string;
  verifier: string;
  /** The route to return to. */
  hash: string;
}

export interface Tokens extends Provider {
  /** What the API accepts. */
  bearer: string;
  idToken?: string;
  /** The `sub` of the ID token. */
  subject?: string;
  refreshToken?: string;
  /** By the browser's clock, like `expiresAt`, so that its skew does not matter. */
  refreshAt: number;
  expiresAt: number;
}

const TIMEOUT_MS = 10_000;
/** Tokens are refreshed this long before they expire, or halfway if they are short-lived. */
const REFRESH_MARGIN_MS = 60_000;

function options({ issuer, authorization_params: { resource } }: SsoSettings) {
  return {
    signal: AbortSignal.timeout(TIMEOUT_MS),
    // A node accepts an `http:` issuer only on loopback.
    [oauth.allowInsecureRequests]: new URL(issuer).protocol === 'http:',
    // RFC 8707 repeats it in token requests.
    additionalParameters: resource ? { resource } : undefined,
  };
}

const client = ({ client_id }: SsoSettings): oauth.Client => ({ client_id });

function endpoint(address: string | undefined, { issuer }: SsoSettings, query: Record<string, string>): URL {
  const url = new URL(address ?? '');
  oauth.checkProtocol(url, new URL(issuer).protocol === 'https:');
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
  return url;
}

/** Rethrows an error of the library or the provider in a form that the page can show. */
function failed(error: unknown): never {
  if (error instanceof ApiError && error.code === 'unreachable') throw error;
  let message = error instanceof Error ? error.message : String(error);
  if (error instanceof oauth.AuthorizationResponseError || error instanceof oauth.ResponseBodyError) {
    message = [error.error, error.error_description].filter(Boolean).join(': ');
  } else if (error instanceof TypeError || error instanceof DOMException) {
    message += `. Check that the OpenID provider is reachable and allows cross-origin requests from ${location.origin}`;
  }
  throw new ApiError(0, 'sso', message);
}

async function discover(settings: SsoSettings): Promise<oauth.AuthorizationServer> {
  // Providers need not allow cross-origin requests for a confidential client.
  if (settings.confidential && settings.metadata) return { ...settings.metadata, issuer: settings.issuer };
  const issuer = new URL(settings.issuer);
  return oauth.processDiscoveryResponse(issuer, await oauth.discoveryRequest(issuer, options(settings)));
}

/**
 * Has the first reachable node redeem a grant, and returns the provider's token response. It bypasses `request` and
 * `connection.recover`, which would wait for the refresh that is calling it.
 */
async function redeemAtNode(grant: Record<string, string>): Promise<Response> {
  for (const base of new Set([connection.base, home, ...connection.members()])) {
    const response = await fetch(new URL('api/v1/sso/token', base), {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify(grant),
      signal: AbortSignal.timeout(TIMEOUT_MS),
      cache: 'no-store',
      credentials: 'omit',
    }).catch(() => null);
    // A proxy answers so for a node that is down.
    if (response && ![502, 504].includes(response.status)) return response;
  }
  throw new ApiError(0, 'unreachable', '');
}

async function redeemCode(
  { settings, metadata, state, verifier }: PendingSignIn,
  query: URLSearchParams,
): Promise<Response> {
  // Checks `state`, and `iss` [RFC 9207].
  const callback = oauth.validateAuthResponse(metadata, client(settings), query, state);
  if (!settings.confidential) {
    return oauth.authorizationCodeGrantRequest(
      metadata,
      client(settings),
      oauth.None(),
      callback,
      home,
      verifier,
      options(settings),
    );
  }
  const response = await redeemAtNode({
    grant_type: 'authorization_code',
    code: callback.get('code') ?? '',
    code_verifier: verifier,
    redirect_uri: home,
  });
  if (!response.ok) throw await errorOf(response);
  return response;
}

/** Leaves the page for the provider. `reauthenticate` lets the user choose another account. */
export async function authorize(settings: SsoSettings, reauthenticate: boolean): Promise<void> {
  const metadata = await discover(settings).catch(failed);
  const pending: PendingSignIn = {
    settings,
    metadata,
    state: oauth.generateRandomState(),
    nonce: oauth.generateRandomNonce(),
    verifier: oauth.generateRandomCodeVerifier(),
    hash: location.hash,
  };
  const url = endpoint(metadata.authorization_endpoint, settings, {
    ...(reauthenticate && { prompt: 'login' }),
    ...settings.authorization_params,
    response_type: 'code',
    client_id: settings.client_id,
    redirect_uri: home,
    scope: settings.scope,
    state: pending.state,
    nonce: pending.nonce,
    code_challenge: await oauth.calculatePKCECodeChallenge(pending.verifier),
    code_challenge_method: 'S256',
  });
  secrets.set('sso.pending', JSON.stringify(pending));
  location.assign(url);
}

/** Redeems the authorization code if the provider has just redirected here; `null` otherwise. */
export async function complete(): Promise<Tokens | null> {
  const query = new URLSearchParams(location.search);
  if (!query.has('state') || !(query.has('code') || query.has('error'))) return null;
  const pending: PendingSignIn | null = JSON.parse(secrets.get('sso.pending') ?? 'null');
  secrets.set('sso.pending', null);
  // The code must not stay in the history.
  history.replaceState(null, '', home + (pending?.hash ?? ''));
  dispatchEvent(new HashChangeEvent('hashchange'));
  if (!pending) throw new ApiError(0, 'sso', 'this tab did not start the sign-in; try again');
  const { settings, metadata, nonce } = pending;
  const maxAge = settings.authorization_params.max_age;
  const requestedAt = Date.now();
  try {
    const response = await redeemCode(pending, query);
    const result = await oauth.processAuthorizationCodeResponse(metadata, client(settings), response, {
      expectedNonce: nonce,
      maxAge: maxAge ? Number(maxAge) : undefined,
    });
    return tokensOf({ settings, metadata }, result, requestedAt);
  } catch (error) {
    failed(error);
  }
}

/** New tokens; `null` if the provider will issue none. Throws if a retry may succeed. */
export async function refresh(tokens: Tokens): Promise<Tokens | null> {
  const { settings, metadata, refreshToken } = tokens;
  if (!refreshToken) return null;
  const requestedAt = Date.now();
  const response = settings.confidential
    ? await redeemAtNode({ grant_type: 'refresh_token', refresh_token: refreshToken })
    : await oauth.refreshTokenGrantRequest(
        metadata,
        client(settings),
        oauth.None(),
        refreshToken,
        options(settings),
      );
  if (response.status === 400 || response.status === 401) return null;
  const result = await oauth.processRefreshTokenResponse(metadata, client(settings), response);
  const subject = oauth.getValidatedIdTokenClaims(result)?.sub;
  // A refresh must not change the user [OpenID Connect Core 12.2].
  if (subject && tokens.subject && subject !== tokens.subject) return null;
  // A refresh need not return an ID token.
  return settings.audience || result.id_token ? tokensOf(tokens, result, requestedAt) : null;
}

function tokensOf(
  before: Provider & Partial<Tokens>,
  result: oauth.TokenEndpointResponse,
  requestedAt: number,
): Tokens {
  const id = oauth.getValidatedIdTokenClaims(result);
  const idLifetime = id ? id.exp - id.iat : 0;
  const { audience } = before.settings;
  // Providers truncate the time of issue to a whole second.
  const lifetimeMs = (((audience && result.expires_in) || idLifetime) - 1) * 1000;
  return {
    ...before,
    bearer: audience ? result.access_token : (result.id_token ?? ''),
    idToken: result.id_token ?? before.idToken,
    subject: id?.sub ?? before.subject,
    refreshToken: result.refresh_token ?? before.refreshToken,
    refreshAt: requestedAt + Math.max(lifetimeMs - REFRESH_MARGIN_MS, lifetimeMs / 2, 1000),
    expiresAt: requestedAt + lifetimeMs,
  };
}

/** Leaves the page to end the session at the provider, if that supports RP-initiated logout. */
export function endSession({ settings, metadata, idToken }: Tokens): void {
  if (!metadata.end_session_endpoint) return;
  const query = { client_id: settings.client_id, post_logout_redirect_uri: home };
  location.assign(
    endpoint(metadata.end_session_endpoint, settings, idToken ? { ...query, id_token_hint: idToken } : query),
  );
}
