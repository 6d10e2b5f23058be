// The chat's HTTP service: the page, the devices' API, and the broker's authentication callback.

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join, normalize } from 'node:path'
import { fileURLToPath } from 'node:url'
import { authenticate } from './access.js'
import { Archive } from './archive.js'
import { Directory } from './directory.js'
import { Groups } from './groups.js'
import { History } from './history.js'
import { answer, bearer, HttpServer, isSecret, Refusal, readJson, sendFile } from './http.js'
import { MediaClient } from './media.js'
import { provision } from './provision.js'

/** @typedef {import('./http.js').Request} Request */
/** @typedef {import('./http.js').Response} Response */
/** @typedef {import('./rookery.js').Rookery} Rookery */
/** @typedef {{ directory: Directory, groups: Groups, history: History, media: MediaClient, rookery: Rookery }} Backend */
/**
 * In `nodes` and `publicMedia`, pages replace `localhost` with the host that they were loaded from.
 * @typedef {object} Addresses
 * @property {string[]} nodes the WebSocket listeners
 * @property {string} service this service, as the nodes reach it
 * @property {string} media the media server, as this service reaches it
 * @property {string} publicMedia the media server, as pages reach it; empty: through this service
 */

const ROOT = fileURLToPath(new URL('..', import.meta.url))
/** Packages that the page loads unbundled. */
const PACKAGES = ['htm', 'mqtt', 'preact']
const FLOW_BATCH_BYTES_MAX = 8 << 20

