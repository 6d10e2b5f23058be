// A client of the cluster's HTTP API that fails over to the next node.

import { setTimeout as pause } from 'node:timers/promises'
import { STREAM } from '../client/src/formats.js'

const TIMEOUT_MS = 5_000
const ROUNDS = 5

export class Rookery {
  /**
   * @param {string[]} nodes API addresses, such as `http://127.0.0.1:18083`
   * @param {string} [key] an API key with the role `admin`
   */
  constructor(nodes, key) {
    this.nodes = nodes
    this.headers = { 'content-type': 'application/json', ...(key && { authorization: `Bearer ${key}` }) }
  }

  /**
   * The messages of one topic, up to the end of the stream.
   * @param {string} topic
   * @param {string} start
   * @returns {AsyncGenerator<import('../client/src/reader.js').StreamRecord & { offset: number }>}
   */
  async *readStream(topic, start) {
    for (let end = false; !end;) {
      const query = new URLSearchParams({ filter: topic, start, limit: '1000' })
      const page = await this.call('GET', `streams/${STREAM}/messages?${query}`)
      for (const { offset, payload_base64, user_properties = [] } of page.messages) {
        const payload = Buffer.from(payload_base64, 'base64')
        yield { offset, topic, payload, properties: Object.fromEntries(user_properties) }
      }
      end = page.end
      start = `offset:${page.next_offset}`
    }
  }

  /**
   * Erases one record from the stream. Idempotent.
   * @param {number} offset
   */
  async erase(offset) {
    await this.call('POST', `streams/${STREAM}/purge`, { offset })
  }

  /**
   * @param {string} topic
   * @param {Uint8Array} payload
   * @param {boolean} [retain]
   */
  async publish(topic, payload, retain = false) {
    const payload_base64 = Buffer.from(payload).toString('base64')
    const { results } = await this.call('POST', 'publish', [{ topic, payload_base64, qos: 1, retain }])
    if (results[0].code >= 0x80) throw new Error(`the publish to ${topic} was refused: ${results[0].reason}`)
  }

  /**
   * Like `call`, but 404 is not an error.
   * @param {string} method
   * @param {string} path
   */
  callIfFound(method, path) {
    return this.call(method, path).catch((error) => (error.status === 404 ? undefined : Promise.reject(error)))
  }

  /**
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body]
   */
  async call(method, path, body) {
    let reason = 'no node is known'
    for (let round = 0; round < ROUNDS; round++) {
      for (const node of this.nodes) {
        const signal = AbortSignal.timeout(TIMEOUT_MS)
        const request = { method, headers: this.headers, body: JSON.stringify(body), signal }
        const { status, text } = await fetch(`${node}/api/v1/${path}`, request)
          .then(async (response) => ({ status: response.status, text: await response.text() }))
          .catch((error) => ({ status: 503, text: String(error) }))
        if (status < 300) return text ? JSON.parse(text) : undefined
        reason = `${status} ${text}`
        if (status < 500) throw Object.assign(new Error(`${method} ${path}: ${reason}`), { status })
        // Later calls should not wait for this node's timeout again.
        this.nodes = [...this.nodes.filter((other) => other !== node), node]
      }
      await pause(250 * 2 ** round)
    }
    throw new Error(`${method} ${path} failed on all nodes: ${reason}`)
  }
}
