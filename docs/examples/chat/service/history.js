// The history that devices cannot read from the stream themselves, and the agent's lookups. The HTTP API applies no ACL,
// so callers must check that the user is a participant.

import { parse } from '../client/src/records.js'

/** @typedef {import('../client/src/records.js').Entry} Entry */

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
      for await (const record of this.rookery.readStream(`/e/${org}/im/${key}`, `offset:${offset}`)) {
        const parsed = parse(record)
        if (parsed?.from === uid && !parsed.copyTo && !('id' in record.properties)) entries.push(parsed.entry)
      }
    }
    return applyRecalls(entries)
  }

  /**
   * The items of this sender's message, and the offsets of all its records: the original, retransmissions, and the copies
   * for the sender's other devices.
   * @param {string} org
   * @param {string} from
   * @param {string} key
   * @param {string} id
   */
  async find(org, from, key, id) {
    const archived = (await this.archive.read(org, from, key)).find((entry) => entry.id === id && entry.from === from)
    const items = []
    const offsets = []
    for (const name of new Set(key.startsWith('u/') ? [key, `u/${from}`] : [key])) {
      for await (const record of this.rookery.readStream(`/e/${org}/im/${name}`, 'earliest')) {
        const parsed = parse(record)
        if (parsed?.from !== from || parsed.entry.id !== id) continue
        if ((parsed.copyTo ? `u/${parsed.copyTo}` : name) !== key) continue
        items.push(...(parsed.entry.items ?? []))
        offsets.push(record.offset)
      }
    }
    return { items: archived?.items ?? items, isArchived: Boolean(archived), offsets }
  }
}

/**
 * Removes the content of the messages that their senders have recalled.
 * @param {Entry[]} entries
 * @returns {Entry[]}
 */
function applyRecalls(entries) {
  const recalled = new Set(entries.flatMap(({ gone, from }) => (gone ? [`${gone} ${from}`] : [])))
  return entries.map((entry) =>
    entry.id && recalled.has(`${entry.id} ${entry.from}`) ? { ...entry, items: [] } : entry
  )
}
