// The chat without its looks: what comes over MQTT changes the conversations, and what somebody does here is published.

import { Broker } from './broker.js'
import { empty, insert, lastOfOthers, merge, raise, recall } from './conversation.js'
import * as formats from './formats.js'
import { History, PAGE_SIZE } from './history.js'
import { Refused, service } from './service.js'
import { store } from './store.js'

/** @typedef {import('./conversation.js').Conversation} Conversation */
/** @typedef {import('./conversation.js').Message} Message */
/** @typedef {import('./formats.js').Item} Item */
/** @typedef {import('./service.js').Seen} Seen */
/** @typedef {import('./store.js').Login} Login */

const TYPING_MS = 6_000
/** How often others hear that somebody is still typing. */
const TYPING_EVERY_MS = 3_000
const AGAIN_AFTER_MS = 1_000
const HISTORY_BACKOFF_MS = 5_000

const collator = new Intl.Collator()

export class Chat {
  /** @type {Map<string, Conversation>} */
  conversations = new Map()
  /** @type {Seen} */
  seen = store.seen ?? { organisation: '', people: {}, groups: {}, nodes: [], now: Date.now() }
  /** The kinds of device that each person is online with. @type {Record<string, string[]>} */
  online = {}
  isConnected = false
  /** How often this device has connected. */
  connections = 0
  /** Why this device is off: `replaced` by another one, or `logged out`. @type {string | undefined} */
  ended
  /** @type {Broker | undefined} */
  #broker
  #history
  /** How far the service's clock is ahead. */
  #ahead = 0
  #lastTyping = 0
  #hasHistory = false
  /** @type {Set<string>} messages that MQTT.js has and that are not acknowledged yet */
  #underWay = new Set()
  /** @type {string[] | undefined} */
  #others

  /**
   * @param {Login} login
   * @param {() => void} changed called after each change
   */
  constructor(login, changed) {
    this.login = login
    this.changed = changed
    this.#history = new History(
      login,
      (...range) => this.#broker?.reader.read(...range) ?? Promise.reject(new Error('not connected')),
      service
    )
    addEventListener('online', () => this.#broker?.hurry())
  }

