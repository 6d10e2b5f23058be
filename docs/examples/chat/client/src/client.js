// Wires the connection, the topics' histories and the outbox to the conversations.

import { Connection } from './connection.js'
import { Conversation, PAGE_SIZE } from './conversation.js'
import { ChatError, isOffline } from './error.js'
import { newId, SENDER } from './formats.js'
import { TopicHistory } from './history.js'
import { Outbox } from './outbox.js'
import { parse, parseDelivery } from './records.js'
import { Store } from './store.js'
import { canShare, SharedConnection } from './tabs.js'
import { Timeline } from './timeline.js'
import { isFilter, isLevel, isText, isTopic, LEVEL_BYTES_MAX } from './topics.js'

/** @typedef {import('./connection.js').Status} Status */
/** @typedef {import('./conversation.js').Thread & { conversation: Conversation }} Thread */
/** @typedef {import('./reader.js').StreamRecord} StreamRecord */
/**
 * @typedef {object} Options
 * @property {string} org the second level of all topics
 * @property {string} user the MQTT username
 * @property {string} [password]
 * @property {string} clientId unique per user and device, and the same in all of its tabs
 * @property {import('./store.js').KeyValueStorage | null} [storage] `localStorage` in browsers, by default
 * @property {() => number} [now] the clock for unsent messages and IDs; it does not affect the order
 * @property {(key: string, offset: number) => Promise<import('./records.js').Entry[]>} [backfill] fetches history that
 *   the user cannot read from the stream, back to `offset`
 */
/**
 * @typedef {object} Events
 * @property {Status} status
 * @property {Conversation} change
 * @property {{ topic: string, payload: Uint8Array, properties: Record<string, unknown> }} packet
 * @property {ChatError} error
 */

const CACHED_MESSAGES = 100
/** All direct conversations share the inbox, so it starts with more records than a group. */
const FIRST_RECORDS = { inbox: 1_000, group: 200 }
/** How many further pages are read to find the first unread message, or one from the outbox. */
const SYNC_PAGES_MAX = 10
const SYNC_BACKOFF_MS = 5_000
/** A message has its time as 32 bits of Unix seconds. */
const CLOCK_END_MS = 2 ** 32 * 1000

export class ChatClient {
  #options
  #connection
  #store
  #outbox
  #inbox
  #deliveries
  /** The offset before which this device has found nothing unread in the inbox. */
  #inboxCheckpoint
  /** The time of the inbox's last record at that point. After a restore, later records lie before the offset too. */
  #inboxCheckpointTime
  /** @type {Status} */
  #status = 'closed'
  /** @type {Map<string, Thread>} */
  #threads = new Map()
  /** @type {Map<string, TopicHistory>} */
  #histories = new Map()
  /** Topics that the broker has refused to read. @type {Map<TopicHistory, ReturnType<typeof setTimeout>>} */
  #retries = new Map()
  /** Topics that may hold messages which an earlier client left in the outbox. @type {Set<TopicHistory>} */
  #inDoubt = new Set()
  /** @type {Map<keyof Events, Set<(event: any) => void>>} */
  #listeners = new Map()
  /** @type {Set<string>} */
  #changedKeys = new Set()
  /** @type {string[]} */
  #watched = []
  #tab = String(Math.random())
  #lastIdMs = 0
  /** Aborted by `close`. @type {AbortController | undefined} */
  #lifetime

