// One user's outbox and recent messages in Web Storage. Each outbox entry has its own key, so tabs never overwrite
// each other's.

import { ChatError } from './error.js'

/** @typedef {Pick<Storage, 'length' | 'key' | 'getItem' | 'setItem' | 'removeItem'>} KeyValueStorage */
/**
 * @typedef {object} Areas
 * @property {import('./outbox.js').Pending} outbox
 * @property {import('./timeline.js').Snapshot} conversation
 * @property {number} checkpoint a stream offset, or the time of a record
 */

export class Store {
  #storage
  #prefix
  #report

  /**
   * @param {KeyValueStorage | undefined} storage
   * @param {{ org: string, user: string }} owner
   * @param {(error: ChatError) => void} report
   */
  constructor(storage, { org, user }, report) {
    this.#storage = storage
    this.#prefix = `rookery-chat/${org}/${user}/`
    this.#report = report
  }

  /**
   * @template {keyof Areas} Area
   * @param {Area} area
   * @returns {Map<string, Areas[Area]>}
   */
  readAll(area) {
    const prefix = `${this.#prefix}${area}/`
    const values = new Map()
    for (const key of this.#keys(prefix)) {
      try {
        const text = this.#storage?.getItem(key)
        if (text) values.set(key.slice(prefix.length), JSON.parse(text))
      } catch {
        this.#report(new ChatError('storage', `the stored item ${key} is not JSON and is ignored: remove it`))
      }
    }
    return values
  }

  /**
   * @template {keyof Areas} Area
   * @param {Area} area
   * @param {string} name
   * @param {Areas[Area]} value
   * @returns {boolean} whether it was stored
   */
  write(area, name, value) {
    if (!this.#storage) return false
    if (this.#trySet(`${this.#prefix}${area}/${name}`, value)) return true
    // The stream can replace cached conversations, but not the outbox.
    if (area !== 'outbox') return false
    for (const key of this.#keys(`${this.#prefix}conversation/`)) this.#storage.removeItem(key)
    if (this.#trySet(`${this.#prefix}${area}/${name}`, value)) return true
    this.#report(new ChatError('storage', 'the storage is full: keep this page open until its messages are sent'))
    return false
  }

  /**
   * @param {keyof Areas} area
   * @param {string} name
   */
  remove(area, name) {
    this.#storage?.removeItem(`${this.#prefix}${area}/${name}`)
  }

  clear() {
    for (const key of this.#keys(this.#prefix)) this.#storage?.removeItem(key)
  }

  /**
   * Calls back when another tab changes the outbox.
   * @param {() => void} changed
   * @param {AbortSignal} signal
   */
  watchOutbox(changed, signal) {
    const listener = (/** @type {StorageEvent} */ { key }) => key?.startsWith(`${this.#prefix}outbox/`) && changed()
    globalThis.addEventListener?.('storage', listener, { signal })
  }

  /**
   * @param {string} key
   * @param {unknown} value
   */
  #trySet(key, value) {
    try {
      this.#storage?.setItem(key, JSON.stringify(value))
      return true
    } catch {
      return false
    }
  }

  /** @param {string} prefix */
  #keys(prefix) {
    const keys = Array.from({ length: this.#storage?.length ?? 0 }, (_, index) => this.#storage?.key(index) ?? '')
    return keys.filter((key) => key.startsWith(prefix))
  }
}
