// What is known of one conversation. Messages are in the order of their ids; marks say how far somebody has come.

/** @typedef {import('./formats.js').Item} Item */
/**
 * `items` is empty if the message was recalled. It has a `state` until the broker has acknowledged it, or its recall.
 * @typedef {{ id: string, at: number, from: string, items: Item[], state?: 'sending' | 'recalling' | 'refused' }} Message
 */
/** For each person the id of a message. @typedef {Record<string, string>} Marks */
/**
 * @typedef {object} Conversation
 * @property {string} key `u/UID` or `g/GID`
 * @property {Message[]} messages
 * @property {Marks} received
 * @property {Marks} read
 * @property {boolean} more the history has older messages
 * @property {Record<string, number>} typing until when, for each person
 */
/** A page of the history. @typedef {Pick<Conversation, 'messages' | 'received' | 'read' | 'more'>} Past */

/**
 * @param {string} key
 * @returns {Conversation}
 */
export const empty = (key) => ({ key, messages: [], received: {}, read: {}, more: false, typing: {} })

/**
 * Inserts a message in order. Duplicates are dropped, and a recalled message stays recalled.
 * @param {Conversation} conversation
 * @param {Message} message
 */
export function insert({ messages }, message) {
  const after = messages.findLastIndex((other) => identity(other) <= identity(message))
  const known = messages[after]
  if (!known || identity(known) !== identity(message)) messages.splice(after + 1, 0, message)
  else if (!message.items.length) known.items = []
}

/**
 * Senders choose ids, so an id identifies a message only together with its sender.
 * @param {Pick<Message, 'id' | 'from'>} message
 */
export const identity = ({ id, from }) => `${id} ${from}`

/**
 * @param {Conversation} conversation
 * @param {string} id
 * @param {string} from the sender of the recall, who must have sent the message too
 */
export function recall({ messages }, id, from) {
  const message = messages.find((message) => message.id === id && message.from === from)
  if (message) message.items = []
}

/**
 * Adds a page of the history.
 * @param {Conversation} conversation
 * @param {Past} past
 */
export function merge(conversation, { messages, received, read, more }) {
  const sent = conversation.messages.filter(({ state }) => !state)
  // A recalled message may be far older than the rest of the page.
  const first = messages.find(({ items }) => items.length) ?? messages[0]
  // This device was away for so long that messages between are missing: it begins with the new ones.
  const isGap = more && messages.length > 0 && sent.length > 0 && sent[sent.length - 1].id < first.id
  if (isGap) conversation.messages = conversation.messages.filter(({ state }) => state)
  if (isGap || !sent.length || messages[0]?.id <= sent[0].id) conversation.more = more
  for (const message of messages) insert(conversation, message)
  for (const [uid, id] of Object.entries(received)) raise(conversation.received, uid, id)
  for (const [uid, id] of Object.entries(read)) raise(conversation.read, uid, id)
}

/**
 * Marks only go forward.
 * @param {Marks} marks
 * @param {string} uid
 * @param {string} id
 */
export function raise(marks, uid, id) {
  if (!(marks[uid] >= id)) marks[uid] = id
}

/**
 * @param {Conversation} conversation
 * @param {string} me
 */
export function unread({ messages, read }, me) {
  return messages.filter(({ from, id, items }) => from !== me && items.length > 0 && !(read[me] >= id)).length
}

/**
 * The last message that somebody else has sent.
 * @param {Conversation} conversation
 * @param {string} me
 */
export const lastOfOthers = ({ messages }, me) => messages.findLast(({ from }) => from !== me)

/**
 * Who has a message, by these marks, without its sender.
 * @param {Marks} marks
 * @param {Message} message
 */
export const reached = (marks, message) =>
  Object.keys(marks).filter((uid) => uid !== message.from && marks[uid] >= message.id)
