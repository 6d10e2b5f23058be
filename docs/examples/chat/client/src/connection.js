// Failover: keeps a session open to one of the nodes.

import { offline } from './error.js'
import { Session } from './session.js'
import { startTicker } from './ticker.js'

/** @typedef {'connecting' | 'connected' | 'replaced' | 'unauthorized' | 'closed'} Status */
/** `epoch` identifies the session while there is one. @typedef {{ status: Status, epoch?: number }} State */
/** @typedef {'publish' | 'signal' | 'read' | 'follow' | 'unfollow' | 'watch'} Method */
/**
 * @typedef {object} Listener
 * @property {(state: State) => void} changed
 * @property {(record: import('./reader.js').StreamRecord) => void} received
 */
/** @typedef {<M extends Method>(method: M, ...args: Parameters<Session[M]>) => ReturnType<Session[M]>} Call */

const TICK_INTERVAL_MS = 250
const BACKOFF_MS = 300
const BACKOFF_MAX_MS = 3_000
/** Reason codes after which reconnecting is futile, or would disconnect another device. @type {Map<unknown, Status>} */
const FINAL = new Map([
  [0x8e, 'replaced'],
  [0x85, 'unauthorized'],
  [0x86, 'unauthorized'],
  [0x87, 'unauthorized'],
  [0x8a, 'unauthorized']
])

export class Connection {
  #credentials
  #listener
  /** The next node to try is the first. @type {string[]} */
  #nodes = []
  /** @type {Session | undefined} */
  #session
  #failures = 0
  #retryAt = 0
  /** @type {(() => void) | undefined} */
  #stopTicker

  /**
   * @param {import('./session.js').Credentials} credentials
   * @param {Listener} listener
   */
  constructor(credentials, listener) {
    this.#credentials = credentials
    this.#listener = listener
  }

  /** @param {string[]} nodes */
  connect(nodes) {
    this.#nodes = [...nodes]
    if (this.#stopTicker) return
    this.#stopTicker = startTicker(() => this.#tick(), TICK_INTERVAL_MS)
    this.#listener.changed({ status: 'connecting' })
    this.#open()
  }

  /** @type {Call} */
  call = (method, ...args) => {
    const session = /** @type {any} */ (this.#session)
    return session ? session[method](...args) : Promise.reject(offline())
  }

  async logOut() {
    await this.#session?.discard()
    this.close()
  }

  /** @param {Status} [status] */
  close(status = 'closed') {
    this.#stopTicker?.()
    this.#stopTicker = undefined
    this.#session?.close()
    this.#session = undefined
    this.#listener.changed({ status })
  }

  #tick() {
    if (this.#session) this.#session.checkLiveness()
    else if (this.#stopTicker && performance.now() >= this.#retryAt) this.#open()
  }

  #open() {
    const [node, ...others] = this.#nodes
    this.#nodes = [...others, node]
    this.#session = new Session(node, this.#credentials, {
      connected: () => {
        this.#failures = 0
        this.#listener.changed({ status: 'connected', epoch: Math.random() })
      },
      closed: (reasonCode) => {
        const final = FINAL.get(reasonCode)
        if (final) return this.close(final)
        this.#session = undefined
        // The backoff grows with each round through the nodes. Jitter spreads the clients of a failed node.
        const round = Math.floor(this.#failures++ / this.#nodes.length)
        const backoff = Math.min(BACKOFF_MS * 2 ** round, BACKOFF_MAX_MS)
        this.#retryAt = performance.now() + backoff * (0.5 + Math.random())
        this.#listener.changed({ status: 'connecting' })
      },
      received: this.#listener.received
    })
  }
}
