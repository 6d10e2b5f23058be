/** Which component shows which address. A page is in the menu as soon as its file exists. */
import type { Component } from 'svelte';
import { session } from './session.svelte';

const files = import.meta.glob<{ default: Component }>('../pages/*.svelte', { eager: true });

/** Addresses behind `#/`; `:` stands for any one part, which the page finds in `route.parts`. */
const addresses: Record<string, string> = {
  '': 'Overview',
  cluster: 'Cluster',
  configuration: 'Configuration',
  'configuration/expiries': 'Configuration',
  'configuration/running': 'Configuration',
  clients: 'Clients',
  'clients/:': 'Client',
  events: 'Events',
  'events/alarms': 'Events',
  messages: 'Messages',
  'messages/retained': 'Retained',
  'messages/delayed': 'Delayed',
  'messages/try': 'Try',
  streams: 'Streams',
  'streams/:': 'Stream',
  queues: 'Queues',
  'queues/:': 'Queue',
  flows: 'Flows',
  'flows/:': 'Flow',
  sites: 'Sites',
  access: 'Access',
  'access/:': 'Access',
  tenants: 'Tenants',
  'tenants/:': 'Tenant',
};

/** The sections that a caller who is limited to a tenant can use. Its overview is the page of that tenant. */
const tenantSections = ['clients', 'events', 'messages', 'streams', 'queues', 'flows', 'sites', 'access'];

/** In the order of the menu; their names are those of their texts. */
const names = [
  'overview',
  'clients',
  'events',
  'messages',
  'streams',
  'queues',
  'flows',
  'sites',
  'access',
  'tenants',
  'cluster',
  'configuration',
] as const;

export function find(parts: string[]): Component | undefined {
  if (session.tenant !== null && !tenantSections.includes(parts[0] ?? '')) {
    return parts.length === 0 ? files['../pages/Tenant.svelte']?.default : undefined;
  }
  const name = addresses[parts.join('/')] ?? addresses[[...parts.slice(0, -1), ':'].join('/')];
  return files[`../pages/${name}.svelte`]?.default;
}

/** `parts` are those of the page's address. */
export const menu = () =>
  names
    .map((name) => ({ name, parts: name === 'overview' ? [] : [name] }))
    .filter(({ parts }) => find(parts));
