// HTTP plumbing that the service and the media server share.

import { createHash, timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { createServer } from 'node:http'
import { extname } from 'node:path'

/** @typedef {import('node:http').IncomingMessage} Request */
/** @typedef {import('node:http').ServerResponse} Response */

/** An error whose status and message are meant for the client. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message)
    this.status = status
  }
}

export class HttpServer {
  /** @param {(request: Request, response: Response, url: URL) => Promise<void>} route */
  constructor(route) {
    this.server = createServer(async (request, response) => {
      try {
        await route(request, response, new URL(request.url ?? '/', 'http://chat'))
      } catch (error) {
        if (response.headersSent) return response.destroy()
        const status = error instanceof Refusal ? error.status : error instanceof URIError ? 400 : 500
        if (status === 500) console.error(`${request.method} ${request.url?.split('?')[0]} failed:`, error)
        answer(response, { error: status === 500 ? 'internal error' : String(Object(error).message) }, status)
      }
    })
  }

  /**
   * @param {number} port
   * @param {string} host
   */
  async listen(port, host) {
    await once(this.server.listen(port, host), 'listening')
  }

  /** The server's URL on this machine. */
  get url() {
    const { address, port } = /** @type {import('node:net').AddressInfo} */ (this.server.address())
    const host = ['0.0.0.0', '::'].includes(address) ? '127.0.0.1' : address
    return `http://${host.includes(':') ? `[${host}]` : host}:${port}`
  }

  async stop() {
    this.server.close().closeAllConnections()
    await once(this.server, 'close')
  }
}

/** Types that a browser may show. Everything else is sent as an attachment. */
const SHOWN = new Map(
  Object.entries({
    '.css': 'text/css; charset=utf-8',
    '.gif': 'image/gif',
    '.html': 'text/html; charset=utf-8',
    '.jpeg': 'image/jpeg',
    '.jpg': 'image/jpeg',
    '.js': 'text/javascript; charset=utf-8',
    '.mjs': 'text/javascript; charset=utf-8',
    '.mp3': 'audio/mpeg',
    '.mp4': 'video/mp4',
    '.ogg': 'audio/ogg',
    '.png': 'image/png',
    '.svg': 'image/svg+xml',
    '.wav': 'audio/wav',
    '.webm': 'video/webm',
    '.webp': 'image/webp'
  })
)

/**
 * @param {Request} request
 * @param {number} [bytesMax]
 * @returns {Promise<any>}
 */
export async function readJson(request, bytesMax = 64 << 10) {
  const parts = []
  let length = 0
  for await (const part of request) {
    length += part.length
    if (length > bytesMax) throw new Refusal(413, `the body has more than ${bytesMax} bytes`)
    parts.push(part)
  }
  try {
    return JSON.parse(Buffer.concat(parts).toString('utf8')) ?? {}
  } catch {
    throw new Refusal(400, 'the body is not JSON')
  }
}

/**
 * The token or key of a request.
 * @param {Request} request
 */
export const bearer = (request) => /^Bearer (.+)$/.exec(request.headers.authorization ?? '')?.[1]

/**
 * Compares in constant time.
 * @param {string | undefined} given
 * @param {string} secret
 */
export function isSecret(given, secret) {
  const [one, other] = [given ?? '', secret].map((text) => createHash('sha256').update(text).digest())
  return timingSafeEqual(one, other)
}

/**
 * A `catch` handler that returns `value` for a missing file, and rethrows other errors.
 * @template T
 * @param {T} value
 */
export const ifMissing = (value) => (/** @type {NodeJS.ErrnoException} */ error) => {
  if (error.code === 'ENOENT') return value
  throw error
}

/**
 * @param {Response} response
 * @param {unknown} [body]
 * @param {number} [status]
 */
export function answer(response, body, status = body === undefined ? 204 : 200) {
  response.writeHead(status, { 'content-type': 'application/json', 'cache-control': 'no-store' })
  response.end(body === undefined ? undefined : JSON.stringify(body))
}

/**
 * @param {Response} response
 * @param {string} file
 * @param {Record<string, string>} headers
 * @param {string} [name] determines the content type
 */
export async function sendFile(response, file, headers, name = file) {
  const found = await stat(file).catch(() => undefined)
  if (!found?.isFile()) throw new Refusal(404, 'there is no such file')
  const type = SHOWN.get(extname(name).toLowerCase())
  response.writeHead(200, {
    'content-type': type ?? 'application/octet-stream',
    'content-length': found.size,
    'x-content-type-options': 'nosniff',
    ...(!type && { 'content-disposition': 'attachment' }),
    ...headers
  })
  createReadStream(file)
    .on('error', () => response.destroy())
    .pipe(response)
}
