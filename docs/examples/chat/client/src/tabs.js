// Shares one connection between a browser's tabs, which have one client ID and would take over each other's session.
// The tab that holds a Web Lock is the leader and connects. The others call it over a BroadcastChannel.

import { Connection } from './connection.js'
import { ChatError, offline } from './error.js'

/** @typedef {import('./connection.js').State} State */

const HEARTBEAT_INTERVAL_MS = 1_000
/** After this many unanswered heartbeats, the browser has probably suspended the leader's tab. */
const MISSED_HEARTBEATS_MAX = 3

/** Web Locks need a secure context: HTTPS or localhost. */
export const canShare = () => typeof document !== 'undefined' && Boolean(navigator.locks)

export class SharedConnection {
  #credentials
  #listener
  #name
  /** @type {BroadcastChannel | undefined} */
  #channel
  /** @type {string[]} */
  #nodes = []
  /** @type {State} */
  #state = { status: 'closed' }
  /** Set while this tab is the leader. @type {Connection | undefined} */
  #connection
  /** Withdraws the request for the lock, or releases it. */
  #lock = new AbortController()
  /** @type {Map<number, { resolve: (value: any) => void, reject: (error: Error) => void }>} */
  #calls = new Map()
  #missedHeartbeats = 0
  /** @type {ReturnType<typeof setInterval> | undefined} */
  #heartbeat

  /**
   * @param {import('./session.js').Credentials} credentials
   * @param {import('./connection.js').Listener} listener
   */
  constructor({ user, password, clientId }, listener) {
    this.#credentials = { user, password, clientId }
    this.#listener = listener
    // The broker stamps the connection's user as the sender, so different users must not share it.
    this.#name = `rookery-chat/${user}/${clientId}`
  }

  /** @param {string[]} nodes */
  connect(nodes) {
    this.#nodes = nodes
    if (!this.#channel) {
      this.#channel = new BroadcastChannel(this.#name)
      this.#channel.onmessage = ({ data }) => {
        // Any tab may become the leader, so all of them replace a password that the broker has rejected.
        if (data.type === 'connect' && this.#state.status === 'unauthorized') this.#credentials.password = data.password
        if (this.#connection) this.#serve(this.#connection, data)
        else this.#obey(data)
      }
      this.#heartbeat = setInterval(() => this.#checkLeader(), HEARTBEAT_INTERVAL_MS)
      this.#setState({ status: 'connecting' })
      this.#requestLock({})
    }
    if (this.#connection) this.#connection.connect(nodes)
    else this.#post({ type: 'connect', nodes, password: this.#credentials.password })
  }

  /** @type {import('./connection.js').Call} */
  call = (method, ...args) => {
    if (this.#connection) return this.#connection.call(method, ...args)
    const id = Math.random()
    const result = new Promise((resolve, reject) => {
      if (this.#state.status !== 'connected') return reject(offline())
      this.#calls.set(id, { resolve, reject })
      this.#post({ type: 'call', id, epoch: this.#state.epoch, method, args })
    })
    return /** @type {any} */ (result)
  }

  async logOut() {
    if (this.#connection) await this.#connection.logOut()
    else this.#post({ type: 'logOut' })
    this.close()
  }

  close() {
    clearInterval(this.#heartbeat)
    this.#resign()
    this.#channel?.close()
    this.#channel = undefined
    this.#setState({ status: 'closed' })
  }

  /** @param {{ steal?: boolean }} options */
  #requestLock({ steal }) {
    this.#resign()
    const lock = new AbortController()
    this.#lock = lock
    const lead = async () => {
      if (lock.signal.aborted) return
      this.#lead()
      await new Promise((resolve) => lock.signal.addEventListener('abort', resolve))
    }
    navigator.locks.request(this.#name, steal ? { steal } : { signal: lock.signal }, lead).catch(() => {
      if (lock.signal.aborted) return
      // Another tab has stolen the lock.
      this.#setState({ status: 'connecting' })
      this.#requestLock({})
      this.#post({ type: 'heartbeat' })
    })
  }

  #lead() {
    /** @type {Connection} */
    const connection = new Connection(this.#credentials, {
      changed: (state) => {
        if (this.#connection !== connection) return
        this.#post({ type: 'state', state })
        this.#setState(state)
      },
      received: (record) => {
        this.#post({ type: 'record', record })
        this.#listener.received(record)
      }
    })
    this.#connection = connection
    // A device that was replaced or logged out stays disconnected when its leader's tab closes.
    if (['connecting', 'connected'].includes(this.#state.status)) connection.connect(this.#nodes)
  }

  #resign() {
    const connection = this.#connection
    this.#connection = undefined
    connection?.close()
    this.#lock.abort()
  }

  /** Only a visible tab checks: its timers are not throttled, and its user is waiting. */
  #checkLeader() {
    if (this.#connection || document.visibilityState !== 'visible') return
    if (this.#missedHeartbeats++ < MISSED_HEARTBEATS_MAX) return this.#post({ type: 'heartbeat' })
    this.#missedHeartbeats = 0
    this.#requestLock({ steal: true })
  }

  /**
   * Handles a message as the leader.
   * @param {Connection} connection
   * @param {any} message
   */
  #serve(connection, { type, id, epoch, method, args, nodes }) {
    if (type === 'connect') connection.connect(nodes)
    if (type === 'logOut') void connection.logOut()
    if (type === 'connect' || type === 'heartbeat') this.#post({ type: 'state', state: this.#state })
    // The caller abandons the calls of an earlier session when it gets the current state.
    if (type !== 'call' || epoch !== this.#state.epoch) return
    Reflect.apply(connection.call, connection, [method, ...args]).then(
      (/** @type {unknown} */ value) => this.#post({ type: 'result', id, value }),
      (/** @type {ChatError} */ { code, message }) => this.#post({ type: 'result', id, error: { code, message } })
    )
  }

  /**
   * Handles a message as a follower.
   * @param {any} message
   */
  #obey({ type, state, record, id, value, error }) {
    if (type === 'state') {
      this.#missedHeartbeats = 0
      this.#setState(state)
    } else if (type === 'record') this.#listener.received(record)
    else if (type === 'result') {
      const call = this.#calls.get(id)
      this.#calls.delete(id)
      if (error) call?.reject(new ChatError(error.code, error.message))
      else call?.resolve(value)
    }
  }

  /** @param {State} state */
  #setState(state) {
    if (state.status === this.#state.status && state.epoch === this.#state.epoch) return
    this.#state = state
    for (const { reject } of this.#calls.values()) reject(offline())
    this.#calls.clear()
    this.#listener.changed(state)
  }

  /** @param {object} message */
  #post(message) {
    this.#channel?.postMessage(message)
  }
}
