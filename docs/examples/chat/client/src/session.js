// One MQTT connection to one node. It never reconnects or retransmits: `Connection` replaces it, and the outbox retries.

import { connect } from 'mqtt'
import { ChatError, offline } from './error.js'
import { STREAM } from './formats.js'
import { READER_PREFIX, StreamReader } from './reader.js'
import { isTopic } from './topics.js'

/** @typedef {import('./reader.js').StreamRecord} StreamRecord */
/** @typedef {{ user: string, password?: string, clientId: string }} Credentials */
/**
 * @typedef {object} SessionListener
 * @property {() => void} connected
 * @property {(reasonCode?: number) => void} closed
 * @property {(record: StreamRecord) => void} received a followed topic's record has an offset
 */

/** How long the broker queues messages for an offline device, which is what triggers delivery receipts. */
const SESSION_EXPIRY_S = 7 * 24 * 3600
const CONNECT_TIMEOUT_MS = 5_000
const PING_TIMEOUT_MS = 5_000
/** The silence after which a node is pinged. With the ping timeout, these stay below 10 s and 30 s. */
const BUSY_PING_INTERVAL_MS = 1_000
const IDLE_PING_INTERVAL_MS = 22_000
/** A node that answers pings, but nothing else, is abandoned too. */
const STALL_TIMEOUT_MS = 30_000
const FIRST_ERROR_CODE = 0x80
/** An upper bound for a PUBLISH's header and user properties. */
const PUBLISH_OVERHEAD_BYTES = 256
const RECENT_PUBLISHES_MAX = 1_000

export class Session {
  #client
  #reader
  #listener
  #isClosed = false
  #heardAt = performance.now()
  #progressedAt = 0
  /** @type {number | undefined} */
  #pingedAt
  #packetSizeMax = Number.POSITIVE_INFINITY
  /** Rejects each unanswered request. @type {Set<(error: Error) => void>} */
  #requests = new Set()
  /** @type {Map<string, Promise<unknown>>} */
  #publishes = new Map()
  /** @type {Map<string, Promise<unknown>>} */
  #follows = new Map()
  /** The tabs that follow each topic. @type {Map<string, Set<string>>} */
  #followers = new Map()
  /** The topics that each tab watches. @type {Map<string, string[]>} */
  #watched = new Map()

