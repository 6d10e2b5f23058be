/** The event log, as the HTTP API returns it. */

export const kinds = ['refusal', 'denial', 'drop', 'alarm', 'admin'] as const;

/** An event and its repetitions. Texts that do not apply are empty. */
export interface LogEvent {
  kind: (typeof kinds)[number];
  /** What was refused or done, a drop reason, or an alarm code. */
  action: string;
  /** A client ID, a certificate's Common Name, a shared consumer's filter, or what an alarm is about. */
  subject: string;
  user: string;
  address: string;
  topics: string[];
  text: string;
  error: string;
  count: number;
  first_ms: number;
  last_ms: number;
  active: boolean;
  nodes: string[];
}

export interface EventList {
  events: LogEvent[];
  truncated: boolean;
  unanswered: string[];
}
