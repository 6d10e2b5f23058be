// The login and the directory in this browser's storage. The chat client stores the messages and the outbox.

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
  }
}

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
    // The storage is full or disabled, so the next visit starts with the login.
  }
}
