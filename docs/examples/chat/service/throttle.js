// Limits password guessing.

const FAILURES_MAX = 10
const FAILURE_TTL_MS = 60_000
/** Each check runs scrypt. This also bounds the rate at which the table of failures grows. */
const PENDING_MAX = 256

export class LoginThrottle {
  /** @type {Map<string, number>} recent failures and pending checks, by login name */
  #attempts = new Map()
  #pending = 0

  /**
   * Runs `check` unless a limit is reached. A pending check counts as a failure, or concurrent guesses would all run.
   * @param {string} name
   * @param {() => Promise<boolean>} check
   * @returns {Promise<boolean | 'too many'>}
   */
  async attempt(name, check) {
    if (this.#pending >= PENDING_MAX || (this.#attempts.get(name) ?? 0) >= FAILURES_MAX) return 'too many'
    this.#count(name, 1)
    this.#pending++
    let isRight = false
    try {
      isRight = await check()
      return isRight
    } finally {
      this.#pending--
      if (isRight) this.#count(name, -1)
      else setTimeout(() => this.#count(name, -1), FAILURE_TTL_MS).unref()
    }
  }

  /**
   * @param {string} name
   * @param {number} change
   */
  #count(name, change) {
    const count = (this.#attempts.get(name) ?? 0) + change
    if (count) this.#attempts.set(name, count)
    else this.#attempts.delete(name)
  }
}
