export default {
  title: 'Queues',
  lead: 'A work queue keeps each matching message as a job until one worker acknowledges it.',
  add: 'New queue',
  none: 'No work queues yet',
  noneHelp: 'With the admin role, create one here or on the command line:',

  jobs: 'Jobs',
  waiting: 'Waiting',
  inFlight: 'In flight',
  retrying: 'Retrying',
  totals: (enqueued: string, acknowledged: string, failed: string, dead: string) =>
    `Since creation: ${enqueued} enqueued, ${acknowledged} acknowledged, ${dead} dead-lettered. Failed attempts: ${failed}.`,

  filtersHint: 'One per line, such as jobs/#',
  maxAttempts: 'Max attempts',
  prefetch: 'Prefetch',
  prefetchHint: 'Jobs in flight per worker',
  ackTimeout: 'Ack timeout',
  backoff: 'Backoff',
  backoffHint: 'The delay before the first retry. It doubles with each further one, up to 5 minutes.',
  maxJobs: 'Max jobs',
  maxBytesHint: 'Includes dead letters. A full queue refuses publishes.',

  purge: 'Purge jobs',
  purgeText: (jobs: string) =>
    `This permanently deletes all unfinished jobs (currently ${jobs}). Dead letters are kept.`,
  removeText: (jobs: string, dead: string) =>
    `This permanently deletes the queue with its jobs (${jobs}) and dead letters (${dead}), and disconnects its workers.`,

  workers: 'Workers',
  overdue: 'Overdue',
  noWorkers: 'No workers',
  noWorkersHelp: 'To receive jobs, subscribe to this filter at QoS 1:',

  deadLetters: 'Dead letters',
  deadCount: (count: string) => `Dead letters: ${count}`,
  noDead: 'No dead letters',
  noDeadHelp: 'A job ends up here when its last attempt fails, or when it expires.',
  reason: 'Reason',
  reasons: {
    rejected: 'Rejected',
    ack_timeout: 'Ack timeout',
    disconnected: 'Worker disconnected',
    too_large: 'Too large for the worker',
    expired: 'Expired',
  },
  attempts: 'Attempts',
  jobId: 'Job ID',
  enqueuedAt: 'Enqueued',
  failedAt: 'Failed',
  redrive: 'Redrive',
  redriveAll: 'Redrive all',
  redriveAllTitle: 'Redrive all dead letters',
  redriveText: (count: string) =>
    `Every dead letter (currently ${count}) becomes a new job, with its attempts reset and no expiry.`,
  redriven: (count: string) => `Dead letters redriven: ${count}.`,
  purgeAll: 'Purge all',
  purgeAllTitle: 'Purge all dead letters',
  purgeDeadText: (count: string) => `This permanently deletes all dead letters (currently ${count}).`,
  purgeOneTitle: (id: number) => `Purge dead letter ${id}`,
  purgeOneText: (topic: string) => `This permanently deletes the message that was published to ${topic}.`,
  purgedDead: (count: string) => `Dead letters purged: ${count}.`,
};
