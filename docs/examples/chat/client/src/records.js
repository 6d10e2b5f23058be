// Interprets the stream's records.

import { decodeStamped, idOf, isId, READ, RECALL, RECEIVED, TYPING } from './formats.js'

/** @typedef {import('./reader.js').StreamRecord} StreamRecord */
/**
 * A message, the recall of a message, or receipts.
 * @typedef {object} Entry
 * @property {string} [id]
 * @property {string} [gone] the ID of the recalled message
 * @property {string} [from]
 * @property {number} [at] in Unix seconds
 * @property {import('./formats.js').Item[]} [items]
 * @property {number} [offset] of the message's record, unless it predates the stream
 * @property {number} [position] the offset by which the message is ordered
 * @property {Record<string, string>} [received] the ID of a message, by user
 * @property {Record<string, string>} [read] likewise
 */

/**
 * @param {StreamRecord} record
 * @returns {{ key: string, from: string, copyTo?: string, entry: Entry } | undefined} `key` is the conversation, as the
 *   topic's subscribers see it
 */
export function parse({ topic, payload, properties, offset }) {
  const message = decodeStamped(topic, payload, properties)
  if (!message || message.items[0].kind === TYPING) return undefined
  const { from, items, copyTo } = message
  const [, , , , which, name] = topic.split('/')
  const origin = { key: which === 'g' ? `g/${name}` : `u/${copyTo ?? from}`, from, copyTo }
  const [{ kind, co }] = items
  if (kind === RECEIVED) return { ...origin, entry: { received: { [from]: co } } }
  if (kind === READ) return { ...origin, entry: { read: { [from]: co } } }
  // A sender may name an earlier offset, but never a later one.
  const named = Number(properties.position)
  const position = Number.isInteger(named) && named >= 0 && named < (offset ?? 0) ? named : undefined
  if (kind === RECALL) {
    if (!isId(co)) return undefined
    return { ...origin, entry: { gone: co, from, ...(position !== undefined && { position, at: message.at }) } }
  }
  const at = properties.ts ? Math.floor(Number(properties.ts) / 1e6) : message.at
  const entry = { id: idOf(properties.id, payload), at, from, items, offset }
  // The two users of a direct conversation read different topics, so both order by the offset of the sender's copy.
  const isOriginal = which === 'u' && !copyTo
  return { ...origin, entry: { ...entry, position: isOriginal ? (position ?? offset) : offset } }
}

/**
 * Parses a delivery receipt, which a flow publishes when the receiver acknowledges a direct message.
 * @param {StreamRecord} record
 * @returns {{ key: string, entry: Entry } | undefined}
 */
export function parseDelivery({ topic, payload }) {
  if (topic.split('/')[3] !== 'delivered') return undefined
  try {
    const { receiver, message } = JSON.parse(new TextDecoder().decode(payload))
    return { key: `u/${receiver}`, entry: { received: { [receiver]: String(message) } } }
  } catch {
    return undefined
  }
}
