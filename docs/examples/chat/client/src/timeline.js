// The order and the receipts of one conversation. The result does not depend on the order in which entries are added.

import { TEXT, timeOf } from './formats.js'

/** @typedef {import('./formats.js').Item} Item */
/** @typedef {import('./records.js').Entry} Entry */
/**
 * @typedef {object} Message
 * @property {string} id unique per sender
 * @property {string} from the authenticated sender
 * @property {number} time when the broker stored it, in Unix milliseconds; local time until then
 * @property {string} text its text items, joined by newlines
 * @property {Item[]} items empty if it was recalled
 * @property {'sending' | 'failed' | 'sent' | 'delivered' | 'read'} status
 * @property {string[]} readBy
 * @property {string} [error] why it failed
 */
/**
 * @typedef {object} Row
 * @property {string} id
 * @property {string} from
 * @property {number} at in Unix seconds
 * @property {Item[]} items
 * @property {number} [offset]
 * @property {number} [position]
 * @property {boolean} [isCached] known only from storage, or from records that may be gone
 */
/** For each user, the ID of the last message that a receipt covers. @typedef {Record<string, string>} Marks */
/** @typedef {{ messages: Row[], received: Marks, read: Marks }} Snapshot */
/** @typedef {'received' | 'read'} Receipt */

const RECEIPTS = /** @type {const} */ (['received', 'read'])

/**
 * Senders choose IDs, so an ID identifies a message only together with its sender.
 * @param {{ id: string, from: string }} message
 */
export const identity = ({ id, from }) => `${id} ${from}`

export class Timeline {
  /** @type {Map<string, Row>} */
  #rows = new Map()
  /** The message IDs in each user's receipts. @type {Record<Receipt, Map<string, Set<string>>>} */
  #receipts = { received: new Map(), read: new Map() }
  /** @type {ReturnType<Timeline['index']> | undefined} */
  #cachedIndex

  /** @param {Snapshot} [snapshot] */
  constructor(snapshot) {
    for (const row of snapshot?.messages ?? []) this.#rows.set(identity(row), { ...row, isCached: true })
    this.add({ received: snapshot?.received, read: snapshot?.read })
  }

  /**
   * @param {Entry} entry
   * @returns {boolean} whether it is a message that was unknown
   */
  add(entry) {
    this.#cachedIndex = undefined
    for (const kind of RECEIPTS) {
      for (const [user, id] of Object.entries(entry[kind] ?? {})) {
        this.#receipts[kind].set(user, (this.#receipts[kind].get(user) ?? new Set()).add(id))
      }
    }
    const { gone, id = gone, from = '', offset, position = offset } = entry
    if (!id) return false
    const { at = Math.floor(timeOf(id) / 1000), items = [] } = entry
    const row = { id, from, at, items, offset, position }
    const known = this.get(row)
    if (!known) {
      this.#rows.set(identity(row), row)
      return !gone
    }
    // The first record of a message counts; later ones are retransmissions. A recalled message stays recalled.
    const isFirst = offset !== undefined && offset <= (known.offset ?? Number.POSITIVE_INFINITY)
    const isRecalled = !items.length || !known.items.length
    // A recalled message is erased, so only its recall shows that a restore has not lost it.
    const kept = isFirst ? row : { ...known, position: known.position ?? position, isCached: known.isCached && !gone }
    this.#rows.set(identity(row), isRecalled ? { ...kept, items: [] } : kept)
    return false
  }

  /** @param {{ id: string, from: string }} message */
  get(message) {
    return this.#rows.get(identity(message))
  }

