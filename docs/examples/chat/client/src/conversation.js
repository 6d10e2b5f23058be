// A conversation as the application sees it: its timeline, overlaid with the outbox.

import { ChatError } from './error.js'
import { ITEMS_MAX, TEXT, TYPING } from './formats.js'
import { toMessage } from './timeline.js'

/** @typedef {import('./formats.js').Item} Item */
/** @typedef {import('./outbox.js').Pending} Pending */
/** @typedef {import('./timeline.js').Message} Message */
/** @typedef {import('./timeline.js').Row} Row */
/**
 * The state that a conversation shares with its client.
 * @typedef {object} Thread
 * @property {import('./timeline.js').Timeline} timeline
 * @property {import('./history.js').TopicHistory} history
 * @property {number} limit how many messages are shown
 * @property {Map<string, Pending>} acknowledged messages that have not come back from the stream yet
 * @property {boolean} needsBackfill
 * @property {{ messages: Message[], unread: Row[], hasOlder: boolean }} [view] cached until the next change
 */
/**
 * @typedef {object} Host
 * @property {string} user
 * @property {import('./outbox.js').Outbox} outbox
 * @property {() => { id: string, at: number }} stamp
 * @property {(count: number) => Promise<void>} load
 */

export const PAGE_SIZE = 50

export class Conversation {
  #thread
  #host

  /**
   * Use `ChatClient.group` or `ChatClient.direct`.
   * @param {string} key
   * @param {Thread} thread
   * @param {Host} host
   */
  constructor(key, thread, host) {
    /** `g/GROUP` or `u/USER`. @readonly */
    this.key = key
    this.#thread = thread
    this.#host = host
  }

  /** The loaded messages in the broker's order, then the unsent ones. The array is replaced on every change. */
  get messages() {
    return this.#view.messages
  }

  /** The number of other users' messages that this user has not read on any device. */
  get unread() {
    return this.#view.unread.length
  }

  /** Whether `loadOlder` may find more messages. */
  get hasOlder() {
    return this.#view.hasOlder
  }

  /** Loads the latest page. Waits for the connection. */
  load() {
    return this.#host.load(PAGE_SIZE)
  }

  /** Adds a page of older messages. */
  loadOlder() {
    return this.#host.load(this.#thread.limit + PAGE_SIZE)
  }

  /**
   * Adds a message to the outbox, also while offline.
   * @param {string | Item[]} content
   * @returns {string} the message's ID
   */
  send(content) {
    const items = typeof content === 'string' ? [{ kind: TEXT, co: content }] : content
    if (!Array.isArray(items) || !items.length || items.length > ITEMS_MAX || !items.every(isContent)) {
      const expected = `a string, or 1 to ${ITEMS_MAX} items { kind, co } with a kind below ${TYPING} and a string as co`
      throw new ChatError('invalid', `cannot send to ${this.key}: pass ${expected}`)
    }
    const { id, at } = this.#host.stamp()
    this.#host.outbox.add({ type: 'message', key: this.key, id, at, items })
    return id
  }

  /** Marks all messages as read, for their senders and for the user's other devices. */
  markRead() {
    const last = this.#thread.timeline.latest(this.#view.unread)
    if (last) this.#host.outbox.add({ type: 'read', key: this.key, id: last.id, at: this.#host.stamp().at })
  }

  /** Retries a failed message or recall. @param {string} id */
  retry(id) {
    const failed = this.#pending.find((pending) => pending.id === id && pending.error)
    if (failed) this.#host.outbox.add(failed)
  }

  /** Recalls one of the user's messages for everyone, or discards a failed one. @param {string} id */
  recall(id) {
    const { outbox, user } = this.#host
    const pending = this.#pending.find((pending) => pending.type === 'message' && pending.id === id)
    const row = this.#thread.timeline.get({ id, from: user })
    if (pending ? !pending.error : !row && !this.#thread.acknowledged.has(id)) {
      throw new ChatError('invalid', `cannot recall ${id}: pass the ID of one of this user's sent or failed messages`)
    }
    if (pending) outbox.remove(pending)
    if (pending && !row) return
    const at = row?.at ?? this.#host.stamp().at
    outbox.add({ type: 'recall', key: this.key, id, at, position: row?.position, isDiscard: Boolean(pending) })
  }

  get #pending() {
    return this.#host.outbox.entries.filter(({ key }) => key === this.key)
  }

  get #view() {
    this.#thread.view ??= this.#render()
    return this.#thread.view
  }

  #render() {
    const { timeline, history, limit, acknowledged, needsBackfill } = this.#thread
    const { user } = this.#host
    const pending = this.#pending
    for (const { type, id } of pending) if (type === 'read') timeline.add({ read: { [user]: id } })
    const unsent = new Map(pending.filter(({ type }) => type !== 'read').map((entry) => [entry.id, entry]))
    const rows = timeline.rows(history.more ? history.before : undefined)
    const messages = rows.slice(-limit).map((row) => {
      const entry = row.from === user ? unsent.get(row.id) : undefined
      if (entry) return toMessage({ ...row, items: entry.items ?? [] }, progressOf(entry))
      const readBy = timeline.reached('read', row)
      const status = readBy.length ? 'read' : timeline.reached('received', row).length ? 'delivered' : 'sent'
      return toMessage(row, { status, readBy })
    })
    for (const entry of new Map([...acknowledged, ...unsent]).values()) {
      const { id, at, items = [] } = entry
      if (timeline.get({ id, from: user })) continue
      const progress = unsent.has(id) ? progressOf(entry) : { status: /** @type {const} */ ('sent'), readBy: [] }
      messages.push(toMessage({ id, from: user, at, items }, progress))
    }
    const unread = timeline.unread(user, rows)
    const isLoaded = history.before !== undefined
    return { messages, unread, hasOlder: rows.length > limit || (isLoaded && (history.more || needsBackfill)) }
  }
}

/**
 * @param {Pending} pending
 * @returns {Pick<Message, 'status' | 'readBy' | 'error'>}
 */
const progressOf = ({ error }) => (error ? { status: 'failed', readBy: [], error } : { status: 'sending', readBy: [] })

/** Kinds from `TYPING` on are control messages. @param {Item} item */
const isContent = (item) =>
  Number.isInteger(item?.kind) && item.kind >= 0 && item.kind < TYPING && typeof item.co === 'string'
