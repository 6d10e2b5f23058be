import { ApiError, api, connection, type Role } from './api';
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
}

const ranks: Role[] = ['viewer', 'operator', 'admin'];

/** Keys of services can be restricted to a topic filter, and cannot use the dashboard. */
export const isService = (role: Role): boolean => !ranks.includes(role);

/** Who uses the page. */
class Session {
  me = $state.raw<Me | null>(null);
  /** Why nobody knows yet who that is. */
  error = $state.raw<unknown>(null);
  role = $derived(this.me?.role ?? null);

  constructor() {
    connection.key = secrets.get('key');
    // The answer may be late, and the page have another key by now.
    connection.refused = (key) => {
      if (key === connection.key) this.signOut();
    };
  }

  /** Whether the role allows what needs this one. */
  may(role: Role): boolean {
    return this.role !== null && ranks.indexOf(this.role) >= ranks.indexOf(role);
  }

  async begin(): Promise<void> {
    this.error = null;
    try {
      this.me = await api.get<Me>('me');
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 401)) this.error = error;
    }
  }

  /** Throws if the key is wrong, or that of a service. */
  async signIn(key: string): Promise<void> {
    connection.key = key;
    const me = await api.get<Me>('me');
    if (me.role === null) throw new ApiError(401, 'unauthenticated', '');
    if (isService(me.role)) throw new ApiError(403, 'unauthorized', '');
    secrets.set('key', key);
    this.me = me;
  }

  signOut(): void {
    connection.key = null;
    secrets.set('key', null);
    this.me = { name: null, version: null, role: null, key: null, open: false };
  }
}

export const session = new Session();
