// One event of each kind, and names that try to break the page.
const event = (kind, action, subject, text, rest) => ({
  ...{ kind, action, subject, text, user: '', address: '', topics: [], error: '', count: 1, active: false },
  ...{ first_ms: Date.now() - 600_000, last_ms: Date.now(), nodes: ['n1', 'n2'], ...rest },
});
const events = [
  event('alarm', 'node_down', 'n3', 'n3 is down', { active: true }),
  event('denial', 'subscribe', 'billing-consumer', 'no rule allows it', {
    user: '<b>ann</b>',
    address: '10.0.0.9:50122',
    topics: ['fleet/#', 'a'.repeat(256)],
    count: 1204,
  }),
  event('refusal', 'tls', `${'meter'.repeat(40)}\u202e<img src=x>`, 'the client certificate is revoked'),
  event('drop', 'message_expired', '$share/workers/jobs/#', 'the message expired', { count: 31 }),
  event('admin', 'user_set', '', '{"name":"ann"}', { user: 'key deploy', error: 'there is no leader' }),
  event('admin', 'ban_set', '', '{"client":"pump\\u202e7","for_ms":3600000,"reason":"floods"}', {
    user: 'api',
  }),
  event('admin', 'users_set', '', '"3 users from a to c, replacing 1"', { user: 'api' }),
  event('admin', 'user_renamed', '', '{"name":"ann"}', { user: 'api' }),
  event('alarm', 'queue_dead_letters', 'thumbnails', 'work queue thumbnails has 2 dead letters'),
];

export const routes = {
  'GET /api/v1/events': ({ query }) => ({
    events: events.filter(({ kind }) => kind === (query.kind ?? kind)),
    truncated: !query.kind,
    unanswered: process.env.MOCK === 'trouble' ? ['n3'] : [],
  }),
};
