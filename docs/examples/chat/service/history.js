// Reads conversations from the stream. The API applies no ACL, so callers must check that the user is a participant.

import { decodeStamped, idOf, READ, RECALL, RECEIVED, TYPING } from '../page/formats.js'

/** @typedef {import('../page/conversation.js').Message} Message */
/** @typedef {import('../page/conversation.js').Marks} Marks */
/** @typedef {import('./rookery.js').StreamRecord} StreamRecord */
/**
 * A message, a recall of the message `gone`, or a receipt. The archive stores these as JSON.
 * @typedef {Partial<Message> & { gone?: string, received?: Marks, read?: Marks }} Entry
 */

const PAGE_SIZE = 50
/** Records that the first read of a topic covers. */
const WINDOW = 1_000

export class History {
  /**
   * @param {Pick<import('./rookery.js').Rookery, 'readStream'>} rookery
   * @param {import('./archive.js').Archive} archive
   */
  constructor(rookery, archive) {
    this.rookery = rookery
    this.archive = archive
  }

  /**
   * The latest page of each group, and of each direct conversation that is recent in the user's inbox.
   * @param {string} org
   * @param {string} uid
   * @param {string[]} gids
   */
  async recent(org, uid, gids) {
    const inbox = await this.#tail(`/e/${org}/im/u/${uid}`, parse, () => true)
    /** @type {Map<string, Entry[]>} */
    const byPeer = new Map()
    for (const peer of inbox.isComplete ? await this.archive.peers(org, uid) : []) {
      byPeer.set(peer, await this.archive.read(org, uid, `u/${peer}`))
    }
    for (const { from, copyTo, entry } of inbox.found) {
      const peer = copyTo ?? from
      byPeer.set(peer, [...(byPeer.get(peer) ?? []), entry])
    }
    const pages = [...byPeer].map(([peer, entries]) => [`u/${peer}`, page(entries, undefined, inbox.isComplete)])
    for (const gid of gids) pages.push([`g/${gid}`, await this.read(org, uid, `g/${gid}`)])
    return Object.fromEntries(pages)
  }

  /**
   * One page of a conversation, oldest first.
   * @param {string} org
   * @param {string} uid
   * @param {string} key `u/UID` or `g/GID`
   * @param {string} [before] a message id
   */
  async read(org, uid, key, before) {
    const isEnough = (/** @type {Entry[]} */ entries) => page(entries, before).more
    const peer = key.startsWith('u/') ? key.slice(2) : undefined
    // Each direction of a direct conversation is in its receiver's inbox.
    const parts = await Promise.all([
      this.archive.read(org, uid, key),
      this.#entries(org, key, peer && uid, isEnough),
      peer ? this.#entries(org, `u/${uid}`, peer, isEnough) : [],
      peer ? this.#deliveries(org, uid, peer) : []
    ])
    return page(parts.flat(), before)
  }

  /**
   * A message of this sender as it was sent, even if it has been recalled.
   * @param {string} org
   * @param {string} from
   * @param {string} key
   * @param {string} id
   */
  async find(org, from, key, id) {
    const isIt = (/** @type {Entry} */ entry) => entry.id === id && entry.from === from
    const archived = (await this.archive.read(org, from, key)).find(isIt)
    const entry = archived ?? (await this.#entries(org, key, from, (entries) => entries.some(isIt))).find(isIt)
    return { items: entry?.items ?? [], isArchived: Boolean(archived) }
  }

  /**
   * @param {string} org
   * @param {string} key
   * @param {string | undefined} sender undefined: any
   * @param {(entries: Entry[]) => boolean} isEnough
   */
  async #entries(org, key, sender, isEnough) {
    const select = (/** @type {StreamRecord} */ record) => {
      const parsed = parse(record)
      return parsed && !parsed.copyTo && (!sender || parsed.from === sender) ? parsed.entry : undefined
    }
    return (await this.#tail(`/e/${org}/im/${key}`, select, isEnough)).found
  }

  /**
   * @param {string} org
   * @param {string} uid
   * @param {string} peer
   */
  async #deliveries(org, uid, peer) {
    const select = (/** @type {StreamRecord} */ { payload }) => {
      const { receiver, message } = JSON.parse(payload.toString())
      return receiver === peer ? { received: { [peer]: String(message) } } : undefined
    }
    return (await this.#tail(`/e/${org}/delivered/${uid}`, select, () => true)).found
  }

  /**
   * A stream is read forwards only, so this widens a window at the topic's end until it holds enough.
   * @template T
   * @param {string} topic
   * @param {(record: StreamRecord) => T | undefined} select
   * @param {(found: T[]) => boolean} isEnough
   */
  async #tail(topic, select, isEnough) {
    for (let window = WINDOW; ; window *= 4) {
      const found = []
      let first = Infinity
      for await (const record of this.rookery.readStream(topic, `last:${window}`)) {
        first = Math.min(first, record.offset)
        const selected = select(record)
        if (selected) found.push(selected)
      }
      // A short window proves nothing: `last:N` counts expired messages without returning them.
      const { value: oldest } = await this.rookery.readStream(topic, 'earliest', 1).next()
      const isComplete = !oldest || first <= oldest.offset
      if (isComplete || isEnough(found)) return { found, isComplete }
    }
  }
}

/**
 * @param {Omit<StreamRecord, 'offset'>} record
 * @returns {{ from: string, copyTo?: string, entry: Entry } | undefined}
 */
export function parse({ topic, payload, properties }) {
  const message = decodeStamped(topic, payload, properties)
  if (!message || message.items[0].kind === TYPING) return undefined
  const { at, from, items, copyTo } = message
  const [{ kind, co }] = items
  if (kind === RECEIVED) return { from, copyTo, entry: { received: { [from]: co } } }
  if (kind === READ) return { from, copyTo, entry: { read: { [from]: co } } }
  if (kind === RECALL) return { from, copyTo, entry: { gone: co, from } }
  return { from, copyTo, entry: { id: idOf(properties.id, payload), at, from, items } }
}

/**
 * Deduplicates messages, and applies recalls and receipts.
 * @param {Entry[]} entries
 * @param {string} [before]
 * @param {boolean} [isComplete] false: there may be older entries
 */
function page(entries, before, isComplete = true) {
  const recalled = new Set(entries.filter(({ gone }) => gone).map(({ gone, from }) => `${gone} ${from}`))
  /** @type {Map<string, Message>} */
  const unique = new Map()
  /** @type {{ received: Marks, read: Marks }} */
  const marks = { received: {}, read: {} }
  for (const { id, at = 0, from = '', items = [], ...receipts } of entries) {
    // Senders choose ids, so an id identifies a message only together with its sender.
    const key = `${id} ${from}`
    const isWanted = id && !(before && id >= before) && !unique.has(key)
    if (isWanted) unique.set(key, { id, at, from, items: recalled.has(key) ? [] : items })
    for (const kind of /** @type {const} */ (['received', 'read'])) {
      for (const [uid, id] of Object.entries(receipts[kind] ?? {})) if (!(marks[kind][uid] > id)) marks[kind][uid] = id
    }
  }
  const messages = [...unique].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, message]) => message)
  return { messages: messages.slice(-PAGE_SIZE), ...marks, more: unique.size > PAGE_SIZE || !isComplete }
}
