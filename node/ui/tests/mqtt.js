import { connect } from 'node:net';

/** A client of MQTT 3.1.1 that subscribes at QoS 1, and acknowledges nothing. */
export async function silent({ mqtt }, id, filter) {
  const [host, port] = mqtt.split(':');
  const socket = connect(Number(port), host);
  const text = (value) => [0, value.length, ...Buffer.from(value)];
  const packet = (type, body) => Buffer.from([type, body.length, ...body]);
  const answer = () => new Promise((resolve) => socket.once('data', resolve));
  socket.write(packet(0x10, [...text('MQTT'), 4, 2, 0, 0, ...text(id)]));
  await answer();
  socket.write(packet(0x82, [0, 1, ...text(filter), 1]));
  await answer();
  socket.resume();
  return socket;
}
