// A stream and a work queue with consumers, messages and dead letters. Changes are tested on real nodes.
const empty = process.env.MOCK === 'empty';
const long = `site/${'building-seven-'.repeat(12)}`;
const stream = {
  ...{ name: 'chat', filters: ['chat/#', long], max_age_ms: 604_800_000, max_bytes: null },
  ...{ messages: 5_204_311, bytes: 1.3e9, first_offset: 1200, next_offset: 5_205_511, oldest_age_ms: 5.9e8 },
  ...{ max_per_topic: 1000, dedup_window_ms: null },
};
const queue = {
  ...{ name: 'thumbnails', filters: ['jobs/#'], max_attempts: 5, ack_timeout_ms: 90_000, backoff_ms: 1000 },
  ...{ prefetch: 4, max_messages: null, max_bytes: 2 ** 30, bytes: 2.1e6, oldest_age_ms: 912_000 },
  ...{ jobs: 9108, waiting: 9100, in_flight: 5, retrying: 3, dead_letters: 2 },
  ...{ enqueued: 80_112, acknowledged: 71_002, failed_attempts: 31, dead_lettered: 2 },
  ...{ order_by: 'level:2', explicit_ack: true, dedup_window_ms: 120_000 },
};
const readers = [
  { client_id: long, node: null, connected: false, offset: 1200, lag: 5_204_311 },
  { client_id: 'indexer', node: 'n2', connected: true, offset: 5_205_511, lag: 0 },
].map((reader) => ({ ...reader, filter: '$stream/chat@earliest', persistent: true }));
const workers = [
  { client_id: 'resize-1', node: 'n1', in_flight: 4, overdue: 1, suspect: true },
  { client_id: 'resize-2', node: 'n2', in_flight: 1, overdue: 0, suspect: false },
];
const message = (topic) => ({ topic, qos: 1, publisher: 'ann', payload_base64: btoa('{"text":"Hello"}') });
const messages = ['chat/room/7', long].map((topic, at) => ({
  ...message(topic),
  ...{ offset: 5_205_509 + at, timestamp_ms: Date.now() },
}));
const letters = [
  { id: 0, topic: 'jobs/resize', reason: 'rejected', reason_code: 0x99 },
  { id: 1, topic: long, reason: 'disconnected', reason_code: null },
].map((letter) => ({
  ...letter,
  job_id: 7,
  bytes: 16,
  attempts: 5,
  enqueued_ms: 1.79e12,
  failed_ms: Date.now(),
}));
const jobs = [
  { topic: 'jobs/resize', state: 'retrying', attempts: 2, last_failure: { reason: 'failed', detail: long } },
  { topic: long, state: 'blocked', attempts: 0, last_failure: null },
  {
    topic: 'jobs/crop',
    state: 'in_flight',
    attempts: 1,
    last_failure: null,
    worker: { client_id: 'resize-2', node: 'n2', deadline_in_ms: 42_000 },
  },
].map((job, job_id) => ({
  ...job,
  ...{ job_id, key: 'resize', bytes: 16, enqueued_ms: 1.79e12, age_ms: 912_000, expires_in_ms: null },
}));

const history = (values) => ({
  samples: [30, 20, 10].map((ago) => ({ at_ms: Date.now() - ago * 1000, values, nodes: [] })),
  unanswered: [],
});

export const routes = {
  'GET /api/v1/streams/:name/history': () => history(stream),
  'GET /api/v1/queues/:name/history': () => history(queue),
  'GET /api/v1/streams': () => ({ streams: empty ? [] : [stream] }),
  'GET /api/v1/streams/:name': () => stream,
  'GET /api/v1/streams/:name/readers': () => ({ readers, total: 1200, unanswered: ['n3'] }),
  'GET /api/v1/streams/:name/messages': () => ({ messages, next_offset: stream.next_offset, end: true }),
  'GET /api/v1/queues': () => ({ queues: empty ? [] : [queue] }),
  'GET /api/v1/queues/:name': () => queue,
  'GET /api/v1/queues/:name/workers': () => ({ workers, total: 2, unanswered: [] }),
  'GET /api/v1/queues/:name/jobs': () => ({ jobs, next: null }),
  'GET /api/v1/queues/:name/jobs/:id': ({ parts }) => ({ ...message(''), ...jobs[parts.id] }),
  'GET /api/v1/queues/:name/dead-letters': () => ({ dead_letters: letters, next: null }),
  'GET /api/v1/queues/:name/dead-letters/:id': ({ parts }) => ({ ...message(''), ...letters[parts.id] }),
};
