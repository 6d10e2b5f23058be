import sentences from '../../../../../api/src/documents/events/sentences.json';

export default {
  title: 'Events',
  lead: 'What the nodes refused, denied, dropped or changed. Repetitions count as one event.',
  all: 'All events',
  searchFor: 'Client, user, address, topic or reason',
  search: 'Search',
  kind: 'Type',
  any: 'All',
  kinds: { refusal: 'Refusal', denial: 'ACL denial', drop: 'Drop', alarm: 'Alarm', admin: 'Admin' },
  /** Names of actions and alarm codes. Without an entry, the identifier is shown. */
  actions: {} as Record<string, string | undefined>,
  /** Templates for administrative actions, shared with `rookery events`. */
  sentences,
  userBatch: 'Saved/save {count#user}, {first} to {last}[, replacing {replaced}{?replaced}]',
  done: (template: string) => template.replace(/\/\w+/, ''),
  failed: (template: string) => template.replace(/^\w+\//, 'Failed to '),
  arguments: 'Arguments',
  range: 'Time range',
  ranges: { 300: '5 minutes', 3600: '1 hour', 86400: '24 hours', 604800: '7 days' },
  user: 'User',
  caller: 'By',
  since: (time: string) => `First at ${time}`,
  none: 'No matching events',
  truncated:
    'More events match. Those of the busiest sources were omitted first: narrow the search to see them.',

  alarms: 'Alarms',
  alarmsLead: 'Active alarms, and each period in which an alarm was raised.',
  searchAlarms: 'Alarm, node, queue or flow',
  noAlarms: 'No active alarms',
  allAlarms: (count: number) => `View all ${count} alarms`,
  history: 'History',
  active: (time: string) => `active for ${time}`,
  cleared: (time: string) => `cleared after ${time}`,
};
