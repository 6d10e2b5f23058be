export { ChatClient } from './client.js'
export { Conversation } from './conversation.js'
export { ChatError } from './error.js'

/** @typedef {import('./client.js').Options} Options */
/** @typedef {import('./connection.js').Status} Status */
/** @typedef {import('./formats.js').Item} Item */
/** @typedef {import('./records.js').Entry} Entry */
/** @typedef {import('./store.js').KeyValueStorage} KeyValueStorage */
/** @typedef {import('./timeline.js').Message} Message */
