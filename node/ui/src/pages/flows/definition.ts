/** What the HTTP API says about flows. */

export interface Definition {
  sql: string;
  to: string;
  with?: Record<string, string>;
  from?: string;
  from_with?: Record<string, string>;
  guarantee?: 'node' | 'cluster';
  order_by?: string;
  dead_letters?: string;
  rebirth?: boolean;
  when_full?: 'refuse' | 'drop-oldest';
  dedup_window_ms?: number;
  expiry?: boolean;
  status_topic?: string;
  allow_literal_secrets?: boolean;
  paused?: boolean;
}

export interface Status {
  received: number;
  matched: number;
  sent: number;
  failed: number;
  dropped: number;
  waiting: number;
  waiting_bytes: number;
  oldest_ms: number;
  dead_letters?: number;
  last_error?: string;
  /** 0: nothing went wrong. */
  last_error_at_ms: number;
}

export interface Info {
  name: string;
  paused: boolean;
  /** `null`: it runs nowhere. */
  status: Status | null;
}

export interface Details {
  warnings?: string[];
  name: string;
  revision: number;
  definition: Definition;
  status: Status | null;
  nodes: { node: string; status: Status }[];
  unanswered: string[];
}

/** What a new flow begins with. */
export const first: Definition = {
  sql: 'SELECT payload.temp AS temp, topic\nFROM "sensors/#"\nWHERE payload.temp > 30',
  to: 'topic:alerts',
};

function texts(options: Record<string, string> = {}): Record<string, string> {
  const given = Object.entries(options).filter(([, value]) => value !== '');
  return Object.fromEntries(given.sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** Without what is empty, and in one order, so that two can be compared. Whether it is paused is no part of it. */
export function tidy(definition: Definition): Definition {
  const { sql, to, from, guarantee } = definition;
  return {
    sql,
    to,
    with: texts(definition.with),
    from: from || undefined,
    from_with: from ? texts(definition.from_with) : undefined,
    guarantee: from ? undefined : (guarantee ?? 'node'),
    order_by: definition.order_by || undefined,
    dead_letters: definition.dead_letters || undefined,
    rebirth: definition.rebirth,
    when_full: definition.when_full,
    dedup_window_ms: definition.dedup_window_ms,
    expiry: definition.expiry,
    status_topic: definition.status_topic,
    allow_literal_secrets: definition.allow_literal_secrets,
  };
}

export function isSame(one: Definition, other: Definition): boolean {
  return JSON.stringify(tidy(one)) === JSON.stringify(tidy(other));
}

/**
 * The first name after FROM, for a sample to begin with. It is a guess that people can correct: only the server reads
 * statements.
 */
export function sourceOf(sql: string): string {
  return /\bFROM\s+["`]([^"`]+)/i.exec(sql)?.[1] ?? '';
}

/** The place of a mistake in a statement, from its offset in bytes. */
export function place(
  sql: string,
  at: number,
): { line: number; column: number; before: string; rest: string } {
  const start = new TextDecoder().decode(new TextEncoder().encode(sql).subarray(0, at));
  const lines = start.split('\n');
  const before = lines.at(-1) ?? '';
  const rest = sql.slice(start.length).split('\n')[0] ?? '';
  return { line: lines.length, column: [...before].length + 1, before, rest };
}
