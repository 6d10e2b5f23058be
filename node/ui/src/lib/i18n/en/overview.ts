import type { Alarm } from '../../live.svelte';

/** What is wrong, and what to do. */
type Words = (alarm: Alarm) => [text: string, help: string];

export default {
  title: 'Overview',
  status: (up: number, all: number, leader: string | null) =>
    (up === all
      ? all === 1
        ? '1 node is up.'
        : `All ${all} nodes are up.`
      : `${up} of ${all} nodes are up.`) + (leader ? ` ${leader} is the leader.` : ' There is no leader.'),
  alarms: 'Alarms',
  /** By the code of the alarm. Without an entry, the node's own words are shown, which are English. */
  alarmWords: {} as Record<string, Words | undefined>,
  /** By code, or code and subject. Replaces a node's advice that names a command or the logs where a page exists. */
  advice: {
    node_down: 'restart it, or decommission it if it will not return',
    config_refused: 'fix the error in its configuration: the node cannot restart until then',
    tenant_at_quota: 'check its usage, and raise the quota if the load is expected',
    site_silent: 'check each site and its uplink; remove a retired one with `rookery bridge forget`',
    archive_gap: 'the archive heals itself; the overview lists the periods that can still be restored',
    backlog_budget: 'drain or purge the largest backlogs, or raise limits.max_backlog_bytes',
    'messages_discarded/queue_full':
      'drain or purge the affected sessions, or raise limits.max_backlog_bytes or limits.max_session_queued_messages',
    'messages_discarded/denied': 'fix the clients’ topics or the ACL; MQTT 3.x publishers get no error',
    'messages_discarded/too_large': 'raise the Maximum Packet Size of the affected clients',
    'messages_discarded/no_member': 'give the members of the shared subscription persistent sessions',
    messages_dropped: 'speed them up, or use shared subscriptions',
    flow_waits: 'it may be paused, or its target slow or unreachable',
    flow_loses: 'fix their targets, or raise flows.buffer_bytes if disk space allows',
    flow_dead_letters: 'inspect them, then redrive or purge them',
    queue_dead_letters: 'inspect them, then redrive or purge them',
    queue_stalled: 'its workers may be offline, failing or too slow',
    logins_refused: 'fix the credentials of those clients, or ban them',
  } as Record<string, string | undefined>,
  links: {
    clients: 'View affected clients',
    deniedPublishes: 'View denied publishes',
    deniedDeliveries: 'View denied deliveries',
    backlogs: 'View the largest backlogs',
    logins: 'View failed logins',
    queue: 'View queue',
    deadLetters: 'View dead letters',
    flow: 'View flow',
    flows: 'View flows',
    sites: 'View sites',
    tenant: 'View tenant',
    expiries: 'View expiries',
    configuration: 'View configuration',
    nodes: 'View nodes',
  },
  causedBy: (causes: string[]) => `Caused by: ${causes.join('; ')}`,
  alarmNodes: (nodes: string[]) => `Nodes: ${nodes.join(', ')}`,
  manual: 'How to fix this',
  severity: { critical: 'critical', warning: 'warning' },

  figures: {
    title: 'Key figures',
    online: 'Clients online',
    sessions: (count: string) => `${count} ${count === '1' ? 'session' : 'sessions'}`,
    budget: 'Disk budget',
    used: (used: string, budget: string, node: string) => `${used} of ${budget} on ${node}`,
    backup: 'Last backup',
    ago: (time: string) => `${time} ago`,
    archived: 'Continuous archive',
    noBackup: 'No backup on record',
    expiry: 'Next expiry',
    noExpiry: 'No certificate or key expires',
    nothing: 'None',
  },

  archive: {
    title: 'Archive',
    state: 'State',
    states: {
      starting: 'Starting',
      archiving: 'Archiving',
      failing: 'Failing',
      retired: 'Retired',
    } as Record<string, string | undefined>,
    restorable: 'Restorable',
    lag: 'Lag',
    verified: 'Last verified',
    size: 'Size',
  },

  connect: 'Connect a client',
  connectFirst: 'No clients are connected. Connect to any of these URLs:',
  connectText: 'Connect to any of these URLs. Every node serves all topics.',
  listener: 'Listener',
  transports: { mqtts: 'MQTT over TLS', wss: 'Secure WebSocket', mqtt: 'MQTT', ws: 'WebSocket' },
  noListeners: 'No node reports a listener URL.',
  local: (listener: string) =>
    `This listener accepts local connections only. For remote clients, add users, then set \`listeners.${listener}.bind\` on each node.`,
  proxied: 'This listener requires the PROXY protocol. Connect through your load balancer.',
  tryIt: 'To test it, subscribe in one terminal:',
  thenPublish: 'Then publish in another:',
  caFile:
    '`ca.pem` is your CA certificate, or the server certificate if it is self-signed. With a public CA, omit `--ca-file`.',
  clientCert: 'This listener requires a client certificate.',
  credentials:
    'If authentication is enabled, set `ROOKERY_USERNAME` and `ROOKERY_PASSWORD`, and use a topic that the ACL allows.',

  range: 'Time range',
  ranges: { live: 'Live', '1h': '1 h', '6h': '6 h', '24h': '24 h' },
  liveStep: 'Last 5 minutes, updated every second. Rates are 10-second moving averages.',
  step: (step: string) => `Averaged over ${step}.`,
  noHistory: 'No samples in this range.',
  historyFailed: 'Could not load the history. Retrying…',
  unanswered: (nodes: string[]) => `History is unavailable for ${nodes.join(', ')}.`,
  incomplete: 'Dashed lines are lower bounds: some samples are missing.',
  scope: 'Node filter',
  all: 'All nodes',
  messages: 'Messages per second',
  received: 'Received',
  sent: 'Sent',
  clients: 'Clients',
  connected: 'Connected',
  latency: 'Publish latency (QoS 1 and 2)',
  slow: 'Unacknowledged and dropped',
  waiting: 'Unacknowledged',
  which: 'Slow consumers',

  kept: 'Cluster totals',
  sessions: 'Sessions',
  retained: 'Retained messages',
  queued: 'Queued for offline clients',

  nodes: 'Nodes',
  node: 'Node',
  down: 'down',
  leader: 'leader',
  draining: 'draining',
  receivedShort: 'Received/s',
  sentShort: 'Sent/s',
  waitingShort: 'Unacknowledged',
  droppedShort: 'Dropped/s',
  latencyShort: 'p99 latency',
  cpu: 'CPU',
  memory: 'Memory',
  disk: 'Free disk',
};
