// History that earlier releases stored before there was a stream: a JSON Lines file per conversation, read in place.
// A new installation has none.
//
// To upgrade, first upgrade all nodes and set `clients.sender_stamps`. The files need no conversion. At its first start,
// the service drains and removes the flow `chat-history`, and deletes the media of recalled messages. Their text stays
// in the files, and in the stream until `rookery stream purge chat --offset N` erases it.
//
// Apps that called `GET /api/history` must read the stream instead, over MQTT 5.0 to get the sender stamps. They need
// `delivered/{uid}` and `typing/…` for receipts and typing indicators, and can still subscribe to `$presence/users/{uid}`
// in organizations of up to 1,000 people.

import { appendFile, mkdir, readdir, readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { fileId, SENDER } from '../client/src/formats.js'
import { parse } from '../client/src/records.js'
import { ifMissing } from './http.js'

/** @typedef {import('../client/src/records.js').Entry} Entry */

const FLOW = 'chat-history'
const DRAIN_TIMEOUT_MS = 30_000

export class Archive {
  /** @param {string} folder */
  constructor(folder) {
    this.folder = folder
  }

  /**
   * @param {string} org
   * @param {string} uid
   * @param {string} key
   * @returns {Promise<Entry[]>}
   */
  read(org, uid, key) {
    return readEntries(this.#file(org, uid, key))
  }

  /**
   * The users with whom `uid` has an archived conversation.
   * @param {string} org
   * @param {string} uid
   */
  async peers(org, uid) {
    const names = await readdir(join(this.folder, encode(org))).catch(ifMissing(/** @type {string[]} */ ([])))
    const pairs = names.map((name) => /^u-(.+)-(.+)\.jsonl$/.exec(name)?.slice(1).map(decodeURIComponent) ?? [])
    return pairs.filter((pair) => pair.includes(uid)).map(([one, other]) => (one === uid ? other : one))
  }

  /**
   * Drains and removes the flow that fed the files. Its backlog has messages that are in neither files nor stream.
   * @param {import('./rookery.js').Rookery} rookery
   * @param {import('./media.js').MediaClient} media
   * @param {string} url of the webhook that calls `append`
   */
  async drainFlow(rookery, media, url) {
    const flow = await rookery.callIfFound('GET', `flows/${FLOW}`)
    if (!flow) return
    // A new FROM stops the intake, and does not filter the backlog.
    const sql = flow.definition.sql.replace('"/e/+/im/#"', '"chat/none"')
    await rookery.call('PUT', `flows/${FLOW}`, { ...flow.definition, sql, to: url, paused: false })
    for (const deadline = Date.now() + DRAIN_TIMEOUT_MS; Date.now() < deadline; await pause(200)) {
      const { jobs, dead_letters } = await rookery.call('GET', `queues/flow:${FLOW}`)
      if (jobs) continue
      await this.#deleteRecalledFiles(media)
      if (dead_letters) break
      await rookery.call('DELETE', `flows/${FLOW}`)
      return
    }
    console.error(`The flow ${FLOW} still has messages and is kept until the next start: see rookery flow show ${FLOW}`)
  }

  /** @param {{ topic: string, clientid: string, id?: string, to?: string, payload: string }[]} rows of the flow */
  async append(rows) {
    for (const { topic, clientid, payload, ...properties } of rows) {
      const [, , org, , kind, name] = topic.split('/')
      // These messages have no stamp, but `auth.client_ids` made each client id start with its user.
      const stamped = { ...properties, [SENDER]: clientid.split(':')[0] }
      const parsed = parse({ topic, payload: Buffer.from(payload, 'base64'), properties: stamped })
      if (!parsed || parsed.copyTo || !/^[\w-]{1,64}$/.test(name)) continue
      const file = this.#file(org, parsed.from, `${kind}/${name}`)
      await mkdir(dirname(file), { recursive: true })
      await appendFile(file, `\n${JSON.stringify(parsed.entry)}`, { flush: true })
    }
  }

  /**
   * Records the recall of an archived message, so that the backfill omits its content.
   * @param {string} org
   * @param {string} from
   * @param {string} key
   * @param {string} id
   */
  async recall(org, from, key, id) {
    const file = this.#file(org, from, key)
    if ((await readEntries(file)).some((entry) => entry.gone === id && entry.from === from)) return
    await appendFile(file, `\n${JSON.stringify({ gone: id, from })}`, { flush: true })
  }

  /** Earlier releases kept the files of recalled messages. @param {import('./media.js').MediaClient} media */
  async #deleteRecalledFiles(media) {
    for (const name of await readdir(this.folder, { recursive: true }).catch(ifMissing([]))) {
      const entries = name.endsWith('.jsonl') ? await readEntries(join(this.folder, name)) : []
      for (const { gone, from = '' } of entries.filter(({ gone }) => gone)) {
        const items = entries.find((entry) => entry.id === gone && entry.from === from)?.items ?? []
        for (const file of items.map(fileId)) if (file) await media.delete(file, from, true)
      }
    }
  }

  /**
   * @param {string} org
   * @param {string} uid
   * @param {string} key
   */
  #file(org, uid, key) {
    const [kind, name] = key.split('/')
    const stem = kind === 'g' ? `g-${encode(name)}` : `u-${[uid, name].map(encode).sort().join('-')}`
    return join(this.folder, encode(org), `${stem}.jsonl`)
  }
}

/**
 * @param {string} file
 * @returns {Promise<Entry[]>}
 */
async function readEntries(file) {
  const text = await readFile(file, 'utf8').catch(ifMissing(''))
  return text.split('\n').flatMap((line) => {
    try {
      return [JSON.parse(line)]
    } catch {
      // Empty, or truncated by a crash.
      return []
    }
  })
}

/** @param {string} name */
const encode = (name) => encodeURIComponent(name).replaceAll('.', '%2E').replaceAll('-', '%2D')
