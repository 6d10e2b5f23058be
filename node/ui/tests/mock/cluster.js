// A cluster of three nodes with some traffic. MOCK=empty: without clients; MOCK=trouble: n3 is down; MOCK=key: wants the
// API key "secret".
import { fail } from './fail.js';

const mode = process.env.MOCK ?? '';
const member = (name, port, leader = false) => ({
  id: `00000000000000${port}`,
  name,
  role: 'voter',
  state: 'up',
  draining: false,
  peer_addr: `127.0.0.1:178${port}`,
  api_addr: `127.0.0.1:180${port}`,
  mqtt_addr: `127.0.0.1:18${port}`,
  ws_addr: `127.0.0.1:80${port}`,
  applied: 84,
  lag: 0,
  version: '0.2.0',
  commit: '1a2b3c4d',
  leader,
});
const members = [member('n1', 83, true), member('n2', 84), member('n3', 85)];
if (mode === 'trouble') {
  Object.assign(members[2], {
    state: 'down',
    applied: 0,
    lag: 1200,
    heard_s_ago: 95,
    trouble: 'does not answer',
  });
}
const named = (name) =>
  members.find((member) => member.name === name) ?? fail(404, 'not_found', `no node ${name}`);

const clientCertificates = {
  total: 612,
  expired: 1,
  due: 1,
  expiring: [1, 7, 30, 90, 365].map((within_days, at) => ({ within_days, count: [0, 1, 1, 40, 611][at] })),
  truncated_from_s: null,
  matching: 612,
  earliest: [-2, 5, 70].map((days, at) => {
    const now = Math.floor(Date.now() / 1000);
    return {
      expires_at_s: now + days * 86_400,
      alarm_at_s: now + (days - 30) * 86_400,
      last_seen_at_s: now - 3 * 86_400,
      name: `CN=meter-${at + 7}, O=acme`,
      issuer: 'CN=Device issuing CA',
      serial: `4f1${at}`,
      tenant: at === 1 ? 'acme' : null,
    };
  }),
};

const expiries = [
  [-1, 'crl', 'listeners.tls.crl_file', 'CN=Device issuing CA'],
  [9, 'certificate', 'listeners.tls.cert_file', 'CN=mqtt.example.com'],
  [80, 'api_key', '', 'deploy'],
].map(([days, kind, source, name]) => {
  const expires_at_s = Math.floor(Date.now() / 1000) + days * 86_400;
  return {
    kind,
    source,
    name,
    expires_at_s,
    alarm_at_s: expires_at_s - 14 * 86_400,
    nodes: source ? ['n1', 'n2'] : [],
  };
});

function live() {
  const wave = (size) =>
    Math.max(0, Math.round(size * (1 + Math.sin(Date.now() / 9000) / 4 + Math.random() / 8)));
  const nodes = members.map(({ name, state, leader, role, version, draining, lag }, at) => {
    const up = state === 'up';
    const busy = mode === 'empty' ? 0 : draining ? 0 : 1 / (at + 1);
    const value = (size) => (up ? wave(size * busy) : null);
    return {
      ...{ name, up, leader, voter: role === 'voter', version, draining, api: '', log_lag: lag },
      clients: up ? Math.round(8200 * busy) : null,
      sessions: up ? Math.round(9100 * busy) : null,
      received_per_s: value(2400),
      sent_per_s: value(15800),
      dropped_per_s: at === 1 ? value(12) : value(0),
      connects_per_s: value(30),
      waiting: value(420),
      publish_p50_us: value(900),
      publish_p99_us: value(5200),
      cpu_percent: value(38),
      memory_bytes: up ? 3.1e8 : null,
      memory: up
        ? { accounted_bytes: { sessions: 1.9e8, outbound: 4e7 }, unaccounted_bytes: 3e7, limit_bytes: 8.6e8 }
        : null,
      disk_free_bytes: up ? 4.4e10 : null,
      backlog_bytes: up ? 2e9 : null,
      backlog_budget_bytes: up ? 2e10 : null,
    };
  });
  const alarms = members
    .filter(({ state }) => state === 'down')
    .map(({ name }) => ({
      severity: 'critical',
      code: 'node_down',
      node: name,
      nodes: [name],
      docs: 'docs/how-to/troubleshooting.md#a-node-is-down',
      subject: null,
      value: null,
      text: `${name} is down`,
      help: `check its logs and restart it, or remove it with \`rookery cluster forget ${name}\``,
    }));
  if (alarms.length > 0) {
    const text = '2 of 3 voters are up: one more failure will lose quorum';
    alarms.unshift({
      ...alarms[0],
      code: 'quorum_at_risk',
      node: null,
      value: 2,
      text,
      caused_by: 'node_down',
    });
  }
  for (let at = 0; mode === 'alarms' && at < 30; at++) {
    const subject = `thumbnails-${'x'.repeat(at === 0 ? 200 : 0)}${at}`;
    alarms.push({
      ...{ severity: at === 29 ? 'critical' : 'warning', code: 'queue_dead_letters', node: null, subject },
      ...{ value: 2, text: `work queue ${subject} has 2 dead letters`, help: 'redrive or purge them' },
    });
  }
  const cluster = { sessions: mode === 'empty' ? 0 : 20_114, retained_messages: 3210, queued_messages: 40 };
  const upkeep = mode === 'empty' ? {} : { next_expiry: expiries[0], last_backup_ms: Date.now() - 2e7 };
  return { at_ms: Date.now(), cluster, nodes, alarms, ...upkeep };
}

