import { api, connection, path } from '../../lib/api';
import { MqttConnection } from '../../lib/mqtt/connection.svelte';
import type { Received } from '../../lib/mqtt/packets';
import { session } from '../../lib/session.svelte';
import type { Value } from './recent';
import { newId, tester } from './tester.svelte';
import { Traffic, type TopicTraffic } from './traffic';
import type { Level } from './types';

const REFRESH_INTERVAL_MS = 1000;
/** Beyond these, a watch is a real load on the node and the browser. */
export const MESSAGES_PER_S_MAX = 10_000;
export const BYTES_PER_S_MAX = 8 * 1024 * 1024;
const HIDDEN_TIMEOUT_MS = 5 * 60_000;

function asLevel({ topic, children }: TopicTraffic): Level {
  const level = topic.slice(topic.lastIndexOf('/') + 1);
  return { level, topic, retained: false, subscribed: false, more: children.size > 0 };
}

/** Feeds the topic tree from a QoS 0 subscription, so no publisher waits for the browser. */
class Watcher extends MqttConnection {
  /** Why the watch stopped by itself. */
  halted = $state<'overload' | 'hidden' | null>(null);
  /** The connection was lost at some point, so counts are too low. */
  interrupted = $state(false);
  /** Messages that the node dropped because the browser fell behind. */
  dropped = $state(0);
  /** Counts finished watches. Listings read during one include its subscription, and must be reloaded. */
  finished = $state(0);
  #traffic = new Traffic(0);
  /** Replaced on each refresh: the tree redraws once per interval, not once per message. */
  view = $state.raw({ traffic: this.#traffic });
  #timer: ReturnType<typeof setInterval> | undefined;
  #visibleAtMs = 0;
  #polling = false;

  start(filter: string): void {
    this.reset();
    this.clientId = newId();
    this.username = tester.username;
    this.password = tester.password;
    // Retained messages are not traffic, and the tree lists them already.
    this.subscriptions = [{ filter, qos: 0, retainHandling: 2 }];
    this.#visibleAtMs = performance.now();
    this.#timer = setInterval(() => this.#refresh(), REFRESH_INTERVAL_MS);
    void this.connect();
  }

  override async connect(): Promise<void> {
    const id = this.clientId;
    this.state = 'connecting';
    // The node ends an administrator's watch when its token expires.
    await connection.refresh();
    if (id === this.clientId && this.state === 'connecting') await super.connect();
  }

  /** Keeps the last values. */
  stop(): void {
    clearInterval(this.#timer);
    if (this.state === 'on') this.finished += 1;
    this.disconnect();
    this.view = { traffic: this.#traffic };
  }

  reset(): void {
    this.#traffic = new Traffic(performance.now());
    this.stop();
    this.trouble = this.halted = null;
    this.interrupted = false;
    this.dropped = 0;
  }

  /** A copy, so that `$derived` sees each change. */
  topic(topic: string) {
    const found = this.view.traffic.levels.get(topic);
    return found && { last: found.last, own: { ...found.own }, total: { ...found.total } };
  }

  /** Oldest first. */
  recent(topic: string): Value[] {
    return [...(this.view.traffic.levels.get(topic)?.recent.values ?? [])];
  }

  children(under: string | undefined): Level[] {
    const { roots, levels } = this.view.traffic;
    const children = under === undefined ? roots : levels.get(under)?.children;
    return Array.from(children?.values() ?? [], asLevel);
  }

  search(word: string): Level[] {
    const levels = [...this.view.traffic.levels.values()];
    return levels.filter(({ topic, last }) => last && topic.includes(word)).map(asLevel);
  }

  /** Browsers cannot set headers on a WebSocket, so an administrator's token travels as a subprotocol. */
  protected override subprotocols(): string[] {
    if (this.username || this.password || !session.mayInCluster('admin')) return ['rookery.passive'];
    if (!connection.key) return ['rookery.watch'];
    const token = btoa(connection.key).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
    return [`rookery.watch.${token}`];
  }

  protected override receive({ topic, payload }: Received): void {
    this.#traffic.record(topic, payload, Date.now());
  }

  protected override reconnecting(): void {
    this.interrupted = true;
    this.#traffic.births.invalidate();
  }

  #refresh(): void {
    const now = performance.now();
    const traffic = this.#traffic;
    traffic.sample(now);
    this.view = { traffic };
    if (!document.hidden) this.#visibleAtMs = now;
    if (now - this.#visibleAtMs > HIDDEN_TIMEOUT_MS) this.halted = 'hidden';
    if (traffic.messages.perSecond > MESSAGES_PER_S_MAX || traffic.bytes.perSecond > BYTES_PER_S_MAX) {
      this.halted = 'overload';
    }
    const refused = this.state === 'off' || this.subscriptions.length === 0;
    if (this.halted || refused) this.stop();
    else if (this.state === 'on' && !this.#polling) void this.#pollDropped();
  }

  async #pollDropped(): Promise<void> {
    const id = this.clientId;
    this.#polling = true;
    // On failure, the next refresh retries.
    const client = await api.get<{ dropped: number }>(path`clients/${id}`).catch(() => null);
    this.#polling = false;
    if (!client || id !== this.clientId || client.dropped <= this.dropped) return;
    this.dropped = client.dropped;
    this.#traffic.births.invalidate();
  }
}

export const watcher = new Watcher();
