// The loaded range of one topic. It has no gaps: it grows backwards by paging, and forwards by following the stream.

import { ChatError, isOffline } from './error.js'

/** @typedef {import('./reader.js').StreamRecord} StreamRecord */

const PAGE_RECORDS = 1_000

export class TopicHistory {
  /** The start of the range. @type {number | undefined} */
  before
  /** The end of the range. @type {number | undefined} */
  next
  /** Whether the stream may have older records. */
  more = true
  /** Whether the range reaches the live end. */
  isLive = false
  /** Live records that arrived while catching up. @type {StreamRecord[]} */
  #buffered = []
  /** @type {Promise<void> | undefined} */
  #syncing
  /** @type {Promise<void> | undefined} */
  #paging
  #tab
  #call
  #deliver

  /**
   * @param {string} topic
   * @param {string} tab
   * @param {import('./connection.js').Call} call
   * @param {(records: StreamRecord[], age: 'old' | 'new') => void} deliver may repeat records
   */
  constructor(topic, tab, call, deliver) {
    this.topic = topic
    this.#tab = tab
    this.#call = call
    this.#deliver = deliver
  }

  /**
   * Catches up with the stream, once per session.
   * @param {number} count the number of records to start with
   */
  sync(count) {
    if (this.#syncing) return this.#syncing
    const syncing = this.#sync(count)
    this.#syncing = syncing
    syncing.catch(() => this.#syncing === syncing && this.interrupt())
    return syncing
  }

  /** Call when the session ends. */
  interrupt() {
    this.isLive = false
    this.#syncing = undefined
    this.#buffered = []
  }

  /** @param {StreamRecord} record */
  receive(record) {
    if (!this.isLive) {
      if (this.#syncing) this.#buffered.push(record)
      return
    }
    this.next = Math.max(this.next ?? 0, Number(record.offset) + 1)
    this.#deliver([record], 'new')
  }

  /** Concurrent callers share one read. */
  readOlder() {
    this.#paging ??= this.#call('read', this.topic, { last: PAGE_RECORDS, before: this.before })
      .then(({ records, before, more }) => {
        this.before = before
        this.more = more
        this.#deliver(records, 'old')
      })
      .finally(() => {
        this.#paging = undefined
      })
    return this.#paging
  }

  /** @param {number} count */
  async #sync(count) {
    await this.#call('follow', this.#tab, this.topic)
    const missed = await this.#readMissed()
    const page = missed ?? (await this.#call('read', this.topic, { last: count }))
    if (!missed) {
      this.before = page.before
      this.more = page.more
    }
    this.next = page.next
    this.isLive = true
    this.#deliver(page.records, missed ? 'new' : 'old')
    for (const record of this.#buffered.splice(0)) this.receive(record)
  }

  async #readMissed() {
    if (this.next === undefined) return undefined
    try {
      return await this.#call('read', this.topic, { from: this.next })
    } catch (error) {
      // After a restore, the offset can be beyond the end of the stream. The range then starts over.
      if (error instanceof ChatError && !isOffline(error)) return undefined
      throw error
    }
  }
}
