// Converts what the page of release 0.3 left in this browser: one item per conversation, including its unsent messages.

import { nameOf } from 'rookery-chat-client/outbox.js'
import { Store } from 'rookery-chat-client/store.js'

/** @typedef {import('rookery-chat-client/timeline.js').Row & { state?: 'sending' | 'recalling' | 'refused' }} OldMessage */

/** @param {import('./store.js').Login} login */
export function upgradeStorage({ org, uid }) {
  const store = new Store(localStorage, { org, user: uid }, console.error)
  let sequence = 0
  for (const name of Object.keys(localStorage).filter((name) => name.startsWith('of:'))) {
    /** @type {{ key: string, messages: OldMessage[], received: Record<string, string>, read: Record<string, string> }} */
    const { key, messages, received, read } = JSON.parse(String(localStorage.getItem(name)))
    let isConverted = true
    for (const { id, at, items, state } of messages.filter(({ state }) => state)) {
      const error = state === 'refused' ? 'the broker refused it' : undefined
      /** @type {import('rookery-chat-client/outbox.js').Pending} */
      const pending = { type: 'recall', key, id, at, sequence: sequence++, error }
      if (items.length) Object.assign(pending, { type: 'message', items })
      if (!store.write('outbox', nameOf(pending), pending)) isConverted = false
    }
    // A message whose recall is pending has been sent.
    const sent = messages.filter(({ state, items }) => !state || !items.length).map(({ state, ...row }) => row)
    if (isConverted && store.write('conversation', key, { messages: sent, received, read }))
      localStorage.removeItem(name)
  }
}
