// The media server: devices upload, anyone with a file's URL downloads, and the service deletes.

import { answer, bearer, HttpServer, isSecret, Refusal, sendFile } from '../service/http.js'
import { Files } from './files.js'

/** @typedef {import('../service/http.js').Request} Request */

const AUTH_TIMEOUT_MS = 5_000

export class MediaServer {
  http = new HttpServer((request, response, url) => this.#route(request, response, url))

  /**
   * @param {Files} files
   * @param {string} secret shared with the service
   * @param {string} serviceUrl
   */
  constructor(files, secret, serviceUrl) {
    this.files = files
    this.secret = secret
    this.serviceUrl = serviceUrl
  }

  /**
   * @param {string} folder
   * @param {string} secret
   * @param {string} serviceUrl
   * @param {number} port
   * @param {string} host
   */
  static async start(folder, secret, serviceUrl, port, host) {
    const media = new MediaServer(await Files.open(folder), secret, serviceUrl)
    await media.http.listen(port, host)
    return media
  }

  /**
   * @param {Request} request
   * @param {import('../service/http.js').Response} response
   * @param {URL} url
   */
  async #route(request, response, { pathname, searchParams: query }) {
    // Any origin is safe: there are no cookies, and uploads need a token.
    response.setHeader('access-control-allow-origin', '*')
    response.setHeader('access-control-allow-headers', 'authorization, content-type')
    const [, area, id = '', name = ''] = pathname.split('/').map(decodeURIComponent)
    switch (`${request.method} ${area}`) {
      case 'OPTIONS files':
        return answer(response)
      case 'POST files': {
        const { id, size } = await this.files.add(request, await this.#authenticate(request))
        const name = [...(query.get('name') || 'file')].slice(0, 200).join('')
        return answer(response, { url: `/files/${id}/${encodeURIComponent(name)}`, size })
      }
      case 'GET files': {
        // Uploads are untrusted, and must not outlive a recall in a cache.
        const headers = { 'content-security-policy': 'sandbox', 'cache-control': 'no-store' }
        return sendFile(response, this.files.path(id), headers, /\.(css|html|m?js|svg)$/i.test(name) ? '' : name)
      }
      case 'DELETE files':
        if (!isSecret(bearer(request), this.secret)) throw new Refusal(401, "this route needs the service's secret")
        await this.files.delete(id, query.get('owner') ?? '', query.get('unowned') === 'true')
        return answer(response)
      default:
        throw new Refusal(404, 'there is no such route')
    }
  }

  /**
   * @param {Request} request
   * @returns {Promise<string>} the user id
   */
  async #authenticate(request) {
    const headers = { authorization: request.headers.authorization ?? '' }
    const signal = AbortSignal.timeout(AUTH_TIMEOUT_MS)
    const response = await fetch(`${this.serviceUrl}/api/device`, { headers, signal }).catch(() => undefined)
    if (response?.status === 401) throw new Refusal(401, 'log in first')
    if (!response?.ok) throw new Refusal(503, 'the chat service is unavailable: try again in a moment')
    return (await response.json()).uid
  }
}
