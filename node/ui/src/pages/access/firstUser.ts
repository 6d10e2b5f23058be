/** The first user makes the ACL deny by default. */
import { ApiError, api } from '../../lib/api';

export const ALLOW_USERS = 'allow user * any #';
export const ALLOW_ALL = 'allow any # $SYS/#';

interface Impact {
  restricts: boolean;
  clients: number;
  unanswered: string[];
}
interface Acl {
  revision: number;
  rules: string[];
}
export interface FirstUser {
  impact: Impact;
  hasRules: boolean;
}

/** `null`: the cluster already has users. */
export async function checkFirstUser(): Promise<FirstUser | null> {
  const { first_user: impact } = await api.get<{ first_user?: Impact }>('users', { limit: 1 });
  return impact ? { impact, hasRules: (await api.get<Acl>('rules')).rules.length > 0 } : null;
}

/** Saves the rules before the user, so that the clients they allow are never denied in between. */
export async function withRules(wanted: string[], addUser: () => Promise<unknown>): Promise<void> {
  if (wanted.length === 0) return void (await addUser());
  const { revision, rules } = await api.get<Acl>('rules');
  const added = wanted.filter((rule) => !rules.includes(rule));
  const saved = await api.put<Acl>('rules', { revision, rules: [...rules, ...added] });
  try {
    await addUser();
  } catch (error) {
    // After any other failure the user may exist, and the rules are needed.
    if (error instanceof ApiError && error.code === 'invalid') {
      await api.put('rules', { revision: saved.revision, rules });
    }
    throw error;
  }
}
