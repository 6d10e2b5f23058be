// The work queue's worker. Jobs wait in the cluster while the service is down, and may run twice, so each is idempotent.

import { connect } from 'mqtt'
import { CONTACTS_CHANGED, DEVICE_KINDS, decodeMessage, encodeNotice, fileId, PRESENCE } from '../client/src/formats.js'
import { AGENT_USER } from './access.js'
import { endpoints } from './endpoints.js'
import { QUEUE } from './provision.js'

export class Agent {
  /** Jobs run one at a time, also across reconnects. */
  #lastJob = Promise.resolve()

  /**
   * @param {string[]} nodes WebSocket addresses
   * @param {string} secret
   * @param {import('./server.js').Backend} backend
   */
  constructor(nodes, secret, backend) {
    this.backend = backend
    this.client = connect({
      ...endpoints(nodes),
      protocolVersion: 5,
      clientId: `${AGENT_USER}:${crypto.randomUUID()}`,
      username: AGENT_USER,
      password: secret,
      connectTimeout: 5_000,
      reconnectOnConnackError: true,
      resubscribe: false
    })
    this.client.on('message', (topic, payload) => {
      const { stream } = this.client
      this.#lastJob = this.#lastJob.then(async () => {
        // The broker redelivers the prefetched jobs of a lost connection.
        if (this.client.connected && this.client.stream === stream) await this.#handle(topic, payload)
      })
    })
    this.client.on('error', (error) => console.error(`The agent is reconnecting: ${error.message || error}`))
    this.client.on('connect', () => {
      this.client.subscribe(`$worker/${QUEUE}/#`, { qos: 1 }, (error) => {
        if (error) console.error(`The agent cannot subscribe to ${QUEUE}: ${error.message}`)
      })
    })
  }

  stop() {
    this.client.end(true)
  }

  /**
   * Runs a job, and answers `done` or `retry`.
   * @param {string} jobTopic `$worker/QUEUE/JOB-ID/ATTEMPT/TOPIC`
   * @param {Buffer} payload
   */
  async #handle(jobTopic, payload) {
    const [, , id, attempt, ...levels] = jobTopic.split('/')
    const topic = levels.join('/')
    const [verb, reason] = await this.#run(topic, payload, attempt !== '1').then(
      () => ['done', ''],
      (error) => {
        console.error(`Job ${id} on ${topic} failed in attempt ${attempt}: ${error.message}`)
        return ['retry', String(error.message)]
      }
    )
    this.client.publish(`${jobTopic}/${verb}`, reason, { qos: 1 }, (error) => {
      if (error) console.error(`The agent cannot answer job ${id} with ${verb}: ${error.message}`)
    })
  }

  /**
   * @param {string} topic
   * @param {Buffer} payload
   * @param {boolean} isRetry
   */
  async #run(topic, payload, isRetry) {
    // The parser's own error would quote the payload, which may have a password.
    const job = await new Response(payload.toString()).json().catch(() => undefined)
    if (!job) throw new Error('the payload is not a JSON object')
    if (topic === 'chat/jobs/person') await this.#updatePerson(job)
    else if (topic === 'chat/jobs/presence') await this.#announcePresence(job, isRetry)
    else if (topic === 'chat/jobs/recall') await this.#recall(job)
    else throw new Error('unknown job: the topics are chat/jobs/person, chat/jobs/presence and chat/jobs/recall')
  }

  /** @param {import('./directory.js').PersonChange} change */
  async #updatePerson(change) {
    const { directory, groups, rookery } = this.backend
    const { org, uid } = change
    const { name, removed } = await directory.updatePerson(change)
    if (removed) {
      const { clients } = await rookery.call('GET', `users/${uid}/presence`)
      for (const { clientid } of clients) await rookery.callIfFound('DELETE', `clients/${encodeURIComponent(clientid)}`)
      for (const gid of Object.keys(directory.groupsOf(org, uid))) {
        await groups.change(org, gid, uid, { add: [], remove: [uid] })
      }
    }
    const about = removed ? { uid, removed } : { uid, name }
    await rookery.publish(`/e/${org}/notice/all`, encodeNotice({ type: CONTACTS_CHANGED, about }))
  }

  /**
   * @param {{ uid: string, devices: string[] }} presence
   * @param {boolean} isRetry
   */
  async #announcePresence({ uid, devices }, isRetry) {
    const { directory, rookery } = this.backend
    const org = directory.organisationOf(uid)
    if (!org) return
    // Newer jobs may have overtaken a retry.
    const kinds = isRetry ? (await rookery.call('GET', `users/${uid}/presence`)).devices : devices
    const about = { uid, devices: DEVICE_KINDS.flatMap((kind, code) => (kinds.includes(kind) ? [code] : [])) }
    await rookery.publish(`/e/${org}/notice/p/${uid}`, encodeNotice({ type: PRESENCE, about }), true)
  }

  /** @param {{ topic: string, sender?: string, to?: string, message: string }} recall */
  async #recall({ topic, sender, to, message }) {
    const { history, media, rookery } = this.backend
    const [, , org, , kind, name] = topic.split('/')
    const id = decodeMessage(Buffer.from(message, 'base64'))?.items[0]?.co
    const isCopy = kind === 'u' && name === sender && typeof to === 'string'
    if (!sender || !id || isCopy || !/^[\w-]{1,64}$/.test(name)) return
    const key = `${kind}/${name}`
    const { items, isArchived, offsets } = await history.find(org, sender, key, id)
    for (const file of items.map(fileId)) if (file) await media.delete(file, sender, isArchived)
    if (isArchived) await history.archive.recall(org, sender, key, id)
    // Erase last: a retry needs the message to find its files.
    for (const offset of offsets) await rookery.erase(offset)
  }
}
