// Pages backwards through the stream. A group has its own topic. All direct conversations share the user's inbox, which
// has the incoming messages and the copies of the outgoing ones. The broker's ACL decides what a device may read.

import { identity, raise } from './conversation.js'
import { decodeStamped, idOf, isId, READ, RECALL, RECEIVED, TYPING, timeOf } from './formats.js'

/** @typedef {import('./conversation.js').Message} Message */
/** @typedef {import('./conversation.js').Marks} Marks */
/** @typedef {import('./conversation.js').Past} Past */
/** @typedef {import('./reader.js').StreamRecord} StreamRecord */
/**
 * A message, a recall of the message `gone`, or a receipt. The service's archive stores these as JSON.
 * @typedef {Partial<Message> & { gone?: string, received?: Marks, read?: Marks }} Entry
 */
/**
 * The loaded part of a topic: everything from the offset `before` on.
 * @typedef {object} Cursor
 * @property {string} topic
 * @property {Map<string, Entry[]>} entries by conversation, in stream order
 * @property {boolean} more
 * @property {number} [before] undefined until the first read
 * @property {Promise<void>} [pending]
 */

export const PAGE_SIZE = 50
/** The most records in one read. Also how far back the list of conversations and the delivery ticks reach. */
const READ_SIZE_MAX = 1_000

export class History {
  /** @type {Map<string, Cursor>} */
  #cursors = new Map()
  /** Live recalls, which may refer to messages that are not loaded yet. @type {Map<string, Entry[]>} */
  #recalls = new Map()

  /**
   * @param {{ org: string, uid: string }} login
   * @param {import('./reader.js').StreamReader['read']} readStream
   * @param {Pick<typeof import('./service.js').service, 'archived' | 'backfill'>} service
   */
  constructor(login, readStream, service) {
    this.login = login
    this.readStream = readStream
    this.service = service
  }

  /** Restarts at the end of the stream, because the device may have missed live messages. */
  reset() {
    this.#cursors.clear()
  }

  /**
   * @param {string} key
   * @param {string} id
   * @param {string} from
   */
  addRecall(key, id, from) {
    this.#recalls.set(key, [...(this.#recalls.get(key) ?? []), { gone: id, from }])
  }

  /**
   * The latest page of each direct conversation that is recent in the inbox, and of each group.
   * @param {string[]} gids
   * @returns {AsyncGenerator<[string, Past]>}
   */
  async *recent(gids) {
    const inbox = await this.#tail(`im/u/${this.login.uid}`)
    for (const [key, entries] of inbox.entries) yield [key, this.#page(key, entries, PAGE_SIZE, inbox.more)]
    for (const gid of gids) yield [`g/${gid}`, await this.read(`g/${gid}`)]
    for (const key of inbox.more ? [] : await this.service.archived()) yield [key, await this.read(key)]
  }

  /**
   * The latest `count` messages of a conversation, oldest first. Reads only the records that are not loaded yet.
   * @param {string} key `u/UID` or `g/GID`
   * @param {number} [count]
   */
  async read(key, count = PAGE_SIZE) {
    const isDirect = key.startsWith('u/')
    const cursor = this.#cursor(isDirect ? `im/u/${this.login.uid}` : `im/${key}`)
    const loaded = () => cursor.entries.get(key) ?? []
    // Tombstones do not count: a recent recall may refer to a message far older than the loaded records.
    const loadedCount = () =>
      new Set(loaded().flatMap(({ id, from = '' }) => (id ? [identity({ id, from })] : []))).size
    // Receipts and other conversations share the topic, so one page may take several reads.
    for (let size = PAGE_SIZE; cursor.more && loadedCount() < count; size *= 2) {
      await this.#readOlder(cursor, Math.min(size, READ_SIZE_MAX))
    }
    const ticks = (isDirect && (await this.#tail(`delivered/${this.login.uid}`)).entries.get(key)) || []
    const { more, before = 0 } = cursor
    // Without the service, the page shows what the stream has, and offers to load more.
    const backfill = isDirect || !more ? await this.service.backfill(key, more ? before : 0).catch(() => undefined) : []
    return this.#page(key, [...(backfill ?? []), ...loaded(), ...ticks], count, more || !backfill)
  }

  /**
   * @param {string} name a topic below the organisation's prefix
   * @returns {Cursor}
   */
  #cursor(name) {
    const cursor = this.#cursors.get(name) ?? { topic: `/e/${this.login.org}/${name}`, entries: new Map(), more: true }
    this.#cursors.set(name, cursor)
    return cursor
  }

  /** The cursor of a topic, after at least one read. @param {string} name */
  async #tail(name) {
    const cursor = this.#cursor(name)
    if (cursor.before === undefined) await this.#readOlder(cursor, READ_SIZE_MAX)
    return cursor
  }

  /**
   * Concurrent callers share one read.
   * @param {Cursor} cursor
   * @param {number} size
   */
  #readOlder(cursor, size) {
    cursor.pending ??= this.readStream(cursor.topic, size, cursor.before)
      .then(({ records, before, more }) => {
        for (const record of records.reverse()) {
          const { key, entry } = parseTick(record) ?? parse(record) ?? {}
          if (key && entry) cursor.entries.set(key, [entry, ...(cursor.entries.get(key) ?? [])])
        }
        Object.assign(cursor, { before, more })
      })
      .finally(() => {
        cursor.pending = undefined
      })
    return cursor.pending
  }

