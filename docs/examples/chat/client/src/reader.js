// Reads the stream through `$reader` subscriptions, on one MQTT connection.

import { offline } from './error.js'
import { STREAM } from './formats.js'

/**
 * @typedef {object} StreamRecord
 * @property {string} topic
 * @property {Uint8Array} payload
 * @property {Record<string, unknown>} properties
 * @property {number} [offset]
 */
/** The `last` records before an offset, or all `from` an offset. @typedef {{ last?: number, from?: number, before?: number }} Range */
/** The records between the offsets `before` and `next`. @typedef {{ records: StreamRecord[], before: number, next: number, more: boolean }} Page */

export const READER_PREFIX = '$reader/'
/** A bound beyond the end of the stream means its current end. */
const END = Number.MAX_SAFE_INTEGER
const SUBSCRIPTION_ID_MAX = 2 ** 28 - 1

export class StreamReader {
  /** Reads run one at a time, because two with the same filter would be one subscription. @type {Promise<unknown>} */
  #lastRead = Promise.resolve()
  /** @type {Map<number, { receive: (record: StreamRecord) => void, notice: (name: string, body: any) => void }>} */
  #subscriptions = new Map()
  /** The Subscription Identifier of each followed topic. @type {Map<string, number>} */
  #followed = new Map()
  /** @type {Set<(error: Error) => void>} */
  #waiting = new Set()

  /** @param {import('mqtt').MqttClient} client */
  constructor(client) {
    this.client = client
    client.on('message', (topic, payload, { properties }) => {
      // A resumed session also delivers on the subscriptions of earlier connections.
      const subscription = this.#subscriptions.get(Number(properties?.subscriptionIdentifier))
      if (!subscription) return
      const [, , level, ...original] = topic.split('/')
      if (!/^\d+$/.test(level)) return subscription.notice(level, JSON.parse(new TextDecoder().decode(payload)))
      const userProperties = { ...properties?.userProperties }
      subscription.receive({ topic: original.join('/'), payload, properties: userProperties, offset: Number(level) })
    })
    client.on('close', () => {
      for (const reject of this.#waiting) reject(offline())
    })
  }

  /**
   * Reads a range of a topic, oldest first. Fails if the ACL denies the topic.
   * @param {string} topic
   * @param {Range} range
   * @returns {Promise<Page>}
   */
  read(topic, { last, from, before = END }) {
    const start = last ? `last:${last}` : `offset:${from}`
    const read = async () => {
      /** @type {StreamRecord[]} */
      const records = []
      const id = subscriptionId()
      const filter = `${READER_PREFIX}${STREAM}@${start},before:${before}/+/${topic}`
      const end = await this.#subscribe(id, filter, 'end', (record) => records.push(record))
      this.#subscriptions.delete(id)
      return { records, before: end.first_offset, next: end.next_offset, more: end.more }
    }
    const page = this.#lastRead.then(read, read)
    this.#lastRead = page
    return page
  }

  /**
   * Delivers a topic's new records. A read that starts after this resolves leaves no gap to them.
   * @param {string} topic
   * @param {(record: StreamRecord) => void} receive
   */
  async follow(topic, receive) {
    const id = subscriptionId()
    this.#followed.set(topic, id)
    await this.#subscribe(id, liveFilter(topic), 'caught-up', receive)
  }

  /** @param {string} topic */
  async unfollow(topic) {
    this.#subscriptions.delete(this.#followed.get(topic) ?? 0)
    this.#followed.delete(topic)
    await this.client.unsubscribeAsync(liveFilter(topic))
  }

  /**
   * @param {number} id
   * @param {string} filter
   * @param {string} awaited the name of a notice
   * @param {(record: StreamRecord) => void} receive
   * @returns {Promise<any>} the body of that notice
   */
  #subscribe(id, filter, awaited, receive) {
    const { client } = this
    if (!client.connected) return Promise.reject(offline())
    return new Promise((resolve, reject) => {
      this.#waiting.add(reject)
      /** @type {(name: string, body: unknown) => void} */
      const notice = (name, body) => {
        if (name !== awaited) return
        this.#waiting.delete(reject)
        resolve(body)
      }
      this.#subscriptions.set(id, { receive, notice })
      // A persistent session resumes an interrupted read, and repeating its SUBSCRIBE would yield only the remainder.
      client
        .unsubscribeAsync(filter)
        .then(() => client.subscribeAsync(filter, { qos: 0, properties: { subscriptionIdentifier: id } }))
        .catch((error) => {
          this.#waiting.delete(reject)
          this.#subscriptions.delete(id)
          reject(error)
        })
    })
  }
}

const subscriptionId = () => 1 + Math.floor(Math.random() * SUBSCRIPTION_ID_MAX)

/** @param {string} topic */
const liveFilter = (topic) => `${READER_PREFIX}${STREAM}@last:1/+/${topic}`
