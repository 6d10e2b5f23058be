import { bytes, number } from '../../lib/format';

export const resources = [
  'connections',
  'sessions',
  'subscriptions',
  'retained_bytes',
  'backlog_bytes',
  'publish_rate',
  'memory_bytes',
] as const;
export type Resource = (typeof resources)[number];

/** `null`: unlimited. */
export type Quotas = Record<Resource, number | null>;
export type Usage = Record<Resource, number>;

export interface TenantInfo {
  name: string;
  quotas: Quotas;
  user_quotas: Quotas;
  usage: Usage;
}

export interface UserQuotas {
  own: Quotas;
  /** In force: the user's own, or else the tenant's defaults. */
  quotas: Quotas;
  usage: Usage;
}

export const unlimited = () => Object.fromEntries(resources.map((name) => [name, null])) as Quotas;
export const isBytes = (resource: Resource) => resource.endsWith('_bytes');
export const quantity = (resource: Resource, value: number) => (isBytes(resource) ? bytes : number)(value);
