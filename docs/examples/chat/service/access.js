// The answer to `auth.http`: who a client is, its ACL, and the subscriptions that the broker makes for it.

import { isSecret } from './http.js'
import { JOBS } from './provision.js'

/** Not a valid user id, so no person can have it. */
export const AGENT_USER = 'chat.agent'
/** The broker accepts answers of up to 64 KiB. */
const PRESENCE_USERS_MAX = 1_000

/**
 * @param {import('./directory.js').Directory} directory
 * @param {string} secret
 * @param {{ client_id?: string, username?: string, password?: string }} login
 */
export function authenticate(directory, secret, { client_id, username, password }) {
  if (username === AGENT_USER && isSecret(password, secret)) {
    return { result: 'allow', acl: [`allow consume ${JOBS}`, 'deny any #'] }
  }
  const device = directory.device(password)
  if (!device || device.clientid !== client_id) return { result: 'deny' }
  const { org, uid } = device
  const topics = (/** @type {string[]} */ ...names) => names.map((name) => `/e/${org}/${name}`)
  // The broker resolves `${group}` against the current membership.
  const shared = topics(`im/g/\${group}`, `typing/g/\${group}`)
  const [inbox, typing, ...own] = topics(
    `im/u/${uid}`,
    `typing/u/${uid}`,
    `delivered/${uid}`,
    `notice/u/${uid}`,
    'notice/all'
  )
  const readable = [inbox, typing, ...own, ...shared, ...topics(`notice/g/\${group}`, 'notice/p/+')]
  // For apps that predate notice 0x31. `$presence/users/+` would expose other organisations.
  const colleagues = Object.keys(directory.organisations[org].people)
  if (colleagues.length <= PRESENCE_USERS_MAX) readable.push(...colleagues.map((uid) => `$presence/users/${uid}`))
  return {
    result: 'allow',
    username: uid,
    device: device.device,
    // For `clients.replaced_topic`.
    claims: { org },
    acl: [
      // The stream needs no rule: a reader gets only the topics that the device may subscribe to.
      `allow publish ${[...topics('im/u/+', 'typing/u/+'), ...shared].join(' ')}`,
      `allow subscribe ${readable.join(' ')}`,
      'deny any #'
    ],
    subscriptions: [{ filter: inbox, no_local: true }, { filter: typing, qos: 0 }, ...own]
  }
}
