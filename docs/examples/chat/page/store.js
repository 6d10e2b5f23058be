// What this browser keeps: who is logged in, the last messages of each conversation, and what is not sent yet. So a page
// that is closed or reloaded at any moment loses nothing, and shows something before it is connected.

const MESSAGES_MAX = 100

/** @typedef {import('./chat.js').Conversation} Conversation */
/** @typedef {{ uid: string, org: string, clientid: string, token: string }} Login */

export const store = {
  /** @returns {Login | undefined} */
  get login() {
    return read('login')
  },

  set login(login) {
    if (login) write('login', login)
    else localStorage.clear()
  },

  /** What the service said last about people and groups. */
  get seen() {
    return read('seen')
  },

  set seen(seen) {
    write('seen', seen)
  },

  /** @returns {Conversation[]} */
  get conversations() {
    return keys('of:').map((name) => ({ ...read(name), typing: {} }))
  },

  /** @param {Conversation} conversation */
  keep({ key, messages, received, read, more }) {
    const last = messages.slice(-MESSAGES_MAX)
    write(`of:${key}`, { key, messages: last, received, read, more: more || last.length < messages.length })
  },

  /** @param {string} key */
  forget(key) {
    localStorage.removeItem(`of:${key}`)
  }
}

/** @param {string} prefix */
const keys = (prefix) => Object.keys(localStorage).filter((name) => name.startsWith(prefix))

/** @param {string} name */
function read(name) {
  const text = localStorage.getItem(name)
  return text ? JSON.parse(text) : undefined
}

/**
 * @param {string} name
 * @param {unknown} value
 */
function write(name, value) {
  try {
    localStorage.setItem(name, JSON.stringify(value))
  } catch {
    // It is full, or this browser keeps nothing. The stream has the history.
  }
}
