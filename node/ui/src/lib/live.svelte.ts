import { ApiError, connection, home, request } from './api';
import { LIVE_S, RATE_WINDOW_S } from './chart/points';
import { session, type Me } from './session.svelte';

export interface LiveNode {
  name: string;
  up: boolean;
  leader: boolean;
  voter: boolean;
  version: string;
  draining: boolean;
  /** URL of its HTTP API; empty: it does not listen. */
  api: string;
  clients: number | null;
  sessions: number | null;
  received_per_s: number | null;
  sent_per_s: number | null;
  dropped_per_s: number | null;
  connects_per_s: number | null;
  /** Deliveries that its clients have not acknowledged. */
  waiting: number | null;
  publish_p50_us: number | null;
  publish_p99_us: number | null;
  cpu_percent: number | null;
  memory_bytes: number | null;
  memory: {
    accounted_bytes: Record<string, number>;
    unaccounted_bytes: number;
    limit_bytes: number | null;
  } | null;
  disk_free_bytes: number | null;
  backlog_bytes?: number | null;
  backlog_budget_bytes?: number | null;
  log_lag: number | null;
}

export interface Alarm {
  severity: 'critical' | 'warning';
  code: string;
  node: string | null;
  /** What else it is about: a flow, a listener, another node. */
  subject: string | null;
  value: number | null;
  /** In English. */
  text: string;
  help: string;
  /** All affected nodes. */
  nodes: string[];
  /** The page of the manual that has the fix, as a path in the repository. */
  docs: string;
  /** The code of the active alarm that this one follows from. */
  caused_by: string | null;
}

export interface ArchiveStatus {
  state: string;
  periods: { from_ms: number; until_ms: number }[];
  lag_ms: number | null;
  bytes: number;
  verified_at_ms: number | null;
}

export interface Expiry {
  expires_at_s: number;
  alarm_at_s: number;
  kind: string;
  /** The configuration key of its file; empty for an API key. */
  source: string;
  name: string;
  nodes: string[];
}

export interface Snapshot {
  at_ms: number;
  cluster: { sessions: number; retained_messages: number; queued_messages: number };
  nodes: LiveNode[];
  alarms: Alarm[];
  next_expiry?: Expiry;
  last_backup_ms?: number;
  archive?: ArchiveStatus;
}

/** One snapshot per second: those that the charts show, and those that their first average needs. */
const KEPT = LIVE_S + RATE_WINDOW_S;
/** For so long a node that misses a question keeps its last values; else sums would have notches. */
const REMEMBERED_MS = 5000;
/** A node that sends nothing for so long is dead. */
const SILENCE_MS = 4000;
/** How long another node may take to say that it is there. */
const ANSWER_MS = 2000;

/** The values of all nodes, once a second, and which node the page asks. */
class Live {
  now = $state.raw<Snapshot | null>(null);
  /** Oldest first. */
  past = $state.raw<Snapshot[]>([]);
  /** No node answers. */
  lost = $state(false);
  /** The node that the page came from. */
  home = $state<string | null>(null);
  /** The node that is asked instead of `home`. */
  elsewhere = $state<{ name: string; address: string } | null>(null);
  #addresses: string[] = [];
  /** The last values of each node that it reported itself. */
  #reported = new Map<string, { node: LiveNode; at_ms: number }>();
  #search: Promise<boolean> | null = null;

  constructor() {
    connection.members = () => this.#addresses;
    connection.recover = () => this.#recover();
  }

  /** Follows the cluster until it is stopped. */
  start(): () => void {
    const stop = new AbortController();
    this.home ??= session.me?.name ?? null;
    void this.#run(stop.signal);
    return () => {
      stop.abort();
      // The next caller in this tab may be limited to a tenant.
      [this.now, this.past, this.lost] = [null, [], false];
    };
  }

  async #run(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      let lost = false;
      try {
        await this.#follow(stop);
      } catch (error) {
        // Other reasons do not matter: it goes on, here or at another node.
        lost = error instanceof ApiError && error.code === 'unreachable';
      }
      if (stop.aborted) return;
      this.lost = lost || !(await this.#recover());
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }

  /** Reads the event stream until it ends. */
  async #follow(stop: AbortSignal): Promise<void> {
    const silence = new AbortController();
    const giveUp = () => silence.abort();
    let timer = setTimeout(giveUp, SILENCE_MS);
    try {
      const response = await request('GET', 'live', { signal: AbortSignal.any([stop, silence.signal]) });
      const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
      let rest = '';
      for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
        const events = (rest + part.value).split('\n\n');
        rest = events.pop() ?? '';
        for (const event of events) {
          if (!event.startsWith('data:')) continue;
          this.#take(JSON.parse(event.slice(5)));
          clearTimeout(timer);
          timer = setTimeout(giveUp, SILENCE_MS);
        }
      }
    } finally {
      clearTimeout(timer);
      silence.abort();
    }
  }

  #take(received: Snapshot): void {
    const { at_ms } = received;
    const nodes = received.nodes.map((node) => {
      if (node.clients !== null) this.#reported.set(node.name, { node, at_ms });
      const last = this.#reported.get(node.name);
      const isRecent = last && at_ms - last.at_ms < REMEMBERED_MS;
      if (!node.up || !isRecent) return node;
      return { ...last.node, leader: node.leader, voter: node.voter, draining: node.draining };
    });
    const snapshot = { ...received, nodes };
    this.lost = false;
    this.now = snapshot;
    this.past = [...this.past.slice(1 - KEPT), snapshot];
    this.#addresses = snapshot.nodes.filter((node) => node.up).flatMap(({ api }) => (api ? `${api}/` : []));
  }

  /** Asks the present node, then the others, who is there. All callers wait for one search. */
  #recover(): Promise<boolean> {
    this.#search ??= this.#find().finally(() => (this.#search = null));
    return this.#search;
  }

  async #find(): Promise<boolean> {
    await connection.refresh();
    for (const base of new Set([connection.base, home, ...this.#addresses])) {
      try {
        const { key } = connection;
        const headers: HeadersInit = key ? { Authorization: `Bearer ${key}` } : {};
        const signal = AbortSignal.timeout(ANSWER_MS);
        const response = await fetch(new URL('api/v1/me', base), { headers, signal, credentials: 'omit' });
        const me: Me | null = response.ok ? await response.json() : null;
        if ([401, 403].includes(response.status) || me?.role === null) {
          // It is there, and the key is not valid any more.
          connection.refused(key);
          return true;
        }
        if (!me?.name) continue;
        connection.base = base;
        this.elsewhere = base === home ? null : { name: me.name, address: base };
        return true;
      } catch {
        // The next one may answer.
      }
    }
    return false;
  }
}

export const live = new Live();
