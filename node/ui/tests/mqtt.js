import { once } from 'node:events';
import { connect } from 'node:net';

const text = (value) => [0, value.length, ...Buffer.from(value)];
const packet = (type, body) => Buffer.from([type, body.length, ...body]);

/** Connects with MQTT 3.1.1. `code` is the return code of CONNACK. */
export async function logIn({ mqtt }, id, { user, password, persistent = false } = {}) {
  const [host, port] = mqtt.split(':');
  const socket = connect(Number(port), host);
  const flags = (persistent ? 0 : 2) | (user ? 0xc0 : 0);
  const names = user ? [id, user, password] : [id];
  socket.write(packet(0x10, [...text('MQTT'), 4, flags, 0, 0, ...names.flatMap(text)]));
  const [connack] = await once(socket, 'data');
  return { socket, code: connack[3] };
}

export async function subscribe(socket, filter) {
  socket.write(packet(0x82, [0, 1, ...text(filter), 1]));
  await once(socket, 'data');
}

/** An empty PUBLISH at QoS 0. */
export const publication = (topic) => packet(0x30, text(topic));

/** A client that subscribes at QoS 1, and acknowledges nothing. */
export async function silent(node, id, filter, options) {
  const { socket } = await logIn(node, id, options);
  await subscribe(socket, filter);
  socket.resume();
  return socket;
}