  /**
   * Deduplicates and orders messages, and applies recalls and receipts.
   * @param {string} key
   * @param {Entry[]} entries
   * @param {number} count
   * @param {boolean} [more] there may be older entries
   * @returns {Past}
   */
  #page(key, entries, count, more = false) {
    /** @type {Map<string, Message>} */
    const unique = new Map()
    /** @type {{ received: Marks, read: Marks }} */
    const marks = { received: {}, read: {} }
    const all = applyRecalls([...entries, ...(this.#recalls.get(key) ?? [])])
    for (const { id, at = 0, from = '', items = [], ...receipts } of [...all, ...all.flatMap(tombstone)]) {
      if (id && !unique.has(identity({ id, from }))) unique.set(identity({ id, from }), { id, at, from, items })
      for (const kind of /** @type {const} */ (['received', 'read'])) {
        for (const [uid, id] of Object.entries(receipts[kind] ?? {})) raise(marks[kind], uid, id)
      }
    }
    const messages = [...unique].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, message]) => message)
    return { messages: messages.slice(-count), ...marks, more: more || messages.length > count }
  }
}

/**
 * The placeholder for a recalled message, which the agent erases from the stream. It belongs to the recall's sender, so a
 * forged recall cannot replace another sender's message.
 * @param {Entry} entry
 * @returns {Entry[]} empty unless the entry is a recall
 */
function tombstone({ gone, from }) {
  return isId(gone) ? [{ id: gone, at: Math.floor(timeOf(gone) / 1000), from, items: [] }] : []
}

/**
 * Removes the content of the messages that their senders have recalled.
 * @param {Entry[]} entries
 * @returns {Entry[]}
 */
export function applyRecalls(entries) {
  const recalled = new Set(entries.flatMap(({ gone, from }) => (gone ? [`${gone} ${from}`] : [])))
  return entries.map((entry) =>
    entry.id && recalled.has(`${entry.id} ${entry.from}`) ? { ...entry, items: [] } : entry
  )
}

/**
 * @param {StreamRecord} record
 * @returns {{ key: string, from: string, copyTo?: string, entry: Entry } | undefined} `key` is the conversation, as the
 *   topic's subscribers see it
 */
export function parse({ topic, payload, properties }) {
  const message = decodeStamped(topic, payload, properties)
  if (!message || message.items[0].kind === TYPING) return undefined
  const { at, from, items, copyTo } = message
  const [, , , , which, name] = topic.split('/')
  const origin = { key: which === 'g' ? `g/${name}` : `u/${copyTo ?? from}`, from, copyTo }
  const [{ kind, co }] = items
  if (kind === RECEIVED) return { ...origin, entry: { received: { [from]: co } } }
  if (kind === READ) return { ...origin, entry: { read: { [from]: co } } }
  if (kind === RECALL) return { ...origin, entry: { gone: co, from } }
  return { ...origin, entry: { id: idOf(properties.id, payload), at, from, items } }
}

/**
 * @param {StreamRecord} record
 * @returns {{ key: string, entry: Entry } | undefined}
 */
function parseTick({ topic, payload }) {
  if (topic.split('/')[3] !== 'delivered') return undefined
  const { receiver, message } = JSON.parse(new TextDecoder().decode(payload))
  return { key: `u/${receiver}`, entry: { received: { [receiver]: String(message) } } }
}
