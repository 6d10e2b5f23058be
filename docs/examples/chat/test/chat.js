// What the tests have in common: a running chat, browsers and a phone.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { cp, readdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { connect } from 'mqtt'
import { chromium } from 'playwright-core'
import { decodeMessage, decodeNotice, encodeMessage, FORCED_OFF, newId, TEXT } from '../client/src/formats.js'
import { ChatClient } from '../client/src/index.js'
import { READER_PREFIX } from '../client/src/reader.js'
import { Rookery } from '../service/rookery.js'

/** For a busy machine: a test that passes never waits so long. */
const PATIENCE_MS = 60_000

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {{ name: string, pid: number, mqtt: string, ws: string, api: string }} Node */

/** The chat deletes its nodes' logs when it ends. `run` keeps these copies if a test fails. */
async function copyLogs() {
  const kept = process.env.CHAT_TEST_LOGS
  if (!kept) return
  for (const name of await readdir(tmpdir())) {
    if (!/^(rookery-dev|chat-data)-/.test(name)) continue
    const files = await readdir(join(tmpdir(), name), { recursive: true }).catch(() => [])
    for (const log of files.filter((file) => /(^|\/)n\d+\.log$/.test(file))) {
      await cp(join(tmpdir(), name, log), join(kept, name, log))
    }
  }
}

/**
 * Starts the chat as people do, at free ports.
 * @param {string[]} options
 */
export async function startChat(...options) {
  const start = fileURLToPath(new URL('../start', import.meta.url))
  const process = spawn(start, ['--free-ports', '--json', ...options], { stdio: ['ignore', 'pipe', 'inherit'] })
  const exit = once(process, 'exit')
  const lines = createInterface({ input: process.stdout })
  const first = await Promise.race([
    once(lines, 'line'),
    exit.then(([code]) => Promise.reject(new Error(`exit ${code}`)))
  ])
  /** @type {{ url: string, media: string, nodes: Node[] }} */
  const { url, media, nodes } = JSON.parse(first[0])
  return {
    url,
    media,
    nodes,
    rookery: new Rookery(nodes.map(({ api }) => `http://${api}`)),
    async stop() {
      await copyLogs()
      process.kill('SIGTERM')
      await exit
    }
  }
}

export function startBrowser() {
  const found = ['/usr/bin/chromium', '/usr/bin/chromium-browser', '/usr/bin/google-chrome']
  const executablePath = process.env.CHROMIUM ?? found.find(existsSync)
  if (!executablePath) throw new Error('install chromium, or say in CHROMIUM where it is')
  return chromium.launch({
    executablePath,
    args: ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--no-first-run']
  })
}

/**
 * Opens the chat in a browser of its own, and logs in.
 * @param {import('playwright-core').Browser} browser
 * @param {string} url
 * @param {string} name
 * @param {import('playwright-core').BrowserContextOptions} [options]
 */
export async function open(browser, url, name, options) {
  const context = await browser.newContext(options)
  const page = await context.newPage()
  page.setDefaultTimeout(PATIENCE_MS)
  page.on('pageerror', (error) => console.error(`the page of ${name} failed: ${error.stack}`))
  page.on('console', (message) => {
    // A node that is gone refuses connections, which is no mistake of the page.
    if (message.type() === 'error' && !/WebSocket connection/.test(message.text())) {
      console.error(`the page of ${name} says: ${message.text()}`)
    }
  })
  await page.goto(url)
  await logIn(page, name)
  return page
}

/**
 * @param {Page} page
 * @param {string} name
 */
export async function logIn(page, name) {
  await page.getByLabel('Name').fill(name)
  await page.getByLabel('Password').fill(passwordOf(name))
  await page.getByRole('button', { name: 'Log in' }).click()
  await isConnected(page)
}

/** @param {string} name */
const passwordOf = (name) => (['eve', 'finn'].includes(name) ? 'chalk' : 'bread')

/** @param {Page} page */
export const isConnected = (page) => page.locator('.list header [role=status]:not(.busy)').waitFor()

/**
 * Opens a conversation.
 * @param {Page} page
 * @param {string} name
 */
export async function choose(page, name) {
  await page.locator('.entry', { has: page.getByText(name, { exact: true }) }).click()
  await page.getByRole('heading', { name, level: 1 }).waitFor()
}

/**
 * @param {Page} page
 * @param {string} text
 */
export async function say(page, text) {
  await page.getByLabel('Write a message').fill(text)
  await page.getByLabel('Write a message').press('Enter')
}

/**
 * The bubble of a message.
 * @param {Page} page
 * @param {string} text
 */
export const said = (page, text) => page.locator('.message', { hasText: text })

/**
 * An app on a phone: MQTT over TCP, with the same formats.
 * @param {{ url: string, nodes: Node[] }} chat
 * @param {string} name
 */
