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
  /** When the first record of the range was stored, in Unix microseconds. */
  firstTime = 0
  /** Likewise for the last one. Unlike offsets, times do not go back when a backup is restored. */
  lastTime = 0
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
   * @param {(records: StreamRecord[], age: 'old' | 'new', staleFrom?: number) => void} deliver may repeat records.
   *   Earlier deliveries from the offset `staleFrom` on may no longer be in the stream.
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
    this.lastTime = Math.max(this.lastTime, storedAt(record))
    this.#deliver([record], 'new')
  }

  /** Concurrent callers share one read. */
  readOlder() {
    this.#paging ??= this.#call('read', this.topic, { last: PAGE_RECORDS, before: this.before })
      .then(({ records, before, more }) => {
        this.before = before
        this.more = more
        this.firstTime = storedAt(records[0])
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
      this.firstTime = storedAt(page.records[0])
    }
    this.next = page.next
    this.lastTime = Math.max(this.lastTime, storedAt(page.records.at(-1)))
    this.isLive = true
    this.#deliver(page.records, missed ? 'new' : 'old', missed?.staleFrom ?? 0)
    for (const record of this.#buffered.splice(0)) this.receive(record)
  }

  /** Resolves to nothing if the range must start over, because a restore has rolled the stream back. */
  async #readMissed() {
    if (this.next === undefined) return undefined
    try {
      const missed = await this.#call('read', this.topic, { from: this.next })
      // A restored stream reuses offsets, so the range may have gained records.
      const { records, before, more } = await this.#call('read', this.topic, { last: 1, before: this.next })
      if (storedAt(records[0]) > this.lastTime) return undefined
      // An expired record counts as the last one, but is not returned.
      return { ...missed, staleFrom: records.length ? Number(records[0].offset) + 1 : more ? before : 0 }
    } catch (error) {
      // After a restore, the offset can be beyond the end of the stream.
      if (error instanceof ChatError && !isOffline(error)) return undefined
      throw error
    }
  }
}

/** In Unix microseconds; 0 without a record. @param {StreamRecord | undefined} record */
const storedAt = (record) => Number(record?.properties.ts ?? 0)
