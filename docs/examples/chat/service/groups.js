// Keeps the directory's groups and the broker's in step. The broker subscribes every device of a member.

import { CONTACTS_CHANGED, encodeNotice, JOINED_GROUP } from '../client/src/formats.js'
import { Refusal } from './http.js'

export class Groups {
  /** @type {Map<string, Promise<void>>} the latest change of each group */
  #lastChange = new Map()

  /**
   * @param {import('./directory.js').Directory} directory
   * @param {import('./rookery.js').Rookery} rookery
   */
  constructor(directory, rookery) {
    this.directory = directory
    this.rookery = rookery
  }

  /** The cluster may be new, or may have missed a change. */
  async sync() {
    for (const [org, { groups }] of Object.entries(this.directory.organisations)) {
      for (const [gid, { members }] of Object.entries(groups)) await this.#define(org, gid, members)
    }
  }

  /**
   * @param {string} org
   * @param {string} name
   * @param {string[]} uids the owner first
   */
  async create(org, name, uids) {
    const gid = await this.directory.addGroup(org, name, uids)
    const { members } = this.directory.organisations[org].groups[gid]
    await this.#define(org, gid, members)
    for (const uid of members) await this.#notify(org, `g/${gid}`, JOINED_GROUP, { gid, uid })
    return gid
  }

  /**
   * Serializes the changes of a group: interleaved ones could leave the broker with a member that the directory lacks.
   * @param {string} org
   * @param {string} gid
   * @param {string} by a member
   * @param {{ add: string[], remove: string[] }} change
   */
  change(org, gid, by, change) {
    const apply = () => this.#apply(org, gid, by, change)
    const result = (this.#lastChange.get(gid) ?? Promise.resolve()).then(apply, apply)
    this.#lastChange.set(gid, result)
    return result
  }

  /**
   * @param {string} org
   * @param {string} gid
   * @param {string} by
   * @param {{ add: string[], remove: string[] }} change
   */
  async #apply(org, gid, by, { add, remove }) {
    const { members } = this.directory.organisations[org].groups[gid]
    // An earlier change may have removed the caller while this one waited.
    if (!members.includes(by)) throw new Refusal(404, 'you are in no such group')
    const left = members.filter((uid) => remove.includes(uid))
    if (by !== members[0] && left.some((uid) => uid !== by)) {
      throw new Refusal(403, "only the group's owner can remove other members")
    }
    const after = this.directory.validMembers(org, [...members, ...add], remove)
    const joined = after.filter((uid) => !members.includes(uid))
    // The broker loses members first and gains them last, so a failure never leaves it granting more than the directory.
    if (left.length) await this.rookery.call('POST', `groups/${gid}/members`, { remove: left })
    await this.directory.changeGroup(org, gid, { add: joined, remove: left })
    const added = after.filter((uid) => add.includes(uid))
    if (added.length) await this.rookery.call('POST', `groups/${gid}/members`, { add: added })
    for (const uid of joined) await this.#notify(org, `g/${gid}`, JOINED_GROUP, { gid, uid })
    for (const uid of left) {
      for (const to of [`g/${gid}`, `u/${uid}`]) await this.#notify(org, to, CONTACTS_CHANGED, { gid, uid })
    }
  }

  /**
   * @param {string} org
   * @param {string} gid
   * @param {string[]} members
   */
  async #define(org, gid, members) {
    const [im, typing, notice] = ['im', 'typing', 'notice'].map((area) => `/e/${org}/${area}/g/\${group}`)
    const subscriptions = [{ filter: im, no_local: true }, { filter: typing, qos: 0, no_local: true }, notice]
    await this.rookery.call('PUT', `groups/${gid}`, { subscriptions })
    await this.rookery.call('POST', `groups/${gid}/members`, { add: members })
  }

  /**
   * @param {string} org
   * @param {string} to
   * @param {number} type
   * @param {{ gid: string, uid: string }} about
   */
  #notify(org, to, type, about) {
    return this.rookery.publish(`/e/${org}/notice/${to}`, encodeNotice({ type, about }))
  }
}
