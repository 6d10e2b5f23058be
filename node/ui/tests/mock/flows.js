// Flows in all states. The test of a flow answers as a node does for the statement with which the page begins.
import { fail } from './fail.js';

const mode = process.env.MOCK ?? '';
const counts = { received: 0, matched: 0, sent: 0, failed: 0, dropped: 0 };
const fine = { ...counts, waiting: 0, waiting_bytes: 0, oldest_ms: 0, last_error_at_ms: 0 };
const busy = { ...fine, received: 1_204_311, matched: 80_112, sent: 80_112 };
const stuck = {
  ...{
    ...busy,
    sent: 71_004,
    failed: 12,
    dropped: 3,
    waiting: 9108,
    waiting_bytes: 2.1e6,
    oldest_ms: 912_000,
  },
  last_error_at_ms: Date.now() - 4000,
  last_error: 'db.example.org:5432: connection refused; is the server up?',
};
const sql = 'SELECT payload.temp AS temp, topic\nFROM "sensors/#"\nWHERE payload.temp > 30';
const flows = new Map();
const add = (name, definition, status) => flows.set(name, { name, revision: 1, definition, status });
if (mode !== 'empty') {
  add('hot', { sql, to: 'topic:alerts' }, busy);
  const to = 'postgres://app:${secret.pg}@db.example.org/plant?sslmode=require';
  add('plant', { sql, to, with: { table: 'readings', 'type.at': 'timestamptz' } }, stuck);
  add(
    'paused',
    { sql, to: 'https://hooks.example.org/x', paused: true },
    { ...busy, waiting: 40, oldest_ms: 90 },
  );
  add(`a-name-as-long-as-a-name-can-be.${'x'.repeat(31)}`, { sql, to: 'file:alerts.jsonl' }, fine);
  add('refused', { sql, to }, { ...fine, waiting: 1, oldest_ms: 200, last_error_at_ms: Date.now() });
  add('unused', { sql, to: 'kafka://one,two/orders', from: 'redis://cache' }, null);
}
const named = (name) => flows.get(name) ?? fail(404, 'not_found', `there is no flow ${JSON.stringify(name)}`);
const details = (flow) => ({
  ...flow,
  nodes: flow.status ? ['n1', 'n2'].map((node) => ({ node, status: flow.status })) : [],
  unanswered: [],
  warnings: [],
});
const pause = (name, paused) => {
  const flow = named(name);
  Object.assign(flow, { revision: flow.revision + 1, definition: { ...flow.definition, paused } });
  return details(flow);
};

export const routes = {
  'GET /api/v1/flows': () => ({
    flows: [...flows.values()].map(({ name, definition, status }) => ({
      ...{ name, paused: definition.paused ?? false },
      status: status && { ...status, last_error: undefined },
    })),
    next: null,
    unanswered: [],
  }),
  'GET /api/v1/flows/:name/history': () => ({ samples: [], unanswered: [] }),
  'GET /api/v1/flows/:name': ({ parts }) => details(named(parts.name)),
  'PUT /api/v1/flows/:name': ({ parts, body }) => {
    add(parts.name, body, fine);
    return details(named(parts.name));
  },
  'DELETE /api/v1/flows/:name': ({ parts }) => void flows.delete(parts.name),
  'POST /api/v1/flows/:name/pause': ({ parts }) => pause(parts.name, true),
  'POST /api/v1/flows/:name/resume': ({ parts }) => pause(parts.name, false),
  'POST /api/v1/flows/test': ({ body }) => ({
    results: body.samples.map(({ topic }) => {
      const row = JSON.stringify({ temp: 31.5, topic });
      return { rows: [row], sent: [`topic alerts, QoS 1: ${row}`], why: null };
    }),
    warnings: [],
  }),
};
