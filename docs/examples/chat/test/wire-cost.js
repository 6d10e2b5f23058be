// See scripts/test chat wire-cost. Three pages talk to a node each, so that the port tells whose packet it is.
//
// Counts the packets and bytes between MQTT.js in Chromium and a node, idle and while sending: over WebSocket, in both
// directions, including IP headers and excluding connection setup. It sends at QoS 0; the chat's QoS 1 adds a PUBACK per
// message. Outside a browser, MQTT.js splits each message into several frames and needs more packets.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { encodeMessage, TEXT } from '../client/src/formats.js'
import { startBrowser, startChat } from './chat.js'

const MINUTE_MS = 60_000
const HELLOS = 12
/** A connection is counted when it has been quiet for so long. */
const SETTLED_MS = 3_000

const idleMinutes = Number(process.argv[2] ?? 10)
const hello = encodeMessage({ at: Math.floor(Date.now() / 1000), from: '1', items: [{ kind: TEXT, co: 'hello' }] })

// A ping takes four packets and 224 bytes. At one every 22 s, ten minutes have up to 28, and one minute up to 3.
const measured = [
  { what: `${idleMinutes} idle minutes`, name: 'ann', minutes: idleMinutes, packets: 112, bytes: 6_272 },
  {
    what: '12 × "hello" in a minute',
    name: 'bob',
    minutes: 1,
    payload: Buffer.from('hello'),
    packets: 36,
    bytes: 2_272
  },
  { what: "the same in this chat's layout", name: 'cleo', minutes: 1, payload: Buffer.from(hello) }
]

const folder = await mkdtemp(join(tmpdir(), 'wire-cost-'))
const chat = await startChat()
const browser = await startBrowser()
const ports = chat.nodes.map(({ ws }) => Number(ws.split(':')[1]))
const file = join(folder, 'packets')
const filter = ports.map((port) => `tcp port ${port}`).join(' or ')
const capture = spawn('tcpdump', ['-i', 'lo', '-n', '-s', '64', '-U', '-w', file, filter], {
  stdio: ['ignore', 'ignore', 'pipe']
})
try {
  for await (const line of createInterface({ input: capture.stderr })) if (line.includes('listening on')) break
  const spans = await Promise.all(
    measured.map(({ name, minutes, payload }, of) => run(ports[of], name, minutes, payload))
  )
  capture.kill('SIGINT')
  await once(capture, 'exit')
  const packets = readPackets(await readFile(file))
  let isOver = false
  for (const [of, { what, packets: packetsMax, bytes: bytesMax }] of measured.entries()) {
    const [begin, end] = spans[of]
    const own = packets.filter(({ at, sides }) => sides.includes(ports[of]) && at >= begin && at < end)
    const bytes = own.reduce((sum, packet) => sum + packet.bytes, 0)
    const limit = packetsMax && bytesMax ? `at most ${packetsMax} and ${bytesMax}` : ''
    console.log(
      `${what.padEnd(32)} ${String(own.length).padStart(4)} packets ${String(bytes).padStart(6)} bytes  ${limit}`
    )
    isOver ||= own.length > (packetsMax ?? Infinity) || bytes > (bytesMax ?? Infinity)
  }
  process.exitCode = isOver ? 1 : 0
} finally {
  capture.kill()
  await browser.close()
  await chat.stop()
  await rm(folder, { recursive: true })
}

/**
 * Connects from a page with MQTT.js, as the chat does, and publishes in equal steps.
 * @param {number} port
 * @param {string} name
 * @param {number} minutes
 * @param {Buffer} [payload]
 * @returns {Promise<[number, number]>} from when to when it counts
 */
async function run(port, name, minutes, payload) {
  const request = { method: 'POST', body: JSON.stringify({ login: name, password: 'bread', device: 'web' }) }
  const login = await (await fetch(`${chat.url}/api/login`, request)).json()
  const page = await browser.newPage()
  await page.goto(chat.url)
  await page.evaluate(
    async ({ port, login }) => {
      const { connectAsync } = await import('mqtt')
      const client = await connectAsync(`ws://127.0.0.1:${port}/mqtt`, {
        protocolVersion: 5,
        clientId: login.clientid,
        username: login.uid,
        password: login.token,
        // The chat client's idle ping interval.
        keepalive: 22
      })
      Object.assign(window, { client })
    },
    { port, login }
  )
  await pause(SETTLED_MS)
  const begin = Date.now()
  for (let sent = 0; payload && sent < HELLOS; sent++) {
    await pause(begin + (sent * minutes * MINUTE_MS) / HELLOS - Date.now())
    await page.evaluate(
      (bytes) => {
        const { client } = /** @type {{ client: import('mqtt').MqttClient }} */ (/** @type {unknown} */ (window))
        client.publish('/e/acme/im/u/4', /** @type {Buffer} */ (new Uint8Array(bytes)), { qos: 0 })
      },
      [...payload]
    )
  }
  await pause(begin + minutes * MINUTE_MS - Date.now())
  return [begin, begin + minutes * MINUTE_MS]
}

/**
 * Reads what tcpdump wrote.
 * @param {Buffer} file
 */
function readPackets(file) {
  const [FILE_HEADER, RECORD_HEADER, ETHERNET_HEADER] = [24, 16, 14]
  const packets = []
  for (let offset = FILE_HEADER; offset + RECORD_HEADER <= file.length;) {
    const at = file.readUInt32LE(offset) * 1000 + file.readUInt32LE(offset + 4) / 1000
    const ip = offset + RECORD_HEADER + ETHERNET_HEADER
    const tcp = ip + (file[ip] & 0x0f) * 4
    packets.push({ at, bytes: file.readUInt16BE(ip + 2), sides: [file.readUInt16BE(tcp), file.readUInt16BE(tcp + 2)] })
    offset += RECORD_HEADER + file.readUInt32LE(offset + 8)
  }
  return packets
}
