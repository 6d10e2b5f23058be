// Reads a page of the stream with one SUBSCRIBE. The broker sends the records, then the notice `end`, and unsubscribes.

import { STREAM } from './formats.js'

/** @typedef {{ topic: string, payload: Uint8Array, properties: Record<string, unknown> }} StreamRecord */
/** `before` is the bound of the next older page. @typedef {{ records: StreamRecord[], before: number, more: boolean }} Page */

export const READER_PREFIX = '$reader/'
/** A bound beyond the end of the stream means its current end. */
const END = Number.MAX_SAFE_INTEGER
const READ_TIMEOUT_MS = 30_000
const SUBSCRIPTION_ID_MAX = 2 ** 28 - 1

export class StreamReader {
  /** Reads run one at a time, because two with the same filter would be one subscription. @type {Promise<unknown>} */
  #lastRead = Promise.resolve()

  /** @param {import('mqtt').MqttClient} client */
  constructor(client) {
    this.client = client
  }

  /**
   * The last `count` records of a topic before an offset, oldest first. Fails if the ACL denies the topic.
   * @param {string} topic
   * @param {number} count
   * @param {number} [before]
   */
  read(topic, count, before = END) {
    const read = () => this.#read(`${READER_PREFIX}${STREAM}@last:${count},before:${before}/+/${topic}`)
    const page = this.#lastRead.then(read, read)
    this.#lastRead = page
    return page
  }

  /**
   * @param {string} filter
   * @returns {Promise<Page>}
   */
  #read(filter) {
    const { client } = this
    if (!client.connected) return Promise.reject(new Error('not connected'))
    const subscriptionIdentifier = 1 + Math.floor(Math.random() * SUBSCRIPTION_ID_MAX)
    let cleanUp = () => {}
    return new Promise((resolve, reject) => {
      /** @type {StreamRecord[]} */
      const records = []
      /** @type {import('mqtt').OnMessageCallback} */
      const receive = (topic, payload, { properties }) => {
        if (properties?.subscriptionIdentifier !== subscriptionIdentifier) return
        const [, , offsetOrNotice, ...original] = topic.split('/')
        if (offsetOrNotice === 'end') {
          const { first_offset, more } = JSON.parse(new TextDecoder().decode(payload))
          resolve({ records, before: first_offset, more })
        } else if (/^\d+$/.test(offsetOrNotice)) {
          records.push({ topic: original.join('/'), payload, properties: { ...properties.userProperties } })
        }
      }
      const interrupt = () => reject(new Error(`the read of ${filter} was interrupted`))
      const timer = setTimeout(interrupt, READ_TIMEOUT_MS)
      client.on('message', receive).on('close', interrupt)
      cleanUp = () => {
        clearTimeout(timer)
        client.off('message', receive).off('close', interrupt)
      }
      // A persistent session resumes an interrupted read, and repeating its SUBSCRIBE would yield only the remainder.
      client
        .unsubscribeAsync(filter)
        .then(() => client.subscribeAsync(filter, { qos: 0, properties: { subscriptionIdentifier } }))
        .catch(reject)
    }).finally(() => cleanUp())
  }
}
