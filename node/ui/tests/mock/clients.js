// Clients of all kinds: healthy ones, slow ones, some that are away, and names that try to break the page.
import { fail } from './fail.js';

const mode = process.env.MOCK ?? '';
const healthy = (id, at) => ({
  id,
  node: `n${(at % 3) + 1}`,
  connected: true,
  persistent: at % 2 === 0,
  incarnation: 40 + at,
  expiry_s: at % 2 === 0 ? 86_400 : 0,
  expires_in_s: null,
  subscriptions: 3,
  queued: 0,
  queued_bytes: 0,
  dropped: 0,
  address: `10.0.${at % 200}.17:50${100 + (at % 800)}`,
  username: `user-${at}`,
  protocol: at % 3 ? '5.0' : '3.1.1',
  listener: at % 3 ? 'ws' : 'tcp',
  connected_for_s: 60 * at + 7,
  keep_alive_s: 60,
  clean_start: true,
  in_flight: 0,
  window: 20,
  unsent_bytes: 0,
  slow_ms: 0,
  messages_received: 31 * at,
  bytes_received: 4_100 * at + 40,
  messages_sent: 870 * at,
  bytes_sent: 96_000 * at + 4,
});
const offline = {
  node: null,
  connected: false,
  persistent: true,
  expiry_s: 604_800,
  expires_in_s: 410_000,
  ...{ address: null, username: null, protocol: null, listener: null, connected_for_s: null },
  ...{ keep_alive_s: null, clean_start: null, in_flight: null, window: null, unsent_bytes: null },
  ...{ messages_received: null, bytes_received: null, messages_sent: null, bytes_sent: null },
};

const clients = [];
if (mode !== 'empty') {
  for (let at = 0; at < 230; at += 1) clients.push(healthy(`web-${String(at).padStart(4, '0')}`, at));
  const reads = { queued: 8120, queued_bytes: 4.1e6, in_flight: 12, unsent_bytes: 2.4e5, slow_ms: 95_000 };
  Object.assign(clients[17], reads, { id: 'billing-consumer' });
  const acknowledges = { queued: 431, queued_bytes: 61_000, in_flight: 20, slow_ms: 4_200 };
  Object.assign(clients[31], acknowledges, { id: 'phone-张伟-7f3a' });
  const lost = { queued: 100_000, queued_bytes: 6.4e7, dropped: 51_204 };
  Object.assign(clients[40], offline, lost, { id: 'archive' });
  Object.assign(clients[41], offline, { queued: 12, queued_bytes: 900, id: 'phone-lisa' });
  Object.assign(clients[50], {
    id: `gateway/${'a-very-long-name-without-a-space-'.repeat(4)}\u202e<img src=x>`,
    username: '<b>ann</b>',
  });
  clients.sort((a, b) => (a.id < b.id ? -1 : 1));
}
const named = (id) =>
  clients.find((client) => client.id === id) ??
  fail(404, 'not_found', `no client or session has the id ${JSON.stringify(id)}`);

const subscriptions = new Map();
const subscriptionsOf = (id) => {
  if (!subscriptions.has(id)) {
    const options = { no_local: false, retain_as_published: false, retain_handling: 0, id: null };
    const base = { client: id, group: null, qos: 1, ...options, persistent: true, node: 'n1' };
    subscriptions.set(id, [
      { ...base, filter: `notice/${id}` },
      { ...base, filter: 'news/#', qos: 0, no_local: true },
      { ...base, filter: '$share/workers/jobs/+/new', group: 'workers', qos: 2 },
    ]);
  }
  return subscriptions.get(id);
};

/** One page of a list; cursors are positions. */
export function part(list, { cursor = 0, limit = 100 }) {
  const end = Number(cursor) + Number(limit);
  return { items: list.slice(Number(cursor), end), next: end < list.length ? String(end) : null };
}

const worst = {
  waiting: (client) => client.queued,
  dropped: (client) => client.dropped,
  slow: (client) => client.slow_ms,
};
const traces = new Map();
const line = (at, way, what, rest) => ({
  time: new Date(Date.now() - 900 + at).toISOString(),
  node: 'n1',
  client: 'x',
  way,
  what,
  ...rest,
});

