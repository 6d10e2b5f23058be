import { connection } from '../api';
import { Client, MqttError, addressBelow, type Handlers } from './client';
import type { Ack, Message, Received, Subscription } from './packets';

const RETRY_MS = 1000;
const KEEP_ALIVE_S = 60;
/** How long a session waits that is to outlive the connection. */
const SESSION_S = 3600;

/** A connection that ended like this can be made anew: its node died or stops. */
function isTransient({ kind, code }: MqttError): boolean {
  if (kind === 'handshake') return code !== 403;
  return kind === 'unreachable' || kind === 'timeout' || (kind === 'refused' && code === 0x8b);
}

/** An MQTT client that reconnects and resubscribes when its node fails. */
export abstract class MqttConnection {
  state = $state<'off' | 'connecting' | 'on'>('off');
  trouble = $state.raw<MqttError | null>(null);
  clientId = $state('');
  username = $state('');
  password = $state('');
  keepSession = $state(false);
  subscriptions = $state.raw<Subscription[]>([]);
  #client: Client | null = null;
  /** The connection was lost, and is made anew. */
  #returns = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  async connect(): Promise<void> {
    if (this.#client) return;
    this.state = 'connecting';
    this.trouble = null;
    const login = {
      clientId: this.clientId,
      username: this.username || undefined,
      password: this.password || undefined,
      cleanStart: !this.keepSession,
      keepAliveS: KEEP_ALIVE_S,
      sessionExpiryS: this.keepSession ? SESSION_S : 0,
    };
    const handlers: Handlers = {
      message: (message) => this.receive(message),
      closed: (why) => this.#closed(client, why),
    };
    const { client, ready } = Client.open(
      addressBelow(connection.base),
      login,
      handlers,
      this.subprotocols(),
    );
    this.#client = client;
    const ack = await ready.catch(() => null);
    // `closed` has the reason.
    if (!ack) return;
    this.state = 'on';
    this.#returns = false;
    if (!ack.sessionPresent)
      for (const subscription of this.subscriptions) void this.#renew(client, subscription);
  }

  async #renew(client: Client, subscription: Subscription): Promise<void> {
    try {
      await client.subscribe(subscription);
    } catch (error) {
      if (!(error instanceof MqttError) || client !== this.#client) return;
      this.trouble = error;
      this.subscriptions = this.subscriptions.filter((other) => other !== subscription);
    }
  }

  disconnect(): void {
    clearTimeout(this.#timer);
    this.#returns = false;
    this.state = 'off';
    this.#client?.close();
  }

  async subscribe(subscription: Subscription): Promise<void> {
    await this.#connected().subscribe(subscription);
    const others = this.subscriptions.filter(({ filter }) => filter !== subscription.filter);
    this.subscriptions = [...others, subscription];
  }

  async unsubscribe(filter: string): Promise<void> {
    await this.#connected().unsubscribe(filter);
    this.subscriptions = this.subscriptions.filter((subscription) => subscription.filter !== filter);
  }

  async publish(message: Message): Promise<Ack> {
    return this.#connected().publish(message);
  }

  protected abstract receive(message: Received): void;

  /** WebSocket subprotocols to offer besides `mqtt`. */
  protected subprotocols(): string[] {
    return [];
  }

  protected reconnecting(): void {}

  #connected(): Client {
    if (this.#client && this.state === 'on') return this.#client;
    throw new MqttError('closed');
  }

  #closed(client: Client, why: MqttError): void {
    if (client !== this.#client) return;
    this.#client = null;
    if (this.state === 'off') return;
    this.trouble = why;
    this.#returns = (this.#returns || this.state === 'on') && isTransient(why);
    if (this.#returns) {
      this.reconnecting();
      this.state = 'connecting';
      this.#timer = setTimeout(() => void this.connect(), RETRY_MS);
    } else {
      this.state = 'off';
    }
  }
}
