/** What the HTTP API says about clients. */

/** What the worst clients can be sorted by. */
export const sorts = ['waiting', 'dropped', 'slow'] as const;
export type Sort = (typeof sorts)[number];

export interface Client {
  id: string;
  node: string | null;
  connected: boolean;
  persistent: boolean;
  expiry_s: number;
  expires_in_s: number | null;
  subscriptions: number;
  queued: number;
  queued_bytes: number;
  dropped: number;
  address: string | null;
  username: string | null;
  protocol: string | null;
  listener: string | null;
  connected_for_s: number | null;
  keep_alive_s: number | null;
  clean_start: boolean | null;
  in_flight: number | null;
  window: number | null;
  unsent_bytes: number | null;
  /** For how long something has waited because the client does not keep up. */
  slow_ms: number | null;
  /** Since it connected, from the broker's side. */
  messages_received?: number | null;
  bytes_received?: number | null;
  messages_sent?: number | null;
  bytes_sent?: number | null;
  /** Present while its work is waiting in a fair queue. */
  throttled?: { resource: string; for_ms: number };
}

/** Why somebody is banned, and for how long; `null`: until the ban is lifted. */
export interface Terms {
  reason: string;
  for_s: number | null;
}

export interface Subscription {
  client: string;
  filter: string;
  group: string | null;
  qos: number;
  no_local: boolean;
  retain_as_published: boolean;
  retain_handling: number;
  made_by?: 'client' | 'connect' | 'group' | 'api';
  id: number | null;
  persistent: boolean;
  node: string | null;
}

export interface Queued {
  position: number;
  packet_id: number | null;
  topic: string | null;
  qos: number;
  bytes: number | null;
  age_s: number | null;
  sent: boolean | null;
}

export interface ClientEvent {
  at_ms: number;
  node: string;
  event: string;
  text: string;
  /** Repetitions of a refusal. */
  count?: number;
}

export interface Trace {
  name: string;
  kind: string;
  value: string;
  running: boolean;
  left_s: number;
  payload_bytes: number;
}

export interface TraceLine {
  time: string;
  node: string;
  client: string;
  way: 'in' | 'out' | 'here';
  what: string;
  topic?: string;
  qos?: number;
  packet_id?: number;
  bytes?: number;
  payload?: string;
  reason?: string;
  detail?: string;
}

export interface TracePage {
  lines: TraceLine[];
  next: string;
  more: boolean;
  running: boolean;
  unreached?: string[];
}
