import { ApiError, api, connection, type Role } from './api';
import * as sso from './sso';
import { secrets } from './storage';

export interface Me {
  /** The answering node; `null` for strangers. */
  name: string | null;
  version: string | null;
  role: Role | null;
  /** Name of the key. */
  key: string | null;
  /** No key is needed. */
  open: boolean;
  /** Who has signed in at the OpenID provider. */
  user?: string | null;
  sso?: sso.SsoSettings | null;
  /** The tenant that the caller is limited to. */
  tenant?: string | null;
}

/** How long to wait before retrying a refresh that got no answer. */
const REFRESH_BACKOFF_MS = 5000;

const isRefusal = (error: unknown) => error instanceof ApiError && [401, 403].includes(error.status);

const ranks: Role[] = ['viewer', 'operator', 'admin'];

/** Keys of services can be restricted to a topic filter. */
export const isService = (role: Role): boolean => role === 'publisher' || role === 'groups';

/** Who uses the page. */
class Session {
  me = $state.raw<Me | null>(null);
  /** Why nobody knows yet who that is. */
  error = $state.raw<unknown>(null);
  role = $derived(this.me?.role ?? null);
  tenant = $derived(this.me?.tenant ?? null);
  /** Why the last single sign-on failed. */
  ssoError = $state.raw<unknown>(null);
  /** The API has stopped accepting the provider's token. */
  expired = $state(false);
  #tokens: sso.Tokens | null = JSON.parse(secrets.get('sso.tokens') ?? 'null');
  #refreshing: Promise<void> | null = null;

  constructor() {
    connection.key = this.#tokens?.bearer ?? secrets.get('key');
    // The answer may be late, and the page have another key by now.
    connection.refused = (key) => {
      if (key !== connection.key) return;
      this.expired ||= this.#tokens !== null;
      this.#forget();
    };
    connection.refresh = () => this.#refreshIfDue();
  }

  /** Whether the role allows what needs this one. */
  may(role: Role): boolean {
    return this.role !== null && ranks.indexOf(this.role) >= ranks.indexOf(role);
  }

  /** As `may`, for what concerns the whole cluster, which a caller that is limited to a tenant cannot use. */
  mayInCluster(role: Role): boolean {
    return this.tenant === null && this.may(role);
  }

  async begin(): Promise<void> {
    this.error = null;
    let isNew = false;
    try {
      const tokens = await sso.complete();
      isNew = tokens !== null;
      if (tokens) this.#use(tokens);
    } catch (error) {
      this.ssoError = error;
    }
    const hasTokens = this.#tokens !== null;
    const hasKey = connection.key !== null;
    try {
      this.me = await api.get<Me>('me');
    } catch (error) {
      // The sign-in page accepts API keys, also while the node cannot verify tokens.
      if (isNew || (hasTokens && error instanceof ApiError && [403, 503].includes(error.status))) {
        this.ssoError = error;
        this.expired = false;
      } else if (!isRefusal(error)) {
        this.error = error;
        return;
      }
      this.#forget();
      // A refusal does not say how to sign in.
      if (hasKey) await this.begin();
    }
  }

  /** Leaves the page for the provider. Throws if that cannot be reached. */
  async signInWithSso(): Promise<void> {
    // The provider would sign in the account that was just refused again, without asking.
    if (this.me?.sso) await sso.authorize(this.me.sso, isRefusal(this.ssoError));
  }

  /** Throws if the key is wrong, or that of a service. */
  async signIn(key: string): Promise<void> {
    connection.key = key;
    const me = await api.get<Me>('me');
    if (me.role === null) throw new ApiError(401, 'unauthenticated', '');
    if (!ranks.includes(me.role)) throw new ApiError(403, 'unauthorized', '');
    secrets.set('key', key);
    this.expired = false;
    this.ssoError = null;
    this.me = me;
  }

  signOut(): void {
    const tokens = this.#tokens;
    this.#forget();
    if (tokens) sso.endSession(tokens);
  }

  #forget(): void {
    this.#use(null);
    this.me = { name: null, version: null, role: null, key: null, open: false, sso: this.me?.sso };
  }

  /** Replaces the credentials. */
  #use(tokens: sso.Tokens | null): void {
    this.#tokens = tokens;
    connection.key = tokens?.bearer ?? null;
    secrets.set('key', null);
    secrets.set('sso.tokens', tokens && JSON.stringify(tokens));
  }

  /**
   * Runs before each request instead of on a timer, which a sleeping tab would miss. An idle page refreshes too: the
   * node ends the event stream when its token expires, and the page reconnects.
   */
  async #refreshIfDue(): Promise<void> {
    const tokens = this.#tokens;
    if (!tokens?.refreshToken || Date.now() < tokens.refreshAt) return;
    // One at a time, because a refresh token may be valid only once.
    this.#refreshing ??= this.#refresh(tokens).finally(() => (this.#refreshing = null));
    // A slow provider delays no request while the token is valid.
    if (Date.now() >= tokens.expiresAt) await this.#refreshing;
  }

  async #refresh(tokens: sso.Tokens): Promise<void> {
    const fresh = await sso.refresh(tokens).then(
      (fresh) => fresh ?? { ...tokens, refreshToken: undefined },
      () => ({ ...tokens, refreshAt: Date.now() + REFRESH_BACKOFF_MS }),
    );
    // The user may have signed out meanwhile.
    if (this.#tokens !== tokens) return;
    this.#use(fresh);
    // The new token may have another role, or none.
    if (fresh.bearer !== tokens.bearer) void this.#updateRole(fresh);
  }

  async #updateRole(tokens: sso.Tokens): Promise<void> {
    try {
      const me = await api.get<Me>('me');
      if (this.#tokens === tokens && me.role !== this.role) this.me = me;
    } catch (error) {
      if (!isRefusal(error) || (this.#tokens ?? tokens) !== tokens) return;
      this.ssoError = error;
      this.#forget();
    }
  }
}

export const session = new Session();
