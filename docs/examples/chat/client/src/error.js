/** @typedef {'invalid' | 'offline' | 'refused' | 'storage'} ErrorCode */

export class ChatError extends Error {
  name = 'ChatError'

  /**
   * @param {ErrorCode} code
   * @param {string} message
   */
  constructor(code, message) {
    super(message)
    this.code = code
  }
}

export const offline = () => new ChatError('offline', 'no node is connected: try again when the status is "connected"')

/** @param {unknown} error */
export const isOffline = (error) => error instanceof ChatError && error.code === 'offline'
