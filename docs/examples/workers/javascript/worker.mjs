// A work queue worker for MQTT.js, over MQTT 5.0.

import { setTimeout as sleep } from 'node:timers/promises'
import mqtt from 'mqtt'

const SERVERS = (process.env.MQTT_SERVERS ?? 'mqtt://localhost:1883').split(',').map((url) => new URL(url))
const FILTER = process.env.MQTT_FILTER ?? '$worker/jobs/#'
const EXTEND_INTERVAL_MS = 1000 // well below the queue's ack timeout

/** A failure that no retry can fix. */
class InvalidJob extends Error {}

/**
 * Replace this with your code. It sleeps for `payload` milliseconds; `flaky` fails once.
 * Move CPU-bound work to a worker thread: a blocked event loop sends neither keep-alives nor `extend`.
 * @param {string} payload
 * @param {string} attempt
 */
async function work(payload, attempt) {
  if (/^\d+$/.test(payload)) await sleep(Number(payload))
  else if (payload !== 'flaky') throw new InvalidJob(`not a duration: ${payload}`)
  else if (attempt === '1') throw new Error('service unavailable')
}

/**
 * @param {string} topic $worker/QUEUE/JOB-ID/ATTEMPT/TOPIC
 * @param {Buffer} payload
 */
async function run(topic, payload) {
  console.log('start', topic)
  const heartbeat = setInterval(() => client.publish(`${topic}/extend`, ''), EXTEND_INTERVAL_MS)
  const [verb, reason] = await work(payload.toString(), topic.split('/')[3]).then(
    () => ['done', ''],
    (error) => [error instanceof InvalidJob ? 'fail' : 'retry', String(error?.message ?? error)]
  )
  clearInterval(heartbeat)
  console.log(verb, topic, reason)
  // If the answer is lost, the broker redelivers the job.
  await client.publishAsync(`${topic}/${verb}`, reason, { qos: 1 }).catch(console.error)
}

const client = mqtt.connect(SERVERS[0].href, {
  servers: SERVERS.map((url) => ({ host: url.hostname, port: Number(url.port) })),
  protocolVersion: 5,
  username: process.env.MQTT_USERNAME,
  password: process.env.MQTT_PASSWORD,
  reconnectOnConnackError: true, // a node refuses connections while it starts or drains
  resubscribe: false, // the connect handler subscribes
  queueQoSZero: false
})

let jobs = Promise.resolve()
let connection = 0
let stopping = false

client.on('connect', () => client.subscribe(FILTER, { qos: 1 }, (error) => error && console.error(error)))
client.on('error', (error) => console.error(error.message))
client.on('close', () => connection++)
client.on('message', (topic, payload) => {
  const receivedOn = connection
  // One job at a time. The broker redelivers the prefetched jobs of a closed connection.
  jobs = jobs.then(() => (stopping || receivedOn !== connection ? undefined : run(topic, payload)))
})

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    stopping = true
    await jobs
    await client.endAsync() // returns the prefetched jobs without using an attempt
  })
}
