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
}

export interface DeadLetter {
  id: number;
  job_id: number;
  topic: string;
  bytes: number;
  attempts: number;
  reason: 'rejected' | 'ack_timeout' | 'disconnected' | 'too_large' | 'expired' | 'flow_failed';
  detail?: string;
  reason_code: number | null;
  enqueued_ms: number;
  failed_ms: number;
}
