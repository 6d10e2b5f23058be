/** What the HTTP API says about streams. A limit of `null` means unlimited. */
import type { Stored } from '../messages/types';

export interface StreamInfo {
  name: string;
  filters: string[];
  max_age_ms: number | null;
  max_bytes: number | null;
  max_per_topic: number | null;
  dedup_window_ms: number | null;
  messages: number;
  bytes: number;
  first_offset: number;
  next_offset: number;
  oldest_age_ms: number | null;
}

export interface Reader {
  client_id: string;
  filter: string;
  node: string | null;
  connected: boolean;
  persistent: boolean;
  offset: number | null;
  lag: number;
}

export interface StreamMessage extends Stored {
  offset: number;
  timestamp_ms: number;
}

export interface MessagePage {
  messages: StreamMessage[];
  next_offset: number;
  end: boolean;
}

/** What lists of readers and workers have in common. */
export interface Consumers {
  /** Includes those beyond the list's limit. */
  total: number;
  unanswered: string[];
}