export class Service {
  http = new HttpServer((request, response, url) => this.#route(request, response, url))
  /** @type {{ addresses: Addresses, backend: Backend } | undefined} */
  #cluster
  /** @type {import('./agent.js').Agent | undefined} */
  #agent

  /**
   * @param {string} secret shared with the nodes and the media server
   * @param {Directory} directory
   * @param {Archive} archive
   */
  constructor(secret, directory, archive) {
    this.secret = secret
    this.directory = directory
    this.archive = archive
  }

  /**
   * @param {string} folder
   * @param {string} secret
   * @param {number} port
   * @param {string} host
   */
  static async start(folder, secret, port, host) {
    const directory = await Directory.open(folder, new URL('../people.json', import.meta.url))
    const service = new Service(secret, directory, new Archive(join(folder, 'history')))
    await service.http.listen(port, host)
    return service
  }

  /**
   * Provisions the cluster, and starts to serve devices.
   * @param {Rookery} rookery
   * @param {Addresses} addresses
   */
  async attach(rookery, addresses) {
    const { directory, archive, secret } = this
    const media = new MediaClient(addresses.media, secret)
    const backend = {
      directory,
      rookery,
      media,
      groups: new Groups(directory, rookery),
      history: new History(rookery, archive)
    }
    await provision(rookery)
    await archive.drainFlow(rookery, media, `${addresses.service}/broker/messages`)
    await backend.groups.sync()
    this.#cluster = { addresses, backend }
    // Only the agent needs a package. Without it, logins still work and jobs wait in the queue.
    const module = await import('./agent.js').catch((error) => {
      if (error.code !== 'ERR_MODULE_NOT_FOUND') throw error
      console.error(`The agent is not running: run npm ci in ${ROOT} and restart. ${error.message}`)
    })
    if (module) this.#agent = new module.Agent(addresses.nodes, secret, backend)
  }

  async stop() {
    this.#agent?.stop()
    await this.http.stop()
  }

  /**
   * @param {Request} request
   * @param {Response} response
   * @param {URL} url
   */
  async #route(request, response, url) {
    const [, area, name, id] = url.pathname.split('/').map(decodeURIComponent)
    const route = `${request.method} ${name}`
    if (area === 'broker') return answer(response, await this.#serveBroker(request, route))
    if (!this.#cluster) throw new Refusal(503, 'the chat is starting: try again in a moment')
    const { addresses, backend } = this.#cluster
    if (area === 'api' && route === 'POST files') await backend.media.proxy(request, response, `/files${url.search}`)
    else if (area === 'api')
      answer(response, await this.#serveDevice(request, route, id, url.searchParams, this.#cluster))
    else if (request.method !== 'GET') throw new Refusal(405, 'only GET is allowed')
    else if (area === 'files') await backend.media.proxy(request, response, url.pathname)
    else await sendFile(response, pageFile(url.pathname), pageHeaders(addresses.publicMedia))
  }

  /**
   * @param {Request} request
   * @param {string} route
   */
  async #serveBroker(request, route) {
    if (!isSecret(bearer(request), this.secret)) throw new Refusal(401, "this route needs the broker's secret")
    if (route === 'POST login') return authenticate(this.directory, this.secret, await readJson(request))
    if (route === 'POST messages') return this.archive.append([await readJson(request, FLOW_BATCH_BYTES_MAX)].flat())
    throw new Refusal(404, 'there is no such route')
  }

  /**
   * @param {Request} request
   * @param {string} route
   * @param {string | undefined} gid
   * @param {URLSearchParams} query
   * @param {{ addresses: Addresses, backend: Backend }} cluster
   */
  async #serveDevice(request, route, gid, query, { addresses, backend: { directory, groups, history } }) {
    const body = request.method === 'POST' && route !== 'POST logout' ? await readJson(request) : {}
    if (route === 'POST login') {
      const device = await directory.logIn(body)
      if (device === 'wrong') throw new Refusal(401, 'name or password is wrong')
      if (device === 'too many') throw new Refusal(429, 'too many login attempts: wait a minute')
      return device
    }
    const token = bearer(request) ?? ''
    const device = directory.device(token)
    if (!device) throw new Refusal(401, 'log in first')
    const { org, uid } = device
    const gids = Object.keys(directory.groupsOf(org, uid))
    switch (route) {
      case 'POST logout':
        return directory.logOut(token)
      case 'GET device':
        return device
      case 'GET me':
        return { ...directory.seenBy(device), nodes: addresses.nodes, media: addresses.publicMedia, now: Date.now() }
      case 'GET archived':
        return (await this.archive.peers(org, uid)).map((peer) => `u/${peer}`)
      case 'GET backfill': {
        const key = query.get('of') ?? ''
        const offset = query.get('offset') ?? '0'
        if (!/^\d{1,15}$/.test(offset)) throw new Refusal(400, '"offset" must be an offset in the stream')
        const name = key.slice(2)
        const isParticipant = key.startsWith('u/')
          ? directory.organisationOf(name) === org
          : key === `g/${name}` && gids.includes(name)
        if (!isParticipant) throw new Refusal(404, 'there is no such conversation')
        return history.backfill(org, uid, key, Number(offset))
      }
      case 'POST groups': {
        if (gid === undefined) {
          const name = typeof body.name === 'string' && body.name.trim().slice(0, 100)
          if (!name) throw new Refusal(400, 'a group needs a name')
          return { gid: await groups.create(org, name, [uid, ...ids(body.members)]) }
        }
        if (!gids.includes(gid)) throw new Refusal(404, 'you are in no such group')
        return groups.change(org, gid, uid, { add: ids(body.add), remove: ids(body.remove) })
      }
      default:
        throw new Refusal(404, 'there is no such route')
    }
  }
}

const importMap = /<script type="importmap">([\s\S]*?)<\/script>/.exec(
  readFileSync(join(ROOT, 'page/index.html'), 'utf8')
)
const importMapHash = createHash('sha256')
  .update(importMap?.[1] ?? '')
  .digest('base64')

/** @param {string} mediaUrl */
function pageHeaders(mediaUrl) {
  const media = mediaUrl && new URL(mediaUrl).origin.replace('//localhost:', '//*:')
  const policy = [
    "default-src 'none'",
    `script-src 'self' 'sha256-${importMapHash}'`,
    "style-src 'self'",
    `img-src 'self' ${media}`,
    `media-src 'self' ${media}`,
    `connect-src 'self' ws: wss: ${media}`,
    // MQTT.js and the chat client run their timers in workers, because browsers throttle those of background tabs.
    'worker-src blob:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'"
  ]
  return { 'cache-control': 'no-cache', 'referrer-policy': 'no-referrer', 'content-security-policy': policy.join('; ') }
}

/** @param {string} path */
function pageFile(path) {
  const [, lib, name] = path.split('/')
  if (lib === 'lib' && PACKAGES.includes(name)) return join(ROOT, 'node_modules', normalize(path.slice('/lib'.length)))
  if (lib === 'client') return join(ROOT, 'client/src', normalize(path.slice('/client'.length)))
  return join(ROOT, 'page', normalize(path === '/' ? '/index.html' : path))
}

/** @param {unknown} list */
const ids = (list) => (Array.isArray(list) ? list.filter((id) => typeof id !== 'object').map(String) : [])
