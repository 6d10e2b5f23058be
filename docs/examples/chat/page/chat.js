// The page's state around the chat client: the directory, presence and typing indicators.

import { ChatClient } from 'rookery-chat-client'
import * as formats from 'rookery-chat-client/formats.js'
import { Refused, service } from './service.js'
import { store } from './store.js'
import { upgradeStorage } from './upgrade.js'

/** @typedef {import('./service.js').Seen} Seen */
/** @typedef {import('./store.js').Login} Login */

const TYPING_MS = 6_000
/** How often others hear that somebody is still typing. */
const TYPING_EVERY_MS = 3_000
const AGAIN_AFTER_MS = 1_000

const collator = new Intl.Collator()

export class Chat {
  /** @type {Seen} */
  seen = store.seen ?? { organisation: '', people: {}, groups: {}, nodes: [], now: Date.now() }
  /** The kinds of device that each person is online with. @type {Record<string, string[]>} */
  online = {}
  /** Whether the outbox has had a message that a reload would lose. */
  #isStorageFull = false
  #isLoggedOut = false
  /** How far the service's clock is ahead. */
  #ahead = 0
  #lastTyping = 0
  /** When each typing indicator expires, by conversation and user. @type {Record<string, Record<string, number>>} */
  #typing = {}
  /** @type {string[] | undefined} */
  #others

