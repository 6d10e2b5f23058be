// The history that devices cannot read from the stream themselves, and the agent's lookups. The HTTP API applies no ACL,
// so callers must check that the user is a participant.

import { applyRecalls, parse } from '../page/history.js'

/** @typedef {import('../page/history.js').Entry} Entry */

export class History {
  /**
   * @param {import('./rookery.js').Rookery} rookery
   * @param {import('./archive.js').Archive} archive
   */
  constructor(rookery, archive) {
    this.rookery = rookery
    this.archive = archive
  }

  /**
   * The archive, and the user's own direct messages from MQTT 3.1.1 apps. These apps cannot set user properties, so their
   * messages have no `id` and no copy: they are only in the receiver's inbox.
   * @param {string} org
   * @param {string} uid
   * @param {string} key `u/UID` or `g/GID`
   * @param {number} offset how far back the device has read; 0 includes the archive
   */
  async backfill(org, uid, key, offset) {
    const entries = offset ? [] : await this.archive.read(org, uid, key)
    if (key.startsWith('u/')) {
      for await (const { entry, hasId } of this.#sent(org, uid, key, `offset:${offset}`))
        if (!hasId) entries.push(entry)
    }
    return applyRecalls(entries)
  }

  /**
   * A message of this sender as it was sent, even if it has been recalled.
   * @param {string} org
   * @param {string} from
   * @param {string} key
   * @param {string} id
   */
  async find(org, from, key, id) {
    const archived = (await this.archive.read(org, from, key)).find((entry) => entry.id === id && entry.from === from)
    if (archived) return { items: archived.items ?? [], isArchived: true }
    // Most recalls are of recent messages.
    for (const start of ['last:1000', 'earliest']) {
      for await (const { entry } of this.#sent(org, from, key, start)) {
        if (entry.id === id) return { items: entry.items ?? [], isArchived: false }
      }
    }
    return { items: [], isArchived: false }
  }

  /**
   * What a user has published to a conversation, without the copies for their other devices.
   * @param {string} org
   * @param {string} from
   * @param {string} key
   * @param {string} start
   * @returns {AsyncGenerator<{ entry: Entry, hasId: boolean }>}
   */
  async *#sent(org, from, key, start) {
    for await (const record of this.rookery.readStream(`/e/${org}/im/${key}`, start)) {
      const parsed = parse(record)
      if (parsed?.from === from && !parsed.copyTo) yield { entry: parsed.entry, hasId: 'id' in record.properties }
    }
  }
}
