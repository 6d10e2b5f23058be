// What messages and notices look like on the wire. The example's service and tests use this file too.
// All numbers are big-endian.

// What an item of a message is. The first six have a meaning for every app; those from 16 on are this chat's own.
export const TEXT = 0
export const PICTURE = 1
export const SOUND = 2
export const FILM = 3
export const DOCUMENT = 4
export const SLIDES = 5
/** Its sender is typing. */
export const TYPING = 16
/** A delivery receipt from an app that predates the broker's ticks: `co` and all before it have arrived. */
export const RECEIVED = 17
/** The message with the id `co`, and all before it, have been read. */
export const READ = 18
/** The sender recalls its message with the id `co`. */
export const RECALL = 19

// What a notice says. Only the service and the broker publish these.
/** Another device of the same kind has logged in. */
export const FORCED_OFF = 0x28
/** The contact `uid` has the given `name`, has been `removed`, or has left the group `gid`. */
export const CONTACTS_CHANGED = 0x30
/** `uid` is online on `devices`, which are indexes into `DEVICE_KINDS`. */
export const PRESENCE = 0x31
/** `uid` has joined the group `gid`. */
export const JOINED_GROUP = 0x37

/**
 * An item: `co` is a text or the address of a file, `fn` the name of the file, `ml` its size in bytes.
 * @typedef {{ kind: number, co: string, fn?: string, ml?: number }} Item
 */
/** @typedef {{ at: number, items: Item[], from: string }} Message `at`: seconds since 1970 */
/** @typedef {{ uid?: string, gid?: string, name?: string, removed?: boolean, devices?: number[] }} NoticeBody */
/** @typedef {{ at?: number, type: number, about: NoticeBody }} Notice */

export const ITEMS_MAX = 7
export const DEVICE_KINDS = ['pc', 'phone', 'web']
/** The user property in which the broker stamps the authenticated publisher. */
export const SENDER = 'rookery-username'
/** The stream that records messages and delivery ticks. */
export const STREAM = 'chat'

/**
 * Time (4 bytes), type (1: the lower half is the number of items), then for each item its kind (1), the length of what
 * follows (4) and JSON; at the end the length of the sender's id (1) and the id. The upper half of the type says which
 * kind of client sends to which; as this chat sends to all, it is 0, and nobody reads it.
 * @param {Message} message
 */
export function encodeMessage({ at, items, from }) {
  if (items.length > ITEMS_MAX) throw new RangeError(`a message has at most ${ITEMS_MAX} items, not ${items.length}`)
  const parts = items.map(({ kind, ...about }) => ({ kind, json: utf8(JSON.stringify(about)) }))
  const sender = utf8(from)
  const bytes = new Uint8Array(parts.reduce((sum, { json }) => sum + 5 + json.length, 5 + 1 + sender.length))
  const view = new DataView(bytes.buffer)
  view.setUint32(0, at)
  view.setUint8(4, items.length)
  let offset = 5
  for (const { kind, json } of parts) {
    view.setUint8(offset, kind)
    view.setUint32(offset + 1, json.length)
    bytes.set(json, offset + 5)
    offset += 5 + json.length
  }
  view.setUint8(offset, sender.length)
  bytes.set(sender, offset + 1)
  return bytes
}

/**
 * @param {Uint8Array} bytes
 * @returns {Message | undefined} nothing if the bytes are no message
 */
export function decodeMessage(bytes) {
  try {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    const items = []
    let offset = 5
    for (let left = view.getUint8(4) & 0x0f; left > 0; left--) {
      const end = offset + 5 + view.getUint32(offset + 1)
      if (end > bytes.length) return undefined
      items.push(readItem(view.getUint8(offset), text(bytes.subarray(offset + 5, end))))
      offset = end
    }
    const end = offset + 1 + view.getUint8(offset)
    if (items.length > ITEMS_MAX || end !== bytes.length) return undefined
    return { at: view.getUint32(0), items, from: text(bytes.subarray(offset + 1, end)) }
  } catch {
    return undefined
  }
}

/**
 * Decodes a received message. Its sender is the broker's stamp, whatever the payload claims.
 * @param {string} topic
 * @param {Uint8Array} bytes
 * @param {Record<string, unknown>} properties
 * @returns {(Message & { copyTo?: string }) | undefined} undefined if it is malformed, empty or not stamped. `copyTo` is
 *   the receiver, if this is the copy for the sender's other devices
 */
export function decodeStamped(topic, bytes, { [SENDER]: from, to }) {
  const message = decodeMessage(bytes)
  if (!message?.items.length || typeof from !== 'string') return undefined
  const isCopy = typeof to === 'string' && topic.endsWith(`/u/${from}`)
  return { ...message, from, ...(isCopy && { copyTo: to }) }
}

/**
 * The id of the media server's file that an item refers to, if any.
 * @param {Item} item
 */
export const fileId = ({ kind, co }) => (kind === TEXT ? undefined : /^\/files\/([0-9a-f]{32})\/[^/\\]+$/.exec(co)?.[1])

/**
 * Time (4 bytes), type (1), JSON.
 * @param {Notice} notice
 */
export function encodeNotice({ at = Math.floor(Date.now() / 1000), type, about }) {
  const json = utf8(JSON.stringify(about))
  const bytes = new Uint8Array(5 + json.length)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, at)
  view.setUint8(4, type)
  bytes.set(json, 5)
  return bytes
}

/**
 * @param {Uint8Array} bytes
 * @returns {Notice | undefined}
 */
export function decodeNotice(bytes) {
  try {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    const about = bytes.length > 5 ? JSON.parse(text(bytes.subarray(5))) : {}
    return { at: view.getUint32(0), type: view.getUint8(4), about }
  } catch {
    return undefined
  }
}

/**
 * A new message ID. It starts with the time, by which clients from before 0.4 order messages.
 * @param {number} now milliseconds since 1970
 */
export function newId(now) {
  const random = crypto.getRandomValues(new Uint32Array(1))[0] % 36 ** 4
  return now.toString(36).padStart(9, '0') + random.toString(36).padStart(4, '0')
}

/**
 * @param {unknown} id
 * @returns {id is string}
 */
export const isId = (id) => typeof id === 'string' && /^[0-9a-z]{13}$/.test(id)

/** The time in a message id, in milliseconds since 1970. @param {string} id */
export const timeOf = (id) => Number.parseInt(id.slice(0, 9), 36)

/**
 * The id that comes with a message, or one made of its content: clients of MQTT 3.1.1 cannot send one.
 * @param {unknown} given
 * @param {Uint8Array} bytes
 */
export function idOf(given, bytes) {
  if (isId(given)) return given
  const seconds = new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getUint32(0)
  const hash = bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193) >>> 0, 0x811c9dc5)
  return (seconds * 1000).toString(36).padStart(9, '0') + (hash % 36 ** 4).toString(36).padStart(4, '0')
}

/**
 * @param {number} kind
 * @param {string} json
 * @returns {Item}
 */
function readItem(kind, json) {
  const { co, fn, ml } = JSON.parse(json)
  return {
    kind,
    co: typeof co === 'string' ? co : '',
    ...(typeof fn === 'string' && { fn }),
    ...(typeof ml === 'number' && { ml })
  }
}

/** @param {string} text */
const utf8 = (text) => new TextEncoder().encode(text)
/** @param {Uint8Array} bytes */
const text = (bytes) => new TextDecoder('utf-8', { fatal: true }).decode(bytes)
