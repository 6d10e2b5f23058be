/** Numbers and sizes of a client, as texts. */
export interface ClientValues {
  waiting: string;
  size: string;
  unsent: string;
  window: string;
  lost: string;
  /** How long the session still lasts; `null`: it does not end. */
  left: string | null;
}

export default {
  title: 'Clients',
  client: 'Client',
  node: 'Node',
  user: 'User',
  address: 'Address',
  state: 'State',
  any: 'All',
  connected: 'connected',
  away: 'offline',
  waiting: 'Queued',
  lost: 'Dropped',
  behind: 'Lag',
  why: 'Cause',

  all: 'All clients',
  sorts: { waiting: 'Backlog', dropped: 'Dropped messages', slow: 'Slow consumers' },
  sortLeads: {
    waiting: 'Clients with the most queued messages, across all nodes.',
    dropped: 'Clients with the most dropped messages, across all nodes.',
    slow: 'Clients that have been lagging the longest, across all nodes.',
  },
  noneBad: {
    waiting: 'No queued messages',
    dropped: 'No dropped messages',
    slow: 'No slow consumers',
  },
  seeAll: 'All clients',

  searchFor: 'Client ID, username or address',
  search: 'Search',
  order: 'Sort by',
  orders: { id: 'Client ID', newest: 'Newest connection', oldest: 'Oldest connection' },
  total: (count: string, exact: boolean) =>
    `${exact ? '' : 'At least '}${count} ${count === '1' ? 'client' : 'clients'}`,
  incomplete: 'The search timed out or a node did not respond, so clients may be missing.',
  nobodyFound: 'No matching clients',
  notThere: 'View recent events for the client ID',
  nobody: 'No clients',
  nobodyHelp: 'Connect one with any MQTT library, or',
  tryIt: 'use the test client',

  /** `short` is for tables. */
  causes: {
    away: {
      short: 'Offline',
      title: 'Messages are queued until the client reconnects',
      text: ({ waiting, size, left }: ClientValues) =>
        `Queued messages: ${waiting} (${size}). ` +
        (left ? `They will be dropped when the session expires in ${left}.` : 'The session never expires.'),
      help: 'If it should be online, check the recent events for why it disconnected.',
    },
    reads_slowly: {
      short: 'Slow reads',
      title: 'The client is reading slowly',
      text: ({ unsent, waiting }: ClientValues) =>
        `The send buffer holds ${unsent}.` + (waiting === '0' ? '' : ` Unacknowledged messages: ${waiting}.`),
      help: 'The network is slow, or the application is too busy to read. Narrow its subscriptions, or spread the load with a shared subscription ($share/…).',
    },
    acknowledges_slowly: {
      short: 'Slow acknowledgements',
      title: 'The client is acknowledging slowly',
      text: ({ window, waiting }: ClientValues) =>
        `Its in-flight window of ${window} is full. Queued messages: ${waiting}.`,
      help: 'The application processes messages slowly or does not acknowledge them. If it is just slow, raise its Receive Maximum, or spread the load with a shared subscription ($share/…).',
    },
    dropped: {
      short: 'Dropped messages',
      title: 'Messages for this client were dropped',
      text: ({ lost }: ClientValues) => `Dropped messages: ${lost}. See the recent events for the cause.`,
      help: 'It was probably offline or slow long enough to hit a limit: limits.max_outbox_bytes for QoS 0, otherwise limits.max_session_queued_messages or max_session_queued_bytes.',
    },
    catches_up: {
      short: 'Catching up',
      title: 'The client is catching up',
      text: ({ waiting }: ClientValues) => `Queued messages: ${waiting}.`,
      help: 'The backlog should shrink shortly.',
    },
  },
  fine: 'Healthy',
  seeQueue: 'View queued messages',
  seeTrace: 'Trace this client',

  parts: { now: 'Status', queue: 'Queue', subscriptions: 'Subscriptions', trace: 'Trace' },
  gone: 'No connection or session',
  goneHelp: 'If the client is trying to connect, the recent events show why it is refused.',
  connection: 'Connection',
  messages: 'Messages',
  session: 'Session',
  subscriptions: 'Subscriptions',
  since: 'Connected for',
  noUser: 'anonymous',
  protocol: 'Protocol',
  listener: 'Listener',
  keepAlive: 'Keep-alive',
  noKeepAlive: 'off',
  fromClient: 'From client',
  toClient: 'To client',
  traffic: (messages: string, size: string) =>
    `${messages} ${messages === '1' ? 'message' : 'messages'}, ${size} of traffic`,
  messagesIn: 'Messages in',
  messagesOut: 'Messages out',
  inFlight: 'In flight',
  of: (count: string, most: string) => `${count} of ${most}`,
  unsent: 'Send buffer',
  keepsUp: 'none',
  awayText: 'The client is offline. Its session and queued messages are preserved.',
  endsWithConnection: 'ends with the connection',
  keptForever: 'never expires',
  keptFor: (time: string) => `expires ${time} after disconnect`,
  endsIn: (time: string) => `expires in ${time}`,

  lately: 'Recent events',
  noEvents: 'No recent events',
  events: {
    connected: 'connected',
    disconnected: 'disconnected',
    taken_over: 'taken over',
    denied: 'denied',
    rejected: 'rejected',
    refused: 'refused',
    dropped: 'dropped',
  },

  queueOf: (count: string) => `Queued messages: ${count}`,
  reload: 'Refresh',
  topic: 'Topic',
  size: 'Size',
  age: 'Age',
  notKept: 'not stored for clean sessions',
  unacknowledged: 'in flight',
  waits: 'queued',
  nothingWaits: 'No queued messages',

  filter: 'Topic filter',
  madeBy: 'Created by',
  makers: { client: 'client', connect: 'auto-subscribe', group: 'user group', api: 'operator' },
  tooManySubscriptions: 'The client has too many subscriptions.',
  options: 'Options',
  action: 'Action',
  subscribeIt: 'Add subscription',
  subscribeHint: 'Takes effect immediately, with no action from the client.',
  subscribe: 'Subscribe',
  subscribed: (filter: string) => `Subscribed to ${filter}.`,
  unsubscribed: (filter: string) => `Unsubscribed from ${filter}.`,
  remove: 'Remove',
  removeFilter: (filter: string) => `Remove ${filter}`,
  removeSharedText: 'Messages queued for this shared subscription are discarded if no other member remains.',
  noSubscriptions: 'No subscriptions',
  noLocal: 'No Local',
  retainAsPublished: 'Retain As Published',
  noRetained: 'no retained messages',

  kick: 'Disconnect',
  whom: 'Apply to',
  kinds: { client: 'This client:', user: 'All clients of the user', address: 'All clients from the address' },
  kickTitle: 'Disconnect',
  kickCount: (clients: string, more: boolean) => `Connected now: ${clients}${more ? ' or more' : ''}.`,
  kickedAll: (clients: string) => `Disconnected clients: ${clients}.`,
  kickText: 'Most clients reconnect immediately. Use a ban to prevent that.',
  kicked: (id: string) => `Disconnected ${id}.`,
  endToo: 'Also end the session',
  endSession: 'End session',
  endTitle: (id: string) => `End the session of ${id}`,
  endText: (subscriptions: string, waiting: string) =>
    `Its subscriptions (${subscriptions}) and queued messages (${waiting}) will be deleted.`,
  endAllText: 'Their subscriptions and queued messages will be deleted.',
  ended: (id: string) => `The session of ${id} has ended.`,

  ban: 'Ban',
  banTitle: 'Add ban',
  banText: 'Banned clients are disconnected and cannot reconnect. You can lift the ban on the Access page.',
  banFor: 'Duration',
  banHours: { 1: '1 hour', 24: '1 day', 168: '1 week', 0: 'Permanent' },
  reason: 'Reason',
  reasonHint: 'Visible to administrators, but not sent to the client.',
  banned: (whom: string) => `${whom} is banned.`,

  traceStart: 'Trace this client',
  traceText:
    'All nodes record its packets, logins, and why messages are denied or dropped. This also works for a client that cannot connect.',
  traceFor: 'Duration',
  tracePayloads: 'Include the start of each payload',
  traceBegin: 'Start',
  traceOf: 'Trace',
  traceLeft: (time: string) => `${time} remaining`,
  traceEnded: 'ended',
  traceStop: 'Stop',
  traceDelete: 'Delete',
  download: 'Download',
  noLines: 'No activity yet',
  noLinesHelp: 'Packets and events appear here as they occur.',
  lastLines: (count: number) => `Showing the last ${count} lines. Download the trace for the rest.`,
  ways: { in: 'from the client', out: 'to the client', here: 'broker event' },
};