  /**
   * @param {string} node
   * @param {Credentials} credentials
   * @param {SessionListener} listener
   */
  constructor(node, { user, password, clientId }, listener) {
    this.#listener = listener
    this.#client = connect(node, {
      protocolVersion: 5,
      clientId,
      username: user,
      password,
      clean: false,
      properties: { sessionExpiryInterval: SESSION_EXPIRY_S },
      keepalive: 60,
      reconnectPeriod: 0,
      resubscribe: false
    })
    this.#reader = new StreamReader(this.#client)
    this.#client.on('packetreceive', ({ cmd }) => {
      this.#heardAt = performance.now()
      if (cmd !== 'pingresp') this.#progressedAt = this.#heardAt
      this.#pingedAt = undefined
    })
    this.#client.on('connect', ({ properties }) => {
      this.#packetSizeMax = properties?.maximumPacketSize ?? this.#packetSizeMax
      if (!this.#isClosed) listener.connected()
    })
    this.#client.on('message', (topic, payload, { properties }) => {
      if (this.#isClosed || topic.startsWith(READER_PREFIX)) return
      listener.received({ topic, payload, properties: { ...properties?.userProperties } })
    })
    this.#client.on('close', () => this.#fail())
    this.#client.on('disconnect', ({ reasonCode }) => this.#fail(reasonCode))
    this.#client.on('error', (error) => this.#fail(Number(Object(error).code)))
  }

  /** Detects a silent node, whose socket stays open. Call it at least once a second. */
  checkLiveness() {
    const now = performance.now()
    const silence = now - this.#heardAt
    if (!this.#client.connected) {
      if (silence > CONNECT_TIMEOUT_MS) this.#fail()
    } else if (this.#pingedAt !== undefined) {
      if (now - this.#pingedAt > PING_TIMEOUT_MS) this.#fail()
    } else if (this.#requests.size && now - this.#progressedAt > STALL_TIMEOUT_MS) {
      this.#fail()
    } else if (silence > (this.#requests.size ? BUSY_PING_INTERVAL_MS : IDLE_PING_INTERVAL_MS)) {
      this.#pingedAt = now
      this.#client.sendPing()
    }
  }

  /**
   * Publishes at QoS 1, and resolves once a quorum has the message.
   * @param {string} topic
   * @param {Uint8Array} payload
   * @param {Record<string, string>} userProperties
   * @param {string} name tabs share an outbox, so a name that was just published is not published again
   */
  async publish(topic, payload, userProperties, name) {
    // Other apps' users name direct conversations too, and a username may contain wildcards.
    if (!isTopic(topic)) throw new ChatError('refused', `cannot publish to ${topic}: rename the user without + or #`)
    if (payload.length + topic.length + PUBLISH_OVERHEAD_BYTES > this.#packetSizeMax) {
      // The broker would disconnect, and every retry would block the rest of the outbox.
      throw new ChatError(
        'refused',
        `the message exceeds the broker's limit of ${this.#packetSizeMax} bytes: shorten it`
      )
    }
    // MQTT.js sends nothing if `userProperties` is empty.
    const properties = Object.keys(userProperties).length ? { userProperties } : undefined
    const publish = () => this.#client.publishAsync(topic, asBuffer(payload), { qos: 1, properties })
    const advice = "check the user's ACL and quotas, then retry"
    await once(this.#publishes, `${topic} ${name}`, () => this.#request(publish, `publish to ${topic}`, advice))
    const [oldest] = this.#publishes.keys()
    if (this.#publishes.size > RECENT_PUBLISHES_MAX) this.#publishes.delete(oldest)
  }

  /**
   * @param {string} topic
   * @param {Uint8Array} payload
   */
  async signal(topic, payload) {
    this.#client.publish(topic, asBuffer(payload), { qos: 0 })
  }

  /**
   * @param {string} topic
   * @param {import('./reader.js').Range} range
   */
  read(topic, range) {
    return this.#request(() => this.#reader.read(topic, range), `read ${topic}`, READ_ADVICE)
  }

  /**
   * @param {string} tab
   * @param {string} topic
   */
  async follow(tab, topic) {
    this.#followers.set(topic, (this.#followers.get(topic) ?? new Set()).add(tab))
    const follow = () => this.#reader.follow(topic, (record) => this.#isClosed || this.#listener.received(record))
    await once(this.#follows, topic, () => this.#request(follow, `read ${topic}`, READ_ADVICE))
  }

  /**
   * @param {string} tab
   * @param {string} topic
   */
  async unfollow(tab, topic) {
    this.#followers.get(topic)?.delete(tab)
    await this.#follows.get(topic)?.catch(() => {})
    if (this.#followers.get(topic)?.size || !this.#follows.delete(topic)) return
    await this.#request(() => this.#reader.unfollow(topic), `unsubscribe from ${topic}`, 'reconnect')
  }

  /**
   * Replaces a tab's subscriptions. They use QoS 0, so that nothing is queued while the device is offline.
   * @param {string} tab
   * @param {string[]} topics
   */
  async watch(tab, topics) {
    const before = this.#watched.get(tab) ?? []
    this.#watched.set(tab, topics)
    const wanted = new Set([...this.#watched.values()].flat())
    const added = topics.filter((topic) => !before.includes(topic))
    const removed = before.filter((topic) => !wanted.has(topic))
    const change = () =>
      Promise.all([
        removed.length && this.#client.unsubscribeAsync(removed),
        added.length && this.#client.subscribeAsync(added, { qos: 0 })
      ])
    await this.#request(change, `subscribe to ${added.join(', ')}`, "check the user's ACL")
  }

  /** Disconnects, and discards the broker's session. */
  async discard() {
    const end = () => this.#client.endAsync(false, { properties: { sessionExpiryInterval: 0 } })
    await this.#request(end, 'disconnect', 'the session will expire').catch(() => {})
  }

  close() {
    this.#isClosed = true
    this.#client.end(true)
    for (const reject of this.#requests) reject(offline())
  }

  /** @param {number} [reasonCode] */
  #fail(reasonCode) {
    if (this.#isClosed) return
    // A browser reports the close of a silent socket only after a long timeout, so nothing waits for it.
    this.close()
    this.#listener.closed(reasonCode)
  }

  /**
   * @template T
   * @param {() => Promise<T>} send
   * @param {string} action
   * @param {string} advice
   * @returns {Promise<T>}
   */
  #request(send, action, advice) {
    if (this.#isClosed || !this.#client.connected) return Promise.reject(offline())
    if (!this.#requests.size) this.#progressedAt = performance.now()
    return new Promise((resolve, reject) => {
      this.#requests.add(reject)
      send()
        .then(resolve, (error) => {
          // MQTT.js reports the reason codes of a PUBACK and of a SUBACK differently.
          const codes = [error.code, ...(error.packet?.granted ?? [])]
          if (!codes.some((code) => code >= FIRST_ERROR_CODE)) return reject(offline())
          reject(new ChatError('refused', `cannot ${action} (${error.message}): ${advice}`))
        })
        .finally(() => this.#requests.delete(reject))
    })
  }
}

const READ_ADVICE = `check that the stream "${STREAM}" records this topic, and that the user may subscribe to it`

/**
 * Shares one attempt per key, unless it fails.
 * @param {Map<string, Promise<unknown>>} attempts
 * @param {string} key
 * @param {() => Promise<unknown>} start
 */
function once(attempts, key, start) {
  const attempt = attempts.get(key) ?? start()
  attempts.set(key, attempt)
  attempt.catch(() => attempts.delete(key))
  return attempt
}

/** MQTT.js accepts any bytes, although its types ask for a Buffer. @param {Uint8Array} payload */
const asBuffer = (payload) => /** @type {Buffer} */ (payload)
