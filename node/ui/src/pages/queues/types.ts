/** What the HTTP API says about work queues. A limit of `null` means unlimited. */

export interface QueueInfo {
  name: string;
  filters: string[];
  max_attempts: number;
  ack_timeout_ms: number;
  backoff_ms: number;
  prefetch: number;
  max_messages: number | null;
  max_bytes: number | null;
  order_by: string | null;
  explicit_ack: boolean;
  dedup_window_ms: number | null;
  jobs: number;
  bytes: number;
  waiting: number;
  in_flight: number;
  retrying: number;
  dead_letters: number;
  oldest_age_ms: number | null;
  enqueued: number;
  acknowledged: number;
  failed_attempts: number;
  dead_lettered: number;
}

export interface Worker {
  client_id: string;
  node: string;
  in_flight: number;
  overdue: number;
  suspect: boolean;
}

/** Why an attempt failed. */
export interface Failure {
  reason: 'rejected' | 'failed' | 'ack_timeout' | 'disconnected' | 'too_large' | 'expired' | 'flow_failed';
  detail?: string;
  reason_code: number | null;
}

export interface Job {
  job_id: number;
  state: 'waiting' | 'blocked' | 'in_flight' | 'retrying' | 'exhausted';
  attempts: number;
  last_failure: Failure | null;
  topic: string;
  key: string | null;
  bytes: number;
  enqueued_ms: number;
  age_ms: number;
  expires_in_ms: number | null;
  /** Present while the job is in flight, if its worker's node responds. */
  worker?: { client_id: string; node: string; deadline_in_ms: number };
}

export interface DeadLetter extends Failure {
  id: number;
  job_id: number;
  topic: string;
  bytes: number;
  attempts: number;
  enqueued_ms: number;
  failed_ms: number;
}
