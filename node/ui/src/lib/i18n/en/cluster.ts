export default {
  title: 'Cluster',
  lead: (nodes: number, voters: number, spare: number) =>
    `${nodes === 1 ? '1 node' : `${nodes} nodes`}, ${voters === 1 ? '1 voter' : `${voters} voters`}. ` +
    (spare < 0
      ? 'The cluster has lost quorum.'
      : spare === 0
        ? 'The cluster cannot tolerate a voter failure.'
        : `The cluster can tolerate ${spare === 1 ? '1 voter failure' : `${spare} voter failures`}.`),
  members: 'Nodes',
  up: 'up',
  down: 'down',
  leader: 'leader',
  learner: 'learner',
  draining: 'draining',
  address: 'MQTT',
  version: 'Version',
  clients: 'Clients',
  disk: 'Free disk',
  budget: 'Disk budget',
  lag: 'Replication lag',
  entries: (count: string) => `${count} entries`,
  upToDate: 'up to date',
  heard: (ago: string) => `last seen ${ago} ago`,

  drain: 'Drain',
  drainTitle: (node: string) => `Drain ${node}`,
  drainText: (clients: string) =>
    `The node disconnects its clients (currently ${clients}) and refuses new ones, so that it can be stopped. ` +
    'Clients resume their sessions on other nodes. The node remains a member.',
  rate: 'Maximum disconnects per second',
  rateHint: 'Leave empty to use the configured rate.',
  drained: (node: string) => `Draining ${node}.`,

  undrain: 'Undrain',
  undrained: (node: string) => `${node} is accepting clients again.`,

  makeLeader: 'Make leader',
  leadTitle: (node: string) => `Transfer leadership to ${node}`,
  leadText: 'Clients stay connected. Their requests are briefly delayed during the transfer.',
  leads: (node: string) => `${node} is now the leader.`,

  remove: 'Decommission',
  removeTitle: (node: string) => `Decommission ${node}`,
  removeUp:
    'The node drains, leaves the cluster permanently and exits. It can rejoin only with an empty data directory.',
  removeDown:
    'This node is down, and will be removed from the cluster permanently. It can rejoin only with an empty data directory.',
  removed: (node: string) => `${node} is no longer a member.`,

  add: 'Add node',
  addTitle: 'Add node',
  addText: 'Install and start Rookery on the new machine, then create a join token.',
  valid: 'Token lifetime',
  hours: { 3600: '1 hour', 86400: '1 day', 604800: '1 week' },
  makeToken: 'Create token',
  typeThere: 'Run this on the new machine. Anyone with the token can join, so keep it secret.',
  joins: 'The node appears here once it has joined.',

  alone: 'This is a standalone node. It can join another cluster as long as it stores no data.',
  noLeader: 'No leader',
  noLeaderText:
    'A majority of voters is unavailable. Clients cannot connect, subscribe, or publish at QoS 1 or 2.',

  memoryByCategory: 'Memory by category',
  category: 'Category',
  memoryCategories: {
    sessions: 'Sessions and subscriptions',
    retained: 'Retained and delayed messages',
    connections: 'Connections',
    queues: 'Session queues',
    outbound: 'Outbound buffers',
    inbound: 'Inbound buffers',
    replays: 'Replays',
    flows: 'Flow buffers',
    unwritten: 'Unwritten records',
    log: 'Raft log and peer queues',
    store: 'Message store',
    logins: 'Login caches',
    api: 'API responses',
  },
  unaccounted: 'Unaccounted',
  memoryLimit: 'Limit',
};