export const routes = {
  'GET /api/v1/clients': ({ query }) => {
    if (mode === 'error') fail(503, 'unavailable', 'there is no leader: most voters do not answer');
    if (query.sort) {
      const of = worst[query.sort];
      const found = clients.filter((client) => of(client) > 0).sort((a, b) => of(b) - of(a));
      return { clients: found.slice(0, query.limit), next: null, unanswered: [] };
    }
    const found = clients.filter(
      (client) =>
        [client.id, client.username, client.address].some((text) => text?.includes(query.search ?? '')) &&
        (!query.connected || String(client.connected) === query.connected),
    );
    const { items, next } = part(found, query);
    return { clients: items, next, unanswered: [], total: { count: found.length, exact: true } };
  },
  'GET /api/v1/clients/:id': ({ parts }) => named(parts.id),
  'DELETE /api/v1/clients/:id': ({ parts, query }) => {
    const client = named(parts.id);
    if (query.keep_session === 'true') Object.assign(client, offline);
    else clients.splice(clients.indexOf(client), 1);
  },
  'POST /api/v1/clients/kick': ({ body }) => {
    const { user, address } = body.filter;
    const found = clients.filter(
      (client) => client.username === user || (address && client.address?.startsWith(`${address}:`)),
    );
    if (!body.dry_run) for (const client of found) Object.assign(client, offline);
    return { clients: found.map(({ id }) => id), next: null, unanswered: [] };
  },
  'GET /api/v1/clients/:id/queue': ({ parts, query }) => {
    const { queued, in_flight } = named(parts.id);
    const list = Array.from({ length: queued }, (_, at) => ({
      position: at + 1,
      packet_id: at < in_flight ? at + 1 : null,
      topic: `orders/2026/${at}`,
      qos: 1,
      bytes: 140 + at,
      age_s: queued - at,
      sent: at < (in_flight ?? 0),
    }));
    const { items, next } = part(list, query);
    return { messages: items, next };
  },
  'GET /api/v1/clients/:id/events': ({ parts }) => {
    const now = Date.now();
    const event = (ago, event, text) => ({ at_ms: now - ago * 1000, node: 'n1', event, text });
    if (mode === 'empty') return [];
    if (!clients.some((client) => client.id === parts.id)) {
      return [event(4, 'refused', 'login from 10.0.0.9:50122: invalid username or password')];
    }
    return [
      event(3, 'dropped', '204 messages were dropped: the queue or the disk budget was full'),
      { ...event(9, 'denied', 'subscribe fleet/#: no rule allows it'), count: 12 },
      event(12, 'rejected', 'publish a: tenant quota exceeded: backlog_bytes'),
      event(340, 'connected', 'MQTT 5.0 from 10.0.0.9:50122 over ws; session resumed'),
      event(90_000, 'disconnected', 'the connection was lost: Keep Alive timeout'),
    ];
  },
  'GET /api/v1/clients/:id/subscriptions': ({ parts }) => ({
    subscriptions: subscriptionsOf(named(parts.id).id),
    next: null,
    unanswered: [],
  }),
  'POST /api/v1/clients/:id/subscriptions': ({ parts, body }) => {
    for (const { filter, qos } of body.subscriptions) {
      if (filter.includes('#/')) fail(400, 'invalid', 'filter: # must be the last level');
      const list = subscriptionsOf(parts.id);
      list.push({ ...list[0], filter, qos, made_by: 'api' });
    }
    return { subscriptions: body.subscriptions.map(({ filter }) => ({ filter, result: 'added' })) };
  },
  'DELETE /api/v1/clients/:id/subscriptions': ({ parts, query }) => {
    const list = subscriptionsOf(parts.id);
    const at = list.findIndex(({ filter }) => filter === query.filter);
    if (at < 0) fail(404, 'not_found', 'there is no such subscription');
    list.splice(at, 1);
  },
  'PUT /api/v1/bans/:kind/:value': () => null,
  'GET /api/v1/traces': () => ({ traces: [...traces.values()] }),
  'POST /api/v1/traces': ({ body }) => {
    const name = `${body.kind}-${body.value}`;
    traces.set(name, { name, ...body, running: true, left_s: body.for_s });
    return traces.get(name);
  },
  'POST /api/v1/traces/:name/stop': ({ parts }) =>
    Object.assign(traces.get(parts.name), { running: false, left_s: 86_400 }),
  'DELETE /api/v1/traces/:name': ({ parts }) => void traces.delete(parts.name),
  'GET /api/v1/traces/:name/text': ({ response }) => {
    response.writeHead(200, { 'content-type': 'text/plain' });
    response.end('2026-03-02T10:15:01.118Z n1 sensor-7 -> CONNECT\n');
  },
  'GET /api/v1/traces/:name/lines': ({ parts, query }) => {
    const { running } = traces.get(parts.name);
    const seen = Number(query.cursor ?? 0);
    const lines = running
      ? [
          line(0, 'in', 'PUBLISH', { topic: 'orders/2026/1', qos: 1, packet_id: 7, bytes: 220 }),
          line(3, 'here', 'denied', {
            topic: 'orders/2026/1',
            detail: 'by the rule "deny publish orders/#"',
          }),
          line(4, 'out', 'PUBACK', { packet_id: 7, reason: 'Not authorized' }),
        ]
      : [];
    return { lines, next: String(seen + lines.length), more: false, running };
  },
};