  /**
   * Restores the stored conversations and the outbox. Call `connect` to go online.
   * @param {Options} options
   */
  constructor(options) {
    const { org, user, password = '', clientId, storage = globalThis.document && localStorage } = options ?? {}
    checkLevel('org', org)
    checkLevel('user', user)
    if (!isText(clientId)) {
      throw new ChatError('invalid', 'clientId is missing or invalid: pass printable text, unique to this device')
    }
    if (typeof password !== 'string') throw new ChatError('invalid', 'password is not a string: pass one, or omit it')
    this.#options = options
    this.#connection = new (canShare() ? SharedConnection : Connection)(options, {
      changed: ({ status }) => this.#setStatus(status),
      received: (record) => {
        if (record.offset === undefined) this.#emit('packet', record)
        else this.#histories.get(record.topic)?.receive(record)
      }
    })
    const report = (/** @type {ChatError} */ error) => queueMicrotask(() => this.#emit('error', error))
    this.#store = new Store(storage ?? undefined, options, report)
    this.#outbox = new Outbox(this.#store, {
      org,
      user,
      report,
      call: this.#connection.call,
      isReady: (key) => this.#isReady(key),
      offsetOf: ({ key, id }) => this.#threads.get(key)?.timeline.get({ id, from: user })?.offset,
      acknowledged: (pending) => this.#acknowledge(pending),
      changed: (key) => this.#changed(key)
    })
    this.#inbox = this.#history(`im/u/${user}`)
    this.#deliveries = this.#history(`delivered/${user}`)
    const checkpoint = this.#store.readAll('checkpoint')
    this.#inboxCheckpoint = checkpoint.get('inbox') ?? Number.POSITIVE_INFINITY
    this.#inboxCheckpointTime = checkpoint.get('inbox-time') ?? Number.POSITIVE_INFINITY
    for (const [key, snapshot] of this.#store.readAll('conversation')) this.#thread(key, snapshot)
    for (const { key } of this.#outbox.entries) this.#inDoubt.add(this.#thread(key).history)
  }

  get status() {
    return this.#status
  }

  /** The groups that were opened, and the direct conversations that were opened or have recent messages. */
  get conversations() {
    return [...this.#threads.values()].map(({ conversation }) => conversation)
  }

  /**
   * Connects to the first node, and fails over to the others in turn. Also resumes after the status `replaced`.
   * @param {string[]} nodes such as `wss://n1.example.org:8084/mqtt`
   */
  connect(nodes) {
    const isUrl = (/** @type {string} */ node) => /^(ws|mqtt)s?:\/\//.test(node) && URL.canParse(node)
    if (!Array.isArray(nodes) || !nodes.length || !nodes.every(isUrl)) {
      throw new ChatError('invalid', 'cannot connect: pass an array of URLs, such as ["ws://localhost:8083/mqtt"]')
    }
    if (!this.#lifetime) {
      this.#lifetime = new AbortController()
      this.#store.watchOutbox(() => this.#outbox.reload(), this.#lifetime.signal)
      this.#outbox.reload()
    }
    this.#connection.connect(nodes)
  }

  /** Opens a group, and follows it from now on. @param {string} name */
  group(name) {
    checkLevel('a group name', name)
    return this.#thread(`g/${name}`).conversation
  }

  /** Opens the conversation with another user. @param {string} user */
  direct(user) {
    checkLevel('a user', user)
    return this.#thread(`u/${user}`).conversation
  }

  /** Stops following a group, and removes its stored messages. Unsent ones stay in the outbox. @param {string} name */
  forgetGroup(name) {
    const key = `g/${name}`
    const history = this.#threads.get(key)?.history
    if (!history) return
    this.#threads.delete(key)
    this.#histories.delete(history.topic)
    this.#store.remove('conversation', key)
    this.#inBackground(this.#connection.call('unfollow', this.#tab, history.topic))
  }

  /**
   * @template {keyof Events} Name
   * @param {Name} name
   * @param {(event: Events[Name]) => void} listener
   * @returns {() => void} removes the listener
   */
  on(name, listener) {
    const listeners = this.#listeners.get(name) ?? new Set()
    this.#listeners.set(name, listeners.add(listener))
    return () => void listeners.delete(listener)
  }

  /** Subscribes to exactly these topics, such as presence, for the event `packet`. @param {string[]} topics */
  watch(topics) {
    if (!Array.isArray(topics) || !topics.every(isFilter)) {
      throw new ChatError('invalid', 'cannot watch: pass an array of topic filters, such as ["typing/+"]')
    }
    this.#watched = [...topics]
    this.#inBackground(this.#connection.call('watch', this.#tab, this.#watched))
  }

  /**
   * Publishes at QoS 0, such as a typing indicator. Does nothing while offline.
   * @param {string} topic
   * @param {Uint8Array} payload
   */
  signal(topic, payload) {
    if (!isTopic(topic)) throw new ChatError('invalid', 'cannot signal: pass a topic of printable text without + or #')
    if (this.#status === 'connected') this.#inBackground(this.#connection.call('signal', topic, payload))
  }

  /** Disconnects this client. Other tabs stay connected, and the outbox stays in storage. */
  close() {
    this.#lifetime?.abort()
    this.#lifetime = undefined
    this.#connection.close()
  }

  /** Disconnects all tabs, and discards the broker's session and everything stored, including the outbox. */
  async logOut() {
    await this.#connection.logOut()
    this.close()
    for (const pending of this.#outbox.entries) this.#outbox.remove(pending)
    this.#store.clear()
  }

  /** @param {Status} status */
  #setStatus(status) {
    const isChanged = status !== this.#status
    this.#status = status
    this.#outbox.interrupt()
    for (const timer of this.#retries.values()) clearTimeout(timer)
    this.#retries.clear()
    for (const history of this.#histories.values()) history.interrupt()
    if (status === 'connected') {
      for (const history of this.#histories.values()) void this.#sync(history)
      this.watch(this.#watched)
    }
    if (isChanged) this.#emit('status', status)
  }

  /** @param {string} name a topic below the organization's prefix */
  #history(name) {
    const topic = `/e/${this.#options.org}/${name}`
    /** @type {TopicHistory} */
    const history = new TopicHistory(topic, this.#tab, this.#connection.call, (records, age, staleFrom) =>
      this.#apply(history, records, age, staleFrom)
    )
    this.#histories.set(topic, history)
    return history
  }

  /**
   * @param {string} key
   * @param {import('./timeline.js').Snapshot} [snapshot]
   * @returns {Thread}
   */
  #thread(key, snapshot) {
    const known = this.#threads.get(key)
    if (known) return known
    const isGroup = key.startsWith('g/')
    const state = {
      timeline: new Timeline(snapshot),
      history: isGroup ? this.#history(`im/${key}`) : this.#inbox,
      limit: PAGE_SIZE,
      acknowledged: new Map(),
      needsBackfill: Boolean(this.#options.backfill)
    }
    const conversation = new Conversation(key, state, {
      user: this.#options.user,
      outbox: this.#outbox,
      stamp: () => this.#stamp(),
      load: (count) => this.#load(thread, count)
    })
    /** @type {Thread} */
    const thread = Object.assign(state, { conversation })
    this.#threads.set(key, thread)
    if (isGroup && this.#status === 'connected') void this.#sync(thread.history)
    return thread
  }

  /** @param {TopicHistory} history */
  #threadsOf(history) {
    return [...this.#threads.values()].filter((thread) => thread.history === history)
  }

  /** @param {TopicHistory} history */
  #catchUp(history) {
    return history.sync(
      history === this.#inbox || history === this.#deliveries ? FIRST_RECORDS.inbox : FIRST_RECORDS.group
    )
  }

  /** Catches up, and pages back until the unread counts are complete and the outbox is checked. @param {TopicHistory} history */
  async #sync(history) {
    const isFollowed = () => this.#histories.get(history.topic) === history
    try {
      if (!isFollowed()) return
      await this.#catchUp(history)
      for (let page = 0; page < SYNC_PAGES_MAX && history.more; page++) {
        if (!this.#mayHaveOlderUnread(history) && !this.#mayHaveOlderUnsent(history)) break
        await history.readOlder()
      }
      if (this.#inDoubt.delete(history)) this.#outbox.flush()
      if (history === this.#inbox && this.#status !== 'closed') this.#advanceCheckpoint()
    } catch (error) {
      if (isOffline(error) || !isFollowed()) return
      this.#retries.set(
        history,
        setTimeout(() => this.#sync(history), SYNC_BACKOFF_MS)
      )
      this.#emit('error', /** @type {ChatError} */ (error))
      this.#outbox.flush()
    }
  }

  /** Stops at the first unread message, which may be too old for the storage, or may not have fit. */
  #advanceCheckpoint() {
    const unread = this.#threadsOf(this.#inbox).flatMap(({ timeline }) => timeline.unread(this.#options.user))
    this.#inboxCheckpoint = unread.reduce((min, { offset = min }) => Math.min(min, offset), Number(this.#inbox.next))
    this.#inboxCheckpointTime = this.#inbox.lastTime
    this.#store.write('checkpoint', 'inbox', this.#inboxCheckpoint)
    this.#store.write('checkpoint', 'inbox-time', this.#inboxCheckpointTime)
  }

  /** @param {TopicHistory} history */
  #mayHaveOlderUnread(history) {
    const { user } = this.#options
    const start = Number(history.before)
    const threads = this.#threadsOf(history).filter(({ timeline }) => !timeline.hasReadMark(user, start))
    if (history !== this.#inbox) return threads.length > 0
    // Most direct conversations are idle, so reading back to the mark of each would always take every page.
    if (start > this.#inboxCheckpoint || history.firstTime > this.#inboxCheckpointTime) return true
    return threads.some(({ timeline }) => timeline.unread(user).length > 0)
  }

  /** @param {TopicHistory} history */
  #mayHaveOlderUnsent(history) {
    const isMissing = (/** @type {import('./outbox.js').Pending} */ { type, key, id, error }) => {
      const thread = this.#threads.get(key)
      if (type !== 'message' || error || thread?.history !== history) return false
      return !thread.timeline.get({ id, from: this.#options.user })
    }
    return this.#inDoubt.has(history) && this.#outbox.entries.some(isMissing)
  }

  /**
   * @param {Thread} thread
   * @param {number} count
   */
  async #load(thread, count) {
    const { history, timeline, conversation } = thread
    const { key } = conversation
    const isDirect = history === this.#inbox
    // Tombstones and cached messages do not show how far back the stream was read.
    const loaded = () => timeline.rows().filter((row) => !row.isCached && Number(row.offset) >= Number(history.before))
    for (let isDone = false; !isDone;) {
      await this.#connected()
      try {
        await Promise.all([this.#catchUp(history), isDirect && this.#catchUp(this.#deliveries)])
        while (history.more && loaded().length < count) await history.readOlder()
        isDone = true
      } catch (error) {
        if (!isOffline(error)) throw error
        await new Promise((resolve) => setTimeout(resolve, 100))
      }
    }
    thread.limit = Math.max(thread.limit, count)
    this.#changed(key)
    if (!this.#options.backfill || (history.more && !isDirect)) return
    const offset = history.more ? Number(history.before) : 0
    for (const entry of await this.#options.backfill(key, offset)) timeline.add(entry)
    thread.needsBackfill &&= offset > 0
    this.#changed(key)
  }

  async #connected() {
    while (this.#status === 'connecting') {
      await new Promise((resolve) => {
        const stop = this.on('status', () => resolve(stop()))
      })
    }
    if (this.#status === 'connected') return
    const advice = this.#status === 'unauthorized' ? 'check the user and the password' : 'call connect() first'
    throw new ChatError('offline', `cannot load messages while the status is "${this.#status}": ${advice}`)
  }

  /**
   * @param {TopicHistory} history
   * @param {StreamRecord[]} records
   * @param {'old' | 'new'} age
   * @param {number} [staleFrom]
   */
  #apply(history, records, age, staleFrom) {
    if (this.#histories.get(history.topic) !== history) return
    const changed = new Set(age === 'old' ? this.#threadsOf(history) : [])
    if (staleFrom !== undefined) for (const { timeline } of this.#threadsOf(history)) timeline.markCached(staleFrom)
    let unstamped = 0
    for (const record of records) {
      const { key, entry } = parseDelivery(record) ?? parse(record) ?? {}
      if (!key || !entry) {
        if (history !== this.#deliveries && !(SENDER in record.properties)) unstamped++
        continue
      }
      const thread = this.#thread(key)
      // A new message must not push an older one out of view.
      if (thread.timeline.add(entry) && age === 'new') thread.limit++
      if (entry.id && entry.from === this.#options.user) thread.acknowledged.delete(entry.id)
      changed.add(thread)
    }
    const start = history.more ? Number(history.before) : 0
    for (const { timeline, conversation } of changed) {
      if (history !== this.#deliveries) timeline.dropStaleOffsets(start, Number(history.next))
      this.#changed(conversation.key)
    }
    if (unstamped) {
      const advice = 'add the topic to clients.sender_stamps, and connect as an authenticated user'
      this.#emit(
        'error',
        new ChatError('refused', `ignored ${unstamped} unstamped messages on ${history.topic}: ${advice}`)
      )
    }
    this.#outbox.flush()
  }

  /** Catching up first avoids publishing what an earlier session has stored already. @param {string} key */
  #isReady(key) {
    if (this.#status !== 'connected') return false
    const history = key.startsWith('u/') ? this.#inbox : this.#threads.get(key)?.history
    // A group that cannot be read is tried anyway, so that its messages fail instead of waiting forever.
    if (!history || (history !== this.#inbox && this.#retries.has(history))) return true
    return history.isLive && !this.#inDoubt.has(history)
  }

  /** Bridges the time between the PUBACK and the record's arrival from the stream. @param {import('./outbox.js').Pending} pending */
  #acknowledge(pending) {
    const { type, key, id, at, position } = pending
    const from = this.#options.user
    const thread = this.#threads.get(key)
    if (type === 'read') thread?.timeline.add({ read: { [from]: id } })
    else if (type === 'recall') thread?.timeline.add({ gone: id, from, at, position })
    else if (!thread?.timeline.get({ id, from })) thread?.acknowledged.set(id, pending)
  }

  #stamp() {
    const now = (this.#options.now ?? Date.now)()
    if (!(now >= 0 && now < CLOCK_END_MS)) {
      throw new ChatError('invalid', `now() returned ${now}: it must return Unix milliseconds`)
    }
    // IDs increase, because clients from before 0.4 order by them.
    this.#lastIdMs = Math.max(this.#lastIdMs + 1, Math.floor(now))
    return { id: newId(this.#lastIdMs), at: Math.floor(this.#lastIdMs / 1000) }
  }

  /** Stores and announces a conversation, once per batch of changes. @param {string} key */
  #changed(key) {
    // Another tab's outbox entry may start a direct conversation.
    const thread = key.startsWith('u/') ? this.#thread(key) : this.#threads.get(key)
    if (!thread) return
    thread.view = undefined
    if (this.#changedKeys.has(key)) return
    this.#changedKeys.add(key)
    queueMicrotask(() => {
      this.#changedKeys.delete(key)
      if (this.#threads.get(key) !== thread) return
      const snapshot = thread.timeline.snapshot(CACHED_MESSAGES)
      // After a logout, nothing may be stored again.
      if (snapshot.messages.length && this.#status !== 'closed') this.#store.write('conversation', key, snapshot)
      this.#emit('change', thread.conversation)
    })
  }

  /** @param {Promise<unknown>} request */
  #inBackground(request) {
    request.catch((error) => isOffline(error) || this.#emit('error', error))
  }

  /**
   * @template {keyof Events} Name
   * @param {Name} name
   * @param {Events[Name]} event
   */
  #emit(name, event) {
    const listeners = [...(this.#listeners.get(name) ?? [])]
    if (name === 'error' && !listeners.length) console.error(event)
    // A listener that throws must not interrupt the client.
    for (const listener of listeners) queueMicrotask(() => listener(event))
  }
}

/**
 * @param {string} what
 * @param {unknown} value
 */
function checkLevel(what, value) {
  if (isLevel(value)) return
  const expected = `1 to ${LEVEL_BYTES_MAX} bytes of printable text without /, + or #`
  throw new ChatError('invalid', `${what} is a topic level: pass ${expected}`)
}
