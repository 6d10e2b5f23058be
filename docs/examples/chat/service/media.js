// The service's client of the media server.

import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { pipeline } from 'node:stream/promises'
import { Refusal } from './http.js'

const TIMEOUT_MS = 5_000

/** @returns {never} */
function unreachable() {
  throw new Refusal(502, 'the media server is unreachable')
}

export class MediaClient {
  /**
   * @param {string} url
   * @param {string} secret
   */
  constructor(url, secret) {
    this.url = url
    this.secret = secret
  }

  /**
   * Deletes a file if `owner` uploaded it. A message may link to somebody else's file.
   * @param {string} id
   * @param {string} owner
   * @param {boolean} orUnowned also if it predates the recording of owners
   */
  async delete(id, owner, orUnowned) {
    const query = new URLSearchParams({ owner, unowned: String(orUnowned) })
    const headers = { authorization: `Bearer ${this.secret}` }
    const signal = AbortSignal.timeout(TIMEOUT_MS)
    const { ok, status } = await fetch(`${this.url}/files/${id}?${query}`, { method: 'DELETE', headers, signal }).catch(
      unreachable
    )
    if (!ok) throw new Error(`the media server answered ${status}`)
  }

  /**
   * Proxies an upload or a download, for clients that know only the service's address.
   * @param {import('./http.js').Request} request
   * @param {import('./http.js').Response} response
   * @param {string} path
   */
  async proxy(request, response, path) {
    const send = this.url.startsWith('https:') ? httpsRequest : httpRequest
    const headers = { authorization: request.headers.authorization ?? '' }
    /** @type {import('./http.js').Request} */
    const upstream = await new Promise((resolve, reject) => {
      pipeline(request, send(this.url + path, { method: request.method, headers }, resolve).on('error', reject)).catch(
        reject
      )
    }).catch(unreachable)
    await pipeline(upstream, response.writeHead(upstream.statusCode ?? 502, upstream.headers))
  }
}
