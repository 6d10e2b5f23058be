import type { Alarm } from '../../live.svelte';

/** What is wrong, and what to do. */
type Words = (alarm: Alarm) => [text: string, help: string];

export default {
  title: 'Overview',
  status: (up: number, all: number, leader: string | null) =>
    (up === all
      ? all === 1
        ? 'One node, which is up.'
        : `All ${all} nodes are up.`
      : `${up} of ${all} nodes are up.`) + (leader ? ` ${leader} leads.` : ' There is no leader.'),
  alarms: 'Alarms',
  /** By the code of the alarm. Without an entry, the node's own words are shown, which are English. */
  alarmWords: {} as Record<string, Words | undefined>,
  severity: { critical: 'critical', warning: 'warning' },

  connect: 'Connect a client',
  connectFirst: 'Nobody is connected yet. Give your client one of these addresses:',
  connectText: 'Give your client one of these addresses. Each node serves all topics.',
  overTcp: 'MQTT',
  overWebSocket: 'MQTT over WebSocket',
  local:
    'These addresses work on this machine only. For other machines, add users, then set listeners.tcp.bind on each node.',
  tryIt: 'Or try it in two terminals. The first one waits for messages:',
  thenPublish: 'The second one publishes:',

  scope: 'Charts of',
  all: 'All nodes',
  messages: 'Messages per second',
  received: 'Received',
  sent: 'Sent',
  clients: 'Clients',
  connected: 'Connected',
  latency: 'Time until a publish is acknowledged',
  half: 'Half of them',
  most: '99 of 100',
  slow: 'Unacknowledged and dropped messages',
  waiting: 'Unacknowledged',
  dropped: 'Dropped per second',
  which: 'Which clients?',

  kept: 'In the cluster',
  sessions: 'Sessions',
  retained: 'Retained messages',
  queued: 'Messages for offline clients',

  nodes: 'Nodes',
  node: 'Node',
  down: 'down',
  leader: 'leader',
  draining: 'draining',
  receivedShort: 'Received/s',
  sentShort: 'Sent/s',
  waitingShort: 'Unacknowledged',
  droppedShort: 'Dropped/s',
  latencyShort: 'Latency (99%)',
  cpu: 'CPU',
  memory: 'Memory',
  disk: 'Free disk',
};
