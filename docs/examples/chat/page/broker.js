// The connection to the cluster. MQTT.js does the work: it comes back after a break, tries the next node when one is gone,
// and sends again what has no acknowledgement.

import { connect } from 'mqtt'
import { endpoints } from './endpoints.js'
import { READER_PREFIX, StreamReader } from './reader.js'

/** How long the broker keeps what comes for a device that is away. Then the device reads the history. */
const SESSION_SECONDS = 7 * 24 * 3600
const PUBLISH_REFUSED = 0x80
/** Reason codes after which trying again is of no use. */
const ENDED = new Map([
  [0x8e, 'replaced'],
  [0x86, 'logged out'],
  [0x87, 'logged out'],
  [0x8a, 'logged out']
])

/**
 * @typedef {object} Listener
 * @property {(isNew: boolean) => void} connected `isNew`: the broker had kept nothing for this device
 * @property {() => void} disconnected
 * @property {(why: string) => void} ended the broker wants this device no more: `replaced` or `logged out`
 * @property {(topic: string, payload: Uint8Array, properties: Record<string, unknown>) => void} message
 */

export class Broker {
  /** @type {string[]} */
  #watched = []

  /**
   * @param {string[]} nodes their addresses, the first one first
   * @param {{ uid: string, clientid: string, token: string }} login
   * @param {Listener} listener
   */
  constructor(nodes, login, listener) {
    /** @type {import('mqtt').IClientOptions} */
    const options = {
      ...endpoints(nodes),
      protocolVersion: 5,
      clientId: login.clientid,
      username: login.uid,
      password: login.token,
      clean: false,
      properties: { sessionExpiryInterval: SESSION_SECONDS },
      keepalive: 60,
      connectTimeout: 5_000,
      // Not the same for all: they do not come back at the same moment.
      reconnectPeriod: 300 + Math.random() * 400,
      reconnectOnConnackError: true,
      resubscribe: false
    }
    this.client = connect(options)
    this.reader = new StreamReader(this.client)
    this.client.on('connect', ({ sessionPresent }) => {
      // Subscribing again fetches the retained state.
      this.#watched = []
      listener.connected(!sessionPresent)
    })
    this.client.on('close', () => listener.disconnected())
    this.client.on('message', (topic, payload, { properties }) => {
      if (!topic.startsWith(READER_PREFIX)) listener.message(topic, payload, { ...properties?.userProperties })
    })
    /** @param {number | undefined} code */
    const end = (code) => {
      const why = ENDED.get(code ?? 0)
      if (!why) return
      this.close()
      listener.ended(why)
    }
    this.client.on('disconnect', ({ reasonCode }) => end(reasonCode))
    this.client.on('error', (error) => end('code' in error ? Number(error.code) : undefined))
  }

  /**
   * Publishes, and returns when a majority of the nodes has it.
   * @param {string} topic
   * @param {Uint8Array} payload
   * @param {Record<string, string>} [userProperties]
   * @returns {Promise<'sent' | 'refused' | 'lost'>} `lost`: nobody knows whether it was sent
   */
  publish(topic, payload, userProperties) {
    // MQTT.js sends nothing if there are properties and none of them has a value.
    const options = /** @type {const} */ ({ qos: 1, ...(userProperties && { properties: { userProperties } }) })
    return new Promise((resolve) => {
      this.client.publish(topic, bytes(payload), options, (error) => {
        if (!error) resolve('sent')
        else resolve('code' in error && Number(error.code) >= PUBLISH_REFUSED ? 'refused' : 'lost')
      })
    })
  }

  /**
   * Publishes what is of no use later: nothing waits for who is away.
   * @param {string} topic
   * @param {Uint8Array} payload
   */
  mention(topic, payload) {
    if (this.client.connected) this.client.publish(topic, bytes(payload), { qos: 0 })
  }

  /**
   * Subscribes to exactly these topics, at QoS 0 so that nothing is queued while this device is offline.
   * @param {string[]} topics
   */
  watch(topics) {
    if (!this.client.connected) return
    const added = topics.filter((topic) => !this.#watched.includes(topic))
    const removed = this.#watched.filter((topic) => !topics.includes(topic))
    this.#watched = topics
    if (added.length) this.client.subscribe(added, { qos: 0 })
    if (removed.length) this.client.unsubscribe(removed)
  }

  /** The network is back: does not wait for the next try. */
  hurry() {
    if (!this.client.connected && !this.client.disconnecting) this.client.reconnect()
  }

  /** Tells the broker to keep nothing for this device any more. */
  async leave() {
    if (this.client.connected) await this.client.endAsync(false, { properties: { sessionExpiryInterval: 0 } })
    else this.close()
  }

  close() {
    this.client.end(true)
  }
}

/** MQTT.js takes any bytes, though its types say otherwise. @param {Uint8Array} payload */
const bytes = (payload) => /** @type {Buffer} */ (payload)