  /** Asks the service where the nodes are, and connects. */
  async start() {
    this.ended = undefined
    // If another tab of this browser had the chat meanwhile, it has kept what came.
    this.conversations = new Map(store.conversations.map((conversation) => [conversation.key, conversation]))
    this.#hasHistory = false
    this.#underWay.clear()
    this.changed()
    await this.refresh()
    if (this.ended) return
    if (!this.seen.nodes.length) {
      setTimeout(() => void this.start(), AGAIN_AFTER_MS)
      return
    }
    this.#broker?.close()
    this.#broker = new Broker(inOrder(this.seen.nodes), this.login, {
      connected: (isNew) => {
        this.isConnected = true
        this.connections++
        this.#history.reset()
        if (isNew || !this.#hasHistory) void this.#readHistory()
        this.changed()
      },
      disconnected: () => {
        this.isConnected = false
        this.online = {}
        this.changed()
      },
      ended: (why) => this.#end(why),
      message: (topic, payload, properties) => this.#receive(topic, payload, properties)
    })
    for (const { key, messages } of this.conversations.values()) {
      for (const message of messages) void this.#post(key, message)
    }
  }

  async logOut() {
    await this.#broker?.leave()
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
    this.#broker?.watch(uids.map((uid) => `/e/${this.login.org}/notice/p/${uid}`))
  }

  /** Whether the conversation is with a current contact or group. @param {string} key */
  knows(key) {
    return Object.hasOwn(key.startsWith('u/') ? this.seen.people : this.seen.groups, key.slice(2))
  }

  /** @param {string} key */
  conversation(key) {
    const known = this.conversations.get(key)
    if (known) return known
    const conversation = empty(key)
    this.conversations.set(key, conversation)
    return conversation
  }

  /**
   * Shows the message at once, and sends it until the cluster has it: also after this page was closed.
   * @param {string} key
   * @param {Item[]} items
   */
  send(key, items) {
    const last = this.conversation(key).messages.at(-1)
    const ms = this.#nextMs(last?.id)
    /** @type {Message} */
    const message = {
      id: formats.newId(ms),
      at: Math.floor(ms / 1000),
      from: this.login.uid,
      items,
      state: 'sending'
    }
    insert(this.conversation(key), message)
    this.#keep(key)
    this.#lastTyping = 0
    void this.#post(key, message)
  }

  /**
   * @param {string} key
   * @param {Message} message that was refused
   */
  sendAgain(key, message) {
    message.state = message.items.length ? 'sending' : 'recalling'
    this.#keep(key)
    void this.#post(key, message)
  }

  /**
   * Like a message, a recall is retried until the broker acknowledges it, also after a reload.
   * @param {string} key
   * @param {Message} message
   */
  recall(key, message) {
    message.items = []
    this.sendAgain(key, message)
  }

  /** The conversation is on the screen: its senders and the own other devices learn that. @param {string} key */
  see(key) {
    const conversation = this.conversation(key)
    const last = lastOfOthers(conversation, this.login.uid)
    if (!last || conversation.read[this.login.uid] >= last.id) return
    raise(conversation.read, this.login.uid, last.id)
    this.#keep(key)
    void this.#say(key, [{ kind: formats.READ, co: last.id }])
  }

  /** @param {string} key */
  type(key) {
    if (Date.now() - this.#lastTyping < TYPING_EVERY_MS) return
    this.#lastTyping = Date.now()
    this.#broker?.mention(`/e/${this.login.org}/typing/${key}`, this.#encode([{ kind: formats.TYPING, co: '' }]))
  }

  /** Loads the latest page: the history of all conversations has only recent ones. @param {string} key */
  async readLatest(key) {
    merge(this.conversation(key), await this.#history.read(key))
    if (this.conversation(key).messages.length) this.#keep(key)
    else this.changed()
  }

  /** @param {string} key */
  async readOlder(key) {
    const conversation = this.conversation(key)
    const past = await this.#history.read(key, conversation.messages.length + PAGE_SIZE)
    merge(conversation, past)
    conversation.more = past.more
    this.changed()
  }

  /**
   * @param {string} topic
   * @param {Uint8Array} payload
   * @param {Record<string, unknown>} properties
   */
  #receive(topic, payload, properties) {
    const [, , , area, which, name] = topic.split('/')
    if (area === 'notice') return this.#notice(payload)
    if (area === 'delivered') {
      const { receiver, message } = JSON.parse(new TextDecoder().decode(payload))
      raise(this.conversation(`u/${receiver}`).received, receiver, message)
      return this.#keep(`u/${receiver}`)
    }
    const message = formats.decodeStamped(topic, payload, properties)
    if (!message) return
    const { at, from, items, copyTo } = message
    const key = which === 'g' ? `g/${name}` : `u/${copyTo ?? from}`
    const conversation = this.conversation(key)
    const [{ kind, co }] = items
    if (kind === formats.TYPING || area === 'typing') {
      if (from !== this.login.uid) conversation.typing[from] = Date.now() + TYPING_MS
      setTimeout(this.changed, TYPING_MS)
      return this.changed()
    }
    if (kind === formats.RECEIVED) raise(conversation.received, from, co)
    else if (kind === formats.READ) raise(conversation.read, from, co)
    else if (kind === formats.RECALL) {
      recall(conversation, co, from)
      this.#history.addRecall(key, co, from)
    } else {
      delete conversation.typing[from]
      insert(conversation, { id: formats.idOf(properties.id, payload), at, from, items })
    }
    this.#keep(key)
  }

  /** @param {Uint8Array} payload */
  #notice(payload) {
    const notice = formats.decodeNotice(payload)
    if (!notice) return
    const { uid = '', name, removed, devices = [] } = notice.about
    if (notice.type === formats.FORCED_OFF) this.#end('replaced')
    else if (notice.type === formats.PRESENCE) this.online[uid] = devices.map((code) => formats.DEVICE_KINDS[code])
    else if (notice.type === formats.CONTACTS_CHANGED && (name || removed)) {
      // The whole organisation gets this notice, so it must not make every device reload the directory.
      const people = { ...this.seen.people }
      if (name) people[uid] = name
      else delete people[uid]
      this.#setSeen({ ...this.seen, people })
    } else if (notice.type === formats.JOINED_GROUP && uid === this.login.uid) {
      // A returning member has missed what was said meanwhile.
      this.#history.reset()
      void this.refresh().then(() => this.#readHistory())
    } else void this.refresh()
    this.changed()
  }

  /**
   * @param {string} key
   * @param {Message} message
   */
  async #post(key, message) {
    const { state } = message
    if ((state !== 'sending' && state !== 'recalling') || this.#underWay.has(message.id)) return
    this.#underWay.add(message.id)
    const result = await (state === 'recalling'
      ? this.#say(key, [{ kind: formats.RECALL, co: message.id }])
      : this.#say(key, message.items, message))
    this.#underWay.delete(message.id)
    if (result === 'lost') {
      if (!this.ended) setTimeout(() => void this.#post(key, message), AGAIN_AFTER_MS)
      return
    }
    if (result === 'sent') delete message.state
    else message.state = 'refused'
    this.#keep(key)
  }

  /**
   * Says something to the others, and to the own other devices: for a group that is one topic, else each has its own.
   * @param {string} key
   * @param {Item[]} items
   * @param {Message} [message]
   */
  async #say(key, items, message) {
    const payload = this.#encode(items, message?.at)
    const properties = message && { id: message.id }
    const [which, name] = key.split('/')
    const published = [this.#broker?.publish(this.#topic(key), payload, properties)]
    if (which === 'u') {
      const copy = this.#topic(`u/${this.login.uid}`)
      published.push(this.#broker?.publish(copy, payload, { ...properties, to: name }))
    }
    const results = await Promise.all(published)
    if (results.includes('refused')) return 'refused'
    return results.every((result) => result === 'sent') ? 'sent' : 'lost'
  }

  /** People or groups are others than before. */
  async refresh() {
    try {
      const seen = await service.me()
      this.#ahead = seen.now - Date.now()
      this.#setSeen(seen)
      for (const key of this.conversations.keys()) {
        if (key.startsWith('g/') && !seen.groups[key.slice(2)]) {
          this.conversations.delete(key)
          store.forget(key)
        }
      }
    } catch (error) {
      // Without the service the chat goes on with what it knows.
      if (error instanceof Refused && error.status === 401) this.#end('logged out')
    }
    this.changed()
  }

  /** @param {Seen} seen */
  #setSeen(seen) {
    this.seen = seen
    this.#others = undefined
    store.seen = seen
  }

  async #readHistory() {
    this.#hasHistory = false
    try {
      for await (const [key, past] of this.#history.recent(Object.keys(this.seen.groups))) {
        if (!past.messages.length) continue
        merge(this.conversation(key), past)
        this.#keep(key)
      }
      this.#hasHistory = true
    } catch {
      // The broker refuses a group that the user has left, so the retry starts from the current ones.
      const retry = () => this.#hasHistory || this.refresh().then(() => this.#readHistory())
      if (this.isConnected) setTimeout(retry, HISTORY_BACKOFF_MS)
    }
  }

  /** @param {string} why */
  #end(why) {
    this.ended ??= why
    this.isConnected = false
    this.#broker?.close()
    this.#broker = undefined
    this.changed()
  }

  /** @param {string} key */
  #keep(key) {
    store.keep(this.conversation(key))
    this.changed()
  }

  /** @param {string} key */
  #topic(key) {
    return `/e/${this.login.org}/im/${key}`
  }

  /**
   * @param {Item[]} items
   * @param {number} [at]
   */
  #encode(items, at = Math.floor((Date.now() + this.#ahead) / 1000)) {
    return formats.encodeMessage({ at, items, from: this.login.uid })
  }

  /**
   * The time for a new message: after the last one, even if the clock of its sender is a little ahead.
   * @param {string | undefined} last
   */
  #nextMs(last) {
    const now = Date.now() + this.#ahead
    const before = last ? formats.timeOf(last) : 0
    return before >= now && before < now + 60_000 ? before + 1 : now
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
