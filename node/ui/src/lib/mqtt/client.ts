/** A client of MQTT 5.0 over WebSocket, for one connection. */

import { Malformed, Packets } from './bytes';
import { handshakeFailure } from './handshake';
import * as packets from './packets';
import {
  Type,
  type Ack,
  type ConnAck,
  type Login,
  type Message,
  type Received,
  type Subscription,
} from './packets';

/** How long the server may take for an answer. */
const ANSWER_MS = 20_000;

export type ErrorCode =
  /** No connection, or it was lost without a word. */
  | 'unreachable'
  /** The node is reachable, but the WebSocket did not open: `code` is the HTTP status, `detail` the node's reason. */
  | 'handshake'
  /** No answer in time. */
  | 'timeout'
  /** The server said no: see `code`. */
  | 'refused'
  /** The other side does not speak MQTT 5.0. */
  | 'protocol'
  /** A limit that the server gave. */
  | 'too_large'
  | 'too_many'
  /** This side closed. */
  | 'closed';

export class MqttError extends Error {
  constructor(
    readonly kind: ErrorCode,
    readonly code = 0,
    readonly detail?: string,
  ) {
    super(kind);
  }
}

export interface Handlers {
  message(message: Received): void;
  /** Called once, also after `close`. */
  closed(why: MqttError): void;
}

interface Waiting {
  resolve(ack: Ack): void;
  reject(error: MqttError): void;
  timer: number;
  publish: boolean;
  /** At QoS 2 the first answer says whether somebody subscribes. */
  first?: number;
}

/** Where a node takes MQTT over WebSocket, beside its page. */
export function addressBelow(base: string): string {
  // ws: for http:, wss: for https:.
  return new URL('mqtt', base).href.replace(/^http/, 'ws');
}

export class Client {
  private readonly parser = new Packets();
  private readonly waiting = new Map<number, Waiting>();
  /** Packet ids of messages at QoS 2 that came, and are not released. */
  private readonly unreleased = new Set<number>();
  private publishing = 0;
  private lastId = 0;
  private limits: ConnAck | null = null;
  private ended = false;
  private pings = 0;
  private pingUnanswered = false;
  private answered: (ack: ConnAck) => void = () => {};
  private failed: (error: MqttError) => void = () => {};

  private constructor(
    private readonly socket: WebSocket,
    private readonly handlers: Handlers,
  ) {}

  /** Resolves when the client is logged in. */
  static open(
    url: string,
    login: Login,
    handlers: Handlers,
    subprotocols: string[] = [],
  ): { client: Client; ready: Promise<ConnAck> } {
    const socket = new WebSocket(url, ['mqtt', ...subprotocols]);
    socket.binaryType = 'arraybuffer';
    const client = new Client(socket, handlers);
    const ready = new Promise<ConnAck>((resolve, reject) => {
      client.answered = resolve;
      client.failed = reject;
    });
    const timer = setTimeout(() => client.end(new MqttError('timeout')), ANSWER_MS);
    let opened = false;
    socket.onopen = () => {
      opened = true;
      socket.send(packets.connect(login));
    };
    socket.onmessage = ({ data }) => client.receive(data, login.keepAliveS);
    socket.onclose = async () => {
      const failure = opened || client.ended ? null : await handshakeFailure(url);
      client.end(
        failure ? new MqttError('handshake', failure.status, failure.reason) : new MqttError('unreachable'),
      );
    };
    void ready.catch(() => {}).finally(() => clearTimeout(timer));
    return { client, ready };
  }

  /** Resolves when the server has taken the message over; at QoS 0 when it is sent. */
  async publish(message: Message): Promise<Ack> {
    if (message.qos === 0) {
      this.send(packets.publish(message, 0));
      return { packetId: 0, code: 0 };
    }
    if (this.publishing >= (this.limits?.receiveMaximum ?? 1)) throw new MqttError('too_many');
    return this.ask((id) => packets.publish(message, id), true);
  }

  /** Resolves with the reason code of the SUBACK, if it is no error. */
  subscribe(subscription: Subscription): Promise<Ack> {
    return this.ask((id) => packets.subscribe(subscription, id), false);
  }

  unsubscribe(filter: string): Promise<Ack> {
    return this.ask((id) => packets.unsubscribe(filter, id), false);
  }

  close(): void {
    if (!this.ended && this.socket.readyState === WebSocket.OPEN) this.socket.send(packets.disconnect(0));
    this.end(new MqttError('closed'));
  }

