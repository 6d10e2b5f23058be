// The work queue's worker. Jobs wait in the cluster while the service is down, and may run twice, so each is idempotent.

import { connect } from 'mqtt'
import { endpoints } from '../page/endpoints.js'
import { CONTACTS_CHANGED, DEVICE_KINDS, decodeMessage, encodeNotice, fileId, PRESENCE } from '../page/formats.js'
import { AGENT_USER } from './access.js'
import { QUEUE } from './provision.js'

/** The PUBACK reason code that makes the broker retry a job. */
const UNSPECIFIED_ERROR = 0x80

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
      resubscribe: false,
      customHandleAcks: (topic, payload, { properties }, acknowledge) => {
        const { 'job-id': id, attempt } = properties?.userProperties ?? {}
        const { stream } = this.client
        this.#lastJob = this.#lastJob.then(async () => {
          let code = 0
          await this.#run(topic, payload, attempt !== '1').catch((error) => {
            console.error(`Job ${id} on ${topic} failed in attempt ${attempt}: ${error.message}`)
            code = UNSPECIFIED_ERROR
          })
          // On a newer connection, the packet id may belong to another job. The broker redelivers this one.
          if (this.client.connected && this.client.stream === stream) acknowledge(code)
        })
      }
    })
    this.client.on('error', (error) => console.error(`The agent is reconnecting: ${error.message || error}`))
    this.client.on('connect', () => {
      this.client.subscribe(`$queue/${QUEUE}`, { qos: 1 }, (error) => {
        if (error) console.error(`The agent cannot subscribe to ${QUEUE}: ${error.message}`)
      })
    })
  }

  stop() {
    this.client.end(true)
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
    else if (topic === 'chat/jobs/recall') await this.#deleteFiles(job)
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
  async #deleteFiles({ topic, sender, to, message }) {
    const { history, media } = this.backend
    const [, , org, , kind, name] = topic.split('/')
    const id = decodeMessage(Buffer.from(message, 'base64'))?.items[0]?.co
    const isCopy = kind === 'u' && name === sender && typeof to === 'string'
    if (!sender || !id || isCopy || !/^[\w-]{1,64}$/.test(name)) return
    const { items, isArchived } = await history.find(org, sender, `${kind}/${name}`, id)
    for (const file of items.map(fileId)) if (file) await media.delete(file, sender, isArchived)
  }
}