  /**
   * @param {Login} login
   * @param {() => void} changed called after each change
   */
  constructor(login, changed) {
    this.login = login
    this.changed = changed
    upgradeStorage(login)
    this.client = new ChatClient({
      org: login.org,
      user: login.uid,
      password: login.token,
      clientId: login.clientid,
      now: () => Date.now() + this.#ahead,
      backfill: service.backfill
    })
    this.client.on('change', changed)
    this.client.on('error', (error) => {
      // A refused message shows its own error.
      console.error(error)
      this.#isStorageFull ||= error.code === 'storage'
      changed()
    })
    this.client.on('packet', ({ topic, payload, properties }) => this.#receive(topic, payload, properties))
    this.client.on('status', (status) => {
      if (status !== 'connected') this.online = {}
      // Another tab has logged out.
      if (status === 'closed') this.#isLoggedOut = true
      changed()
    })
  }

  get isConnected() {
    return this.client.status === 'connected'
  }

  /** Whether closing the page could lose an unsent message. */
  get hasUnsavedMessages() {
    const isUnsent = (/** @type {{ status: string }} */ { status }) => status === 'sending' || status === 'failed'
    return this.#isStorageFull && this.client.conversations.some(({ messages }) => messages.some(isUnsent))
  }

  /** Why this device is disconnected for good, if it is. */
  get ended() {
    if (this.#isLoggedOut || this.client.status === 'unauthorized') return 'logged out'
    return this.client.status === 'replaced' ? 'replaced' : undefined
  }

  /** Asks the service where the nodes are, and connects. */
  async start() {
    await this.refresh()
    if (this.#isLoggedOut) return
    if (!this.seen.nodes.length) {
      setTimeout(() => void this.start(), AGAIN_AFTER_MS)
      return
    }
    this.client.connect(inOrder(this.seen.nodes))
    // Conversations that predate the stream are listed only once they are loaded. Opening one retries.
    const groups = Object.keys(this.seen.groups).map((gid) => `g/${gid}`)
    for (const key of [...groups, ...(await service.archived().catch(() => []))]) {
      if (!this.knows(key)) continue
      const conversation = this.conversation(key)
      if (!conversation.messages.length) await conversation.load().catch(() => {})
    }
  }

  async logOut() {
    await this.client.logOut()
    await service.logOut().catch(() => {})
    store.login = undefined
  }

  /** Everybody else in the organisation, sorted by name. */
  get others() {
    const { people } = this.seen
    this.#others ??= Object.keys(people)
      .filter((uid) => uid !== this.login.uid)
      .sort((a, b) => collator.compare(people[a], people[b]))
    return this.#others
  }

  /** The media server's URL; empty: this origin. */
  get media() {
    return this.seen.media ? reachable(this.seen.media).replace(/\/$/, '') : ''
  }

  /**
   * Follows the presence of these people only: an organisation may have thousands.
   * @param {string[]} uids
   */
  watch(uids) {
    this.client.watch(uids.map((uid) => `/e/${this.login.org}/notice/p/${uid}`))
  }

  /** Whether the conversation is with a current contact or group. @param {string} key */
  knows(key) {
    return Object.hasOwn(key.startsWith('u/') ? this.seen.people : this.seen.groups, key.slice(2))
  }

  /** @param {string} key */
  conversation(key) {
    return key.startsWith('g/') ? this.client.group(key.slice(2)) : this.client.direct(key.slice(2))
  }

  /** @param {string} key */
  type(key) {
    if (Date.now() - this.#lastTyping < TYPING_EVERY_MS) return
    this.#lastTyping = Date.now()
    const at = Math.floor((Date.now() + this.#ahead) / 1000)
    const payload = formats.encodeMessage({ at, from: this.login.uid, items: [{ kind: formats.TYPING, co: '' }] })
    this.client.signal(`/e/${this.login.org}/typing/${key}`, payload)
  }

  /** A message ends its sender's typing indicator, so the next keystroke must start a new one. */
  stopTyping() {
    this.#lastTyping = 0
  }

  /** @param {string} key */
  typists(key) {
    const expiries = this.#typing[key] ?? {}
    return Object.keys(expiries).filter((uid) => expiries[uid] > Date.now())
  }

  /**
   * @param {string} topic
   * @param {Uint8Array} payload
   * @param {Record<string, unknown>} properties
   */
  #receive(topic, payload, properties) {
    const [, , , area, which, name] = topic.split('/')
    if (area === 'notice') return this.#notice(payload)
    const { from, items = [] } = formats.decodeStamped(topic, payload, properties) ?? {}
    if (!from || from === this.login.uid) return
    const key = which === 'g' ? `g/${name}` : `u/${from}`
    const isTyping = area === 'typing' || items[0].kind === formats.TYPING
    if (!isTyping && items[0].kind > formats.TYPING) return
    this.#typing[key] = { ...this.#typing[key], [from]: isTyping ? Date.now() + TYPING_MS : 0 }
    if (isTyping) setTimeout(this.changed, TYPING_MS)
    this.changed()
  }

  /** @param {Uint8Array} payload */
  #notice(payload) {
    const notice = formats.decodeNotice(payload)
    // The client's status reports a forced logout.
    if (!notice || notice.type === formats.FORCED_OFF) return
    const { uid = '', gid = '', name, removed, devices = [] } = notice.about
    if (notice.type === formats.PRESENCE) this.online[uid] = devices.map((code) => formats.DEVICE_KINDS[code])
    else if (notice.type === formats.CONTACTS_CHANGED && (name || removed)) {
      // The whole organisation gets this notice, so it must not make every device reload the directory.
      const people = { ...this.seen.people }
      if (name) people[uid] = name
      else delete people[uid]
      this.#setSeen({ ...this.seen, people })
    } else {
      // A returning member has missed what was said meanwhile.
      if (notice.type === formats.JOINED_GROUP && uid === this.login.uid) this.client.forgetGroup(gid)
      void this.refresh()
    }
    this.changed()
  }

  /** People or groups are others than before. */
  async refresh() {
    try {
      const seen = await service.me()
      this.#ahead = seen.now - Date.now()
      this.#setSeen(seen)
      for (const { key } of this.client.conversations) {
        if (key.startsWith('g/') && !this.knows(key)) this.client.forgetGroup(key.slice(2))
      }
    } catch (error) {
      // Without the service the chat goes on with what it knows.
      if (error instanceof Refused && error.status === 401) {
        this.#isLoggedOut = true
        this.client.close()
      }
    }
    for (const gid of Object.keys(this.seen.groups)) this.client.group(gid)
    this.changed()
  }

  /** @param {Seen} seen */
  #setSeen(seen) {
    this.seen = seen
    this.#others = undefined
    store.seen = seen
  }
}

/**
 * All nodes, beginning with any of them, so that pages spread; `?node=2` in the address begins with the second.
 * @param {string[]} nodes
 */
function inOrder(nodes) {
  const asked = Number(new URLSearchParams(location.search).get('node'))
  const first = asked ? (asked - 1) % nodes.length : Math.floor(Math.random() * nodes.length)
  return [...nodes.slice(first), ...nodes.slice(0, first)].map(reachable)
}

/**
 * `localhost` stands for the machine that served this page.
 * @param {string} address
 */
function reachable(address) {
  const url = new URL(address)
  if (url.hostname === 'localhost') url.hostname = location.hostname
  return url.href
}