  private send(bytes: Uint8Array<ArrayBuffer>): void {
    if (this.ended || !this.limits) throw new MqttError('closed');
    if (bytes.length > this.limits.maximumPacketSize) throw new MqttError('too_large');
    this.socket.send(bytes);
  }

  private async ask(make: (id: number) => Uint8Array<ArrayBuffer>, publish: boolean): Promise<Ack> {
    do this.lastId = (this.lastId % 0xffff) + 1;
    while (this.waiting.has(this.lastId));
    const id = this.lastId;
    this.send(make(id));
    const ack = await new Promise<Ack>((resolve, reject) => {
      const timer = setTimeout(() => this.end(new MqttError('timeout')), ANSWER_MS);
      this.waiting.set(id, { resolve, reject, timer, publish });
      if (publish) this.publishing += 1;
    });
    if (ack.code >= 0x80) throw new MqttError('refused', ack.code, ack.reason);
    return ack;
  }

  private settle(ack: Ack): void {
    const waiting = this.waiting.get(ack.packetId);
    if (!waiting) return;
    this.waiting.delete(ack.packetId);
    if (waiting.publish) this.publishing -= 1;
    clearTimeout(waiting.timer);
    waiting.resolve({ ...ack, code: ack.code || (waiting.first ?? 0) });
  }

  private receive(data: unknown, keepAliveS: number): void {
    if (this.ended) return;
    try {
      if (!(data instanceof ArrayBuffer)) throw new Malformed('a text frame');
      for (const { first, body } of this.parser.push(new Uint8Array(data))) {
        if (this.limits) this.handle(first >> 4, first & 15, body);
        else if (first >> 4 === Type.connAck) this.loggedIn(packets.readConnAck(body), keepAliveS);
        else throw new Malformed('no CONNACK');
        if (this.ended) return;
      }
    } catch (error) {
      if (!(error instanceof Malformed)) throw error;
      if (this.limits) this.socket.send(packets.disconnect(0x81));
      this.end(new MqttError('protocol', 0x81, error.message));
    }
  }

  private loggedIn(ack: ConnAck, keepAliveS: number): void {
    if (ack.code !== 0) return this.end(new MqttError('refused', ack.code, ack.reason));
    this.limits = ack;
    const seconds = ack.serverKeepAliveS ?? keepAliveS;
    if (seconds > 0) this.pings = setInterval(() => this.ping(), seconds * 500);
    this.answered(ack);
  }

  private ping(): void {
    if (this.pingUnanswered) return this.end(new MqttError('timeout'));
    this.pingUnanswered = true;
    this.socket.send(packets.pingReq());
  }

  private handle(type: number, flags: number, body: Uint8Array): void {
    switch (type) {
      case Type.publish:
        return this.take(packets.readPublish(flags, body));
      case Type.pubRel: {
        const { packetId } = packets.readAck(body);
        this.unreleased.delete(packetId);
        this.socket.send(packets.ack(Type.pubComp, packetId));
        return;
      }
      case Type.pubRec: {
        const ack = packets.readAck(body);
        if (ack.code >= 0x80) return this.settle(ack);
        const waiting = this.waiting.get(ack.packetId);
        if (waiting) waiting.first = ack.code;
        this.socket.send(packets.ack(Type.pubRel, ack.packetId));
        return;
      }
      case Type.pubAck:
      case Type.pubComp:
        return this.settle(packets.readAck(body));
      case Type.subAck:
      case Type.unsubAck:
        return this.settle(packets.readSubAck(body));
      case Type.pingResp:
        this.pingUnanswered = false;
        return;
      case Type.disconnect: {
        const { code, reason } = packets.readDisconnect(body);
        return this.end(new MqttError('refused', code, reason));
      }
      default:
        throw new Malformed(`a server does not send packets of type ${type}`);
    }
  }

  private take(message: Received): void {
    if (message.qos === 2) {
      const known = this.unreleased.has(message.packetId);
      this.unreleased.add(message.packetId);
      if (!known) this.handlers.message(message);
      this.socket.send(packets.ack(Type.pubRec, message.packetId));
      return;
    }
    this.handlers.message(message);
    if (message.qos === 1) this.socket.send(packets.ack(Type.pubAck, message.packetId));
  }

  private end(why: MqttError): void {
    if (this.ended) return;
    this.ended = true;
    clearInterval(this.pings);
    this.socket.close();
    for (const waiting of this.waiting.values()) {
      clearTimeout(waiting.timer);
      waiting.reject(why);
    }
    this.waiting.clear();
    this.failed(why);
    this.handlers.closed(why);
  }
}
