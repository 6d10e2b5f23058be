// What the page asks the service beside the broker.

import { store } from './store.js'

/** @typedef {import('./store.js').Login} Login */
/** @typedef {{ name: string, members: string[], owner: string }} Group */
/**
 * @typedef {object} Seen
 * @property {string} organisation
 * @property {Record<string, string>} people names by id
 * @property {Record<string, Group>} groups
 * @property {string[]} nodes
 * @property {string} [media] the media server's URL; empty: this origin
 * @property {number} now
 */

/** The service says no; `status` is that of HTTP. */
export class Refused extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message)
    this.status = status
  }
}

export const service = {
  /**
   * @param {string} login
   * @param {string} password
   * @returns {Promise<Login>}
   */
  logIn: (login, password) => call('POST', 'login', JSON.stringify({ login, password, device: 'web' })),

  logOut: () => call('POST', 'logout'),

  /** @returns {Promise<Seen>} */
  me: () => call('GET', 'me'),

  /** The direct conversations that have messages from before the stream. @returns {Promise<string[]>} */
  archived: () => call('GET', 'archived'),

  /**
   * The entries of a conversation that this device cannot read from the stream.
   * @param {string} key
   * @param {number} offset how far back it has read
   * @returns {Promise<import('rookery-chat-client').Entry[]>}
   */
  backfill: (key, offset) => call('GET', `backfill?${new URLSearchParams({ of: key, offset: String(offset) })}`),

  /**
   * @param {string} name
   * @param {string[]} members
   * @returns {Promise<{ gid: string }>}
   */
  addGroup: (name, members) => call('POST', 'groups', JSON.stringify({ name, members })),

  /**
   * @param {string} gid
   * @param {{ add?: string[], remove?: string[] }} change
   */
  changeGroup: (gid, change) => call('POST', `groups/${gid}`, JSON.stringify(change)),

  /**
   * @param {string} media the media server's URL
   * @param {File} file
   * @returns {Promise<{ url: string, size: number }>}
   */
  upload: (media, file) => call('POST', `files?${new URLSearchParams({ name: file.name })}`, file, media || 'api')
}

/**
 * @param {string} method
 * @param {string} path
 * @param {BodyInit} [body]
 * @param {string} [base]
 */
async function call(method, path, body, base = 'api') {
  const token = store.login?.token
  const headers = /** @type {Record<string, string>} */ (token ? { authorization: `Bearer ${token}` } : {})
  const response = await fetch(`${base}/${path}`, { method, headers, body })
  if (response.status === 204) return undefined
  const answer = await response.json()
  if (!response.ok) throw new Refused(answer.error, response.status)
  return answer
}
