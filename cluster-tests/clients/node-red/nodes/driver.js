// Driver for Node-RED, as a node in the flow. Its output goes to an `mqtt in` or `mqtt out` node. Its input is a
// received message, or the result of something that it sent.

const { createInterface } = require('node:readline')

const ANSWER_MS = 20000
const SESSION_EXPIRY_S = 3600
const ALIAS = 1
// The driver's outputs for one client: two `mqtt in` nodes and an `mqtt out` node that share a connection.
const [IN, OUT, SECOND_IN] = [0, 1, 2]
const PORTS = 3

module.exports = function (RED) {
  // The flow has broker nodes for several clients. Each client name gets the next one.
  const slots = new Map()
  // Operations in progress, by number. Node-RED copies messages, so they can carry the number but not the callbacks.
  const pending = new Map()
  let sent = 0

  class Client {
    constructor (node, slot) {
      Object.assign(this, { node, slot, messages: [], waiting: [] })
    }

    // Resolves when the receiving node reports completion.
    send (port, message) {
      const outputs = []
      outputs[PORTS * (this.slot - 1) + port] = { ...message, number: ++sent }
      return new Promise((resolve, reject) => {
        pending.set(sent, { resolve, reject })
        this.node.send(outputs)
      })
    }

    async connect ({ url, version, id, clean, will }) {
      // The node remembers its subscriptions and would subscribe again.
      for (const port of clean ? [IN, SECOND_IN] : []) await this.send(port, { action: 'unsubscribe', topic: true })
      this.messages = []
      const v5 = version === '5.0'
      await this.send(OUT, {
        action: 'connect',
        broker: {
          broker: url,
          usetls: /^(mqtts|wss):/.test(url),
          clientid: id,
          protocolVersion: v5 ? 5 : 4,
          cleansession: clean,
          sessionExpiry: v5 && !clean ? SESSION_EXPIRY_S : 0,
          will: will ? { ...will, payload: Buffer.from(will.payload, 'hex'), retain: false } : {}
        }
      })
      return { session_present: null }
    }

    async subscribe ({ topic, qos, identifier }) {
      // The node does not report the SUBACK, so read it from the client below.
      const suback = new Promise((resolve) => {
        const { client } = RED.nodes.getNode(`broker-${this.slot}`)
        client.on('packetreceive', function look (packet) {
          if (packet.cmd !== 'suback') return
          client.removeListener('packetreceive', look)
          resolve({ granted: packet.granted[0] })
        })
      })
      const port = identifier === 2 ? SECOND_IN : IN
      await this.send(port, { action: 'subscribe', topic: { topic, qos, rap: false, datatype: 'buffer' } })
      return suback
    }

    async publish ({ topic, payload, qos, retain, properties: p }) {
      await this.send(OUT, {
        topic,
        payload: Buffer.from(payload, 'hex'),
        qos,
        retain,
        ...(p && {
          userProperties: p.user,
          contentType: p.content_type,
          responseTopic: p.response_topic,
          correlationData: Buffer.from(p.correlation_data, 'hex'),
          messageExpiryInterval: p.message_expiry_s
        })
      })
    }

    // The node omits the topic once the alias is known.
    async publish_alias ({ topic, payload, qos, retain }) {
      for (let i = 0; i < 2; i++) {
        await this.send(OUT, { topic, payload: Buffer.from(payload, 'hex'), qos, retain, topicAlias: ALIAS })
      }
    }

    next () {
      if (this.messages.length > 0) return this.messages.shift()
      return new Promise((resolve) => this.waiting.push(resolve))
    }

    got (message) {
      if (this.waiting.length > 0) this.waiting.shift()(message)
      else this.messages.push(message)
    }

    disconnect () {
      return this.send(OUT, { action: 'disconnect' })
    }
  }

  function told (msg) {
    return {
      node: msg.node ?? 1,
      topic: msg.topic,
      payload: msg.payload.toString('hex'),
      qos: msg.qos,
      retain: msg.retain,
      properties: {
        user: { ...msg.userProperties },
        content_type: msg.contentType ?? null,
        response_topic: msg.responseTopic ?? null,
        correlation_data: msg.correlationData?.toString('hex') ?? null,
        message_expiry_s: msg.messageExpiryInterval ?? null,
        identifiers: null
      }
    }
  }

  function inTime (promise) {
    let late
    const timeout = new Promise((resolve, reject) => {
      late = setTimeout(() => reject(new Error('no answer')), ANSWER_MS)
    })
    return Promise.race([promise, timeout]).finally(() => clearTimeout(late))
  }

  function DriverNode (config) {
    RED.nodes.createNode(this, config)
    this.on('input', (msg, send, done) => {
      if (msg.error) pending.get(msg.number)?.reject(new Error(msg.error.message))
      else if (msg.number) pending.get(msg.number)?.resolve({})
      else slots.get(Number(msg.slot)).got(told(msg))
      done()
    })
    const commands = createInterface({ input: process.stdin })
    RED.events.once('flows:started', async () => {
      const clients = new Map()
      for await (const line of commands) {
        let answer
        try {
          const { do: what, client: name, ...command } = JSON.parse(line)
          if (!clients.has(name)) {
            const client = new Client(this, slots.size + 1)
            slots.set(client.slot, client)
            clients.set(name, client)
          }
          answer = { ok: await inTime(clients.get(name)[what](command)) ?? {} }
        } catch (error) {
          answer = { error: String(error?.stack ?? error) }
        }
        process.stdout.write(JSON.stringify(answer) + '\n')
      }
      process.exit(0)
    })
  }

  RED.nodes.registerType('driver', DriverNode)
}