  /** Treats the rows from an offset on as cached, until the stream returns them again. @param {number} start */
  markCached(start) {
    for (const row of this.#rows.values()) if (Number(row.offset ?? row.position) >= start) row.isCached = true
  }

  /**
   * Moves cached messages whose offsets a restore has freed to just before the records that reuse them. Otherwise, new
   * messages would land above them, and their receipts would cover those.
   * @param {number} start of the loaded range
   * @param {number} end of the stream
   */
  dropStaleOffsets(start, end) {
    const { rows } = this.#index
    const stored = rows.filter(({ isCached, offset }) => !isCached && offset !== undefined)
    const isMissing = (/** @type {Row} */ { isCached, position = -1, offset = position }) =>
      isCached && (offset >= start || !Number.isInteger(position))
    for (const [rank, row] of rows.filter(isMissing).entries()) {
      const newer = Math.min(stored.find(({ at }) => at > row.at)?.position ?? end, end)
      if (Number(row.offset) >= newer) row.offset = undefined
      // Fractions below `newer` keep the moved rows in their order.
      if (Number(row.position) > newer - 1) row.position = newer - 1 / (rank + 2)
      this.#cachedIndex = undefined
    }
  }

  /**
   * The rows in order, without those that a gap separates from the loaded range.
   * @param {number} [start] of the loaded range, if the stream has older records
   */
  rows(start) {
    const { rows, arrivals } = this.#index
    const isLoaded = (/** @type {Row} */ row) => Number(arrivals.get(row)) >= (start ?? -1)
    return rows.some(isLoaded) ? rows.filter(isLoaded) : rows
  }

  /**
   * The users whose receipts cover a row, except its sender.
   * @param {Receipt} kind
   * @param {Row} row
   */
  reached(kind, row) {
    const users = [...this.#index.marks[kind].keys()]
    return users.filter((user) => user !== row.from && this.covers(kind, user, row))
  }

  /**
   * @param {Receipt} kind
   * @param {string} user
   * @param {Row} row
   */
  covers(kind, user, row) {
    const { marks, ranks } = this.#index
    const mark = marks[kind].get(user)
    return mark !== undefined && Number(ranks.get(mark)) >= Number(ranks.get(row))
  }

  /**
   * The messages of others that a user has not read.
   * @param {string} user
   * @param {Row[]} [rows]
   */
  unread(user, rows = this.rows()) {
    return rows.filter((row) => row.from !== user && row.items.length && !this.covers('read', user, row))
  }

  /**
   * Whether the last message that a user has read is in the loaded range. A cached one may lie behind a gap, or may
   * have been lost in a restore.
   * @param {string} user
   * @param {number} start of the loaded range
   */
  hasReadMark(user, start) {
    const { marks, arrivals } = this.#index
    const mark = marks.read.get(user)
    return mark !== undefined && !mark.isCached && Number(arrivals.get(mark)) >= start
  }

  /** The row that arrived last. @param {Row[]} rows */
  latest(rows) {
    const { ranks } = this.#index
    return rows.toSorted((a, b) => Number(ranks.get(a)) - Number(ranks.get(b))).at(-1)
  }

  /**
   * @param {number} count
   * @returns {Snapshot}
   */
  snapshot(count) {
    const { rows, marks } = this.#index
    const ids = (/** @type {Receipt} */ kind) =>
      Object.fromEntries([...marks[kind]].map(([user, { id }]) => [user, id]))
    return { messages: rows.slice(-count), received: ids('received'), read: ids('read') }
  }

  get #index() {
    this.#cachedIndex ??= this.index()
    return this.#cachedIndex
  }

  /** Sorts the rows, and resolves each user's receipts to the last row that they cover. */
  index() {
    const rows = inOrder([...this.#rows.values()])
    // Receipts follow the order of arrival, so a direct message that arrives after a later one is still unread.
    /** @type {Map<Row, number>} */
    const arrivals = new Map()
    let latest = -1
    for (const row of rows) {
      latest = Math.max(latest, row.offset ?? row.position ?? -1)
      arrivals.set(row, row.offset ?? latest)
    }
    const arrived = rows.toSorted((a, b) => Number(arrivals.get(a)) - Number(arrivals.get(b)))
    const ranks = new Map(arrived.map((row, rank) => [row, rank]))
    // The first message with an ID counts, so that reusing the ID cannot advance a receipt.
    const byId = new Map(arrived.toReversed().map((row) => [row.id, Number(ranks.get(row))]))
    /** @type {Record<Receipt, Map<string, Row>>} */
    const marks = { received: new Map(), read: new Map() }
    for (const kind of RECEIPTS) {
      for (const [user, ids] of this.#receipts[kind]) {
        const rank = [...ids].reduce((rank, id) => Math.max(rank, byId.get(id) ?? -1), -1)
        if (rank >= 0) marks[kind].set(user, arrived[rank])
      }
    }
    return { rows, arrivals, ranks, marks }
  }
}

/**
 * Orders by position. Messages that predate the stream come first, by ID.
 * @param {Row[]} all
 */
function inOrder(all) {
  const isUnplaced = (/** @type {Row} */ row) => !row.items.length && row.position === undefined
  const byIdentity = (/** @type {Row} */ a, /** @type {Row} */ b) => (identity(a) < identity(b) ? -1 : 1)
  const rows = all.filter((row) => !isUnplaced(row))
  rows.sort((a, b) => (a.position ?? -1) - (b.position ?? -1) || byIdentity(a, b))
  // A recalled message is erased from the stream. If the recall names no position, only the ID says where it was.
  for (const tombstone of all.filter(isUnplaced).sort(byIdentity)) {
    const next = rows.findIndex((row) => identity(row) > identity(tombstone))
    rows.splice(next < 0 ? rows.length : next, 0, tombstone)
  }
  return rows
}

/**
 * @param {Pick<Row, 'id' | 'from' | 'at' | 'items'>} row
 * @param {Pick<Message, 'status' | 'readBy' | 'error'>} progress
 * @returns {Message}
 */
export function toMessage({ id, from, at, items }, progress) {
  const texts = items.filter(({ kind }) => kind === TEXT).map(({ co }) => co)
  return { id, from, time: at * 1000, text: texts.join('\n'), items, ...progress }
}