export async function startPhone({ url, nodes }, name) {
  const login = JSON.stringify({ login: name, password: passwordOf(name), device: 'phone' })
  const answer = await fetch(`${url}/api/login`, { method: 'POST', body: login })
  const { org, uid, clientid, token } = /** @type {import('../page/store.js').Login} */ (await answer.json())
  /** @type {import('mqtt').IClientOptions} */
  const options = {
    clientId: clientid,
    username: uid,
    password: token,
    protocolVersion: 5,
    clean: false,
    properties: { sessionExpiryInterval: 3600 },
    reconnectPeriod: 200,
    servers: nodes.map(({ mqtt }) => ({ protocol: 'mqtt', host: '127.0.0.1', port: Number(mqtt.split(':')[1]) }))
  }
  /** What came: texts, and the types of notices. @type {(string | number)[]} */
  const came = []
  /** @type {import('../client/src/formats.js').Notice[]} */
  const notices = []
  const client = connect(options)
  client.on('message', (topic, payload) => {
    if (topic.startsWith(READER_PREFIX)) return
    if (topic.includes('/notice/')) {
      const { type = -1, about = {} } = decodeNotice(payload) ?? {}
      came.push(type)
      notices.push({ type, about })
      // If it came back, it would log the other one off.
      if (type === FORCED_OFF) client.end(true)
    } else for (const { kind, co } of decodeMessage(payload)?.items ?? []) if (kind === TEXT) came.push(co)
  })
  await new Promise((resolve) => client.once('connect', resolve))
  let lastMs = 0
  /**
   * @param {string} to `u/UID` or `g/GID`
   * @param {import('../client/src/formats.js').Item[]} items
   * @param {{ from?: string, properties?: Record<string, string>, expiry?: number }} [options] `from`: in the payload
   * @returns {Promise<string>} the message's id
   */
  async function send(to, items, { from = uid, properties: extra, expiry } = {}) {
    lastMs = Math.max(lastMs + 1, Date.now())
    const payload = Buffer.from(encodeMessage({ at: Math.floor(lastMs / 1000), from, items }))
    const own = { id: newId(lastMs), ...extra }
    const publish = (/** @type {string} */ topic, /** @type {Record<string, string>} */ userProperties) => {
      const properties = { userProperties, ...(expiry && { messageExpiryInterval: expiry }) }
      return client.publishAsync(`/e/${org}/im/${topic}`, payload, { qos: 1, properties })
    }
    await Promise.all([publish(to, own), to.startsWith('u/') && publish(`u/${uid}`, { ...own, to: to.slice(2) })])
    return own.id
  }
  /**
   * Calls the service's API.
   * @param {string} path
   * @param {unknown} [body] makes it a POST
   */
  function call(path, body) {
    const headers = { authorization: `Bearer ${token}` }
    return fetch(`${url}/api/${path}`, { method: body ? 'POST' : 'GET', headers, body: JSON.stringify(body) })
  }
  /** @type {Promise<import('../page/store.js').Login> | undefined} */
  let pcLogin
  /**
   * Runs a new chat client, with nothing stored, as this user's PC.
   * @template T
   * @param {(client: ChatClient) => Promise<T>} use
   */
  async function withClient(use) {
    pcLogin ??= call('login', { login: name, password: passwordOf(name), device: 'pc' }).then((login) => login.json())
    const { clientid: clientId, token: password } = await pcLogin
    /** @type {import('../client/src/index.js').Options['backfill']} */
    const backfill = async (key, offset) => (await call(`backfill?of=${key}&offset=${offset}`)).json()
    const client = new ChatClient({ org, user: uid, password, clientId, backfill })
    // The tests provoke refusals, and assert on their effects.
    client.on('error', () => {})
    client.connect(nodes.map(({ mqtt }) => `mqtt://${mqtt}`))
    return use(client).finally(() => client.close())
  }
  return {
    uid,
    token,
    withClient,
    /** A conversation as a new device loads it. @param {string} key */
    history: (key) =>
      withClient(async (client) => {
        const conversation = key.startsWith('g/') ? client.group(key.slice(2)) : client.direct(key.slice(2))
        await conversation.load()
        return conversation
      }),
    came,
    notices,
    client,
    send,
    call,
    /**
     * @param {string} to
     * @param {string} text
     */
    say: (to, text) => send(to, [{ kind: TEXT, co: text }]),
    stop: () => client.endAsync(true)
  }
}

/**
 * Waits until something is true.
 * @param {() => unknown} isTrue
 * @param {string} what
 * @param {() => unknown} [found] what is there instead
 */
export async function until(isTrue, what, found) {
  const end = Date.now() + PATIENCE_MS
  while (!(await isTrue())) {
    if (Date.now() > end) throw new Error(`in vain: ${what}${found ? `, but ${JSON.stringify(await found())}` : ''}`)
    await new Promise((resolve) => setTimeout(resolve, 20))
  }
}
