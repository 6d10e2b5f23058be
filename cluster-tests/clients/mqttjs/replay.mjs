// Prints the payloads of one subscription, with a persistent session that fails over among the given nodes.
//
//   replay.mjs CLIENT_ID FILTER HOST:PORT…

import { createRequire } from 'node:module'

// `import` ignores NODE_PATH, `require` does not.
const mqtt = createRequire(import.meta.url)('mqtt')
const [clientId, filter, ...nodes] = process.argv.slice(2)
const servers = nodes.map((node) => node.split(':')).map(([host, port]) => ({ host, port: Number(port) }))

const client = mqtt.connect({
  servers,
  clientId,
  protocolVersion: 5,
  clean: false,
  reconnectOnConnackError: true,
  properties: { sessionExpiryInterval: 3600 },
})
client.on('connect', () => client.subscribe(filter, { qos: 1 }))
// The PUBACK follows the write, so a slow reader of the pipe slows the client down.
client.handleMessage = (packet, done) => process.stdout.write(`${packet.payload}\n`, () => done())
client.on('error', (error) => console.error(error.message))