export const routes = {
  'GET /api/v1/me': ({ request }) => {
    const given = request.headers.authorization;
    if (given && given !== 'Bearer secret')
      fail(401, 'unauthenticated', 'the API key is wrong, expired or revoked');
    if (mode === 'key' && !given) return { name: null, version: null, role: null, key: null, open: false };
    return { name: 'n1', version: '0.2.0', role: 'admin', key: given ? 'me' : null, open: !given };
  },
  'GET /api/v1/live': ({ response }) => {
    response.writeHead(200, { 'content-type': 'text/event-stream' });
    const send = () => response.write(`data: ${JSON.stringify(live())}\n\n`);
    send();
    const timer = setInterval(send, 1000);
    response.on('close', () => clearInterval(timer));
  },
  'GET /api/v1/history': () => ({ step_s: 10, points: [], unanswered: mode === 'trouble' ? ['n3'] : [] }),
  'GET /api/v1/expiries': () => ({ expiries, unanswered: [], client_certificates: clientCertificates }),
  'GET /api/v1/listeners': () => ({
    listeners: members.map(({ name, mqtt_addr }) => ({
      node: name,
      name: 'tcp',
      address: mqtt_addr,
      url: `mqtt://${mqtt_addr}`,
      require_client_cert: false,
      connections: mode === 'empty' ? 0 : 4000,
      connections_max: null,
      accept_rate_per_s: null,
      durability: 'quorum',
      proxy_protocol: false,
    })),
    unanswered: [],
  }),
  'GET /api/v1/cluster': () => ({
    cluster_id: 'd256b70aa0ef2c7d',
    node: 'n1',
    leader: members.find((member) => member.leader)?.name ?? null,
    term: 1,
    feature_level: 8,
    members,
  }),
  'GET /api/v1/nodes': () => ({
    nodes: members.map((member) => ({ ...member, clients: mode === 'empty' ? 0 : 4000, draining: null })),
  }),
  'POST /api/v1/nodes/:node/drain': ({ parts }) => Object.assign(named(parts.node), { draining: true }),
  'POST /api/v1/nodes/:node/undrain': ({ parts }) => Object.assign(named(parts.node), { draining: false }),
  'POST /api/v1/nodes/:node/decommission': ({ parts }) => {
    if (members.length < 4) {
      fail(
        412,
        'unsafe',
        `without ${named(parts.node).name} the cluster would not survive the loss of a node`,
      );
    }
  },
  'POST /api/v1/cluster/forget': ({ body }) => void members.splice(members.indexOf(named(body.node)), 1),
  'POST /api/v1/cluster/transfer-leader': ({ body }) => {
    for (const member of members) member.leader = member.name === body.to;
    return { leader: body.to };
  },
  'POST /api/v1/cluster/token': ({ body }) => ({
    token: `rkj2.${'0la3CqDvLH2VYIYHdckmsAAAA'.repeat(6)}`,
    expires_in_s: body.ttl_s,
  }),
};
