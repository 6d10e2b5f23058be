// Publishes messages, recalls and read receipts in order, until the broker acknowledges or refuses them.

import { isOffline } from './error.js'
import { encodeMessage, READ, RECALL } from './formats.js'

/**
 * @typedef {object} Pending
 * @property {'message' | 'recall' | 'read'} type
 * @property {string} key the conversation
 * @property {string} id of the message
 * @property {number} at in Unix seconds
 * @property {number} sequence
 * @property {import('./formats.js').Item[]} [items]
 * @property {number} [position] of the recalled message
 * @property {boolean} [isDiscard] whether the recalled message had failed
 * @property {string} [error] why the broker refused it; it waits for a retry
 */
/**
 * @typedef {object} Host
 * @property {string} org
 * @property {string} user
 * @property {import('./connection.js').Call} call
 * @property {(key: string) => boolean} isReady whether a conversation is connected and has caught up
 * @property {(pending: Pending) => number | undefined} offsetOf a message's offset, if the stream has it
 * @property {(pending: Pending) => void} acknowledged
 * @property {(key: string) => void} changed
 * @property {(error: import('./error.js').ChatError) => void} report
 */

/** @param {Pick<Pending, 'type' | 'key' | 'id'>} pending */
export const nameOf = ({ type, key, id }) => `${key}/${type}/${id}`

/** @param {unknown} error */
const ignoreRefusal = (error) => (isOffline(error) ? Promise.reject(error) : undefined)

export class Outbox {
  /** @type {Map<string, Pending>} */
  #entries
  /** Entries that are only in memory. @type {Set<string>} */
  #unstored = new Set()
  /** What this session has published of each entry. @type {Map<string, 'copy' | 'all'>} */
  #published = new Map()
  #store
  #host

  /**
   * @param {import('./store.js').Store} store
   * @param {Host} host
   */
  constructor(store, host) {
    this.#store = store
    this.#host = host
    this.#entries = store.readAll('outbox')
  }

  /** Oldest first. */
  get entries() {
    return [...this.#entries.values()].sort((a, b) => a.sequence - b.sequence)
  }

  /** @param {Omit<Pending, 'sequence'>} entry */
  add(entry) {
    const sequence = Math.max(Date.now(), (this.entries.at(-1)?.sequence ?? 0) + 1)
    this.#published.delete(nameOf(entry))
    this.#put({ ...entry, sequence, error: undefined })
    this.flush()
  }

  /** @param {Pending} pending */
  remove(pending) {
    const name = nameOf(pending)
    this.#entries.delete(name)
    this.#unstored.delete(name)
    this.#published.delete(name)
    this.#store.remove('outbox', name)
    this.#host.changed(pending.key)
  }

  /** Adopts the changes of other tabs. Every tab publishes every entry, so closing one strands nothing. */
  reload() {
    const before = this.#entries
    this.#entries = this.#store.readAll('outbox')
    for (const [name, pending] of before) {
      if (this.#unstored.has(name)) this.#entries.set(name, pending)
      else if (pending.error || !this.#entries.has(name)) this.#published.delete(name)
    }
    for (const { key } of [...before.values(), ...this.#entries.values()]) this.#host.changed(key)
    this.flush()
  }

  /** Call when the session ends. */
  interrupt() {
    this.#published.clear()
  }

  /** Publishes whatever can proceed. */
  flush() {
    for (const pending of this.entries) {
      if (pending.error || this.#published.get(nameOf(pending)) === 'all') continue
      if (this.#host.isReady(pending.key)) this.#advance(pending)
    }
  }

  /** @param {Pending} pending */
  #advance(pending) {
    const { type, key, id } = pending
    const name = nameOf(pending)
    const inbox = `u/${this.#host.user}`
    const needsCopy = key.startsWith('u/') && key !== inbox
    const copy = { to: key.slice(2) }
    const offset = type === 'message' ? this.#host.offsetOf(pending) : undefined
    /** @type {Promise<void>[]} */
    const publishes = []
    if (type !== 'message') {
      const properties = pending.position === undefined ? undefined : { position: String(pending.position) }
      const original = this.#publish(pending, key, { ...properties })
      // Only the copy of a refused direct message was stored, and its receiver's topic may refuse the recall too.
      publishes.push(needsCopy && pending.isDiscard ? original.catch(ignoreRefusal) : original)
      if (needsCopy) publishes.push(this.#publish(pending, inbox, { ...properties, ...copy }))
    } else if (!needsCopy) {
      if (offset === undefined) publishes.push(this.#publish(pending, key, { id }))
    } else if (offset !== undefined) {
      publishes.push(this.#publish(pending, key, { id, position: String(offset) }))
    } else {
      // The copy goes first, because its offset orders the message for both users. Its arrival triggers the next flush.
      if (this.#published.has(name)) return
      this.#published.set(name, 'copy')
      this.#publish(pending, inbox, { id, ...copy }).catch((error) => this.#fail(pending, error))
      return
    }
    this.#published.set(name, 'all')
    Promise.all(publishes).then(
      () => {
        this.#host.acknowledged(pending)
        this.remove(pending)
      },
      (error) => this.#fail(pending, error)
    )
  }

  /**
   * @param {Pending} pending
   * @param {string} to
   * @param {Record<string, string>} properties
   */
  #publish(pending, to, properties) {
    const { org, user, call } = this.#host
    const { type, id, at, items = [{ kind: type === 'read' ? READ : RECALL, co: id }] } = pending
    return call('publish', `/e/${org}/im/${to}`, encodeMessage({ at, from: user, items }), properties, nameOf(pending))
  }

  /**
   * @param {Pending} pending
   * @param {import('./error.js').ChatError} error
   */
  #fail(pending, error) {
    // The next session publishes it again.
    if (isOffline(error) || !this.#entries.has(nameOf(pending))) return
    if (pending.type === 'read') {
      // The messages were read all the same.
      this.#host.acknowledged(pending)
      this.remove(pending)
    } else this.#put({ ...pending, error: error.message })
    this.#host.report(error)
  }

  /** @param {Pending} pending */
  #put(pending) {
    const name = nameOf(pending)
    this.#entries.set(name, pending)
    if (this.#store.write('outbox', name, pending)) this.#unstored.delete(name)
    else this.#unstored.add(name)
    this.#host.changed(pending.key)
  }
}
