// Follows docs/tutorials/chat-room.md outside the checkout, from the packed client.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { HttpServer, sendFile } from '../service/http.js'
import { startBrowser, until } from './chat.js'

const CHECKOUT = fileURLToPath(new URL('../../../..', import.meta.url))

test('the tutorial makes a chat room from the packed client', async (context) => {
  const tutorial = await readFile(join(CHECKOUT, 'docs/tutorials/chat-room.md'), 'utf8')
  const blocks = [...tutorial.matchAll(/^```\w+\n(.*?)^```$/gms)].map(([, text]) => text)
  const [dev, setUp, , install, page] = blocks
  const home = await mkdtemp(join(tmpdir(), 'chat-tutorial-'))
  const room = join(home, 'room')
  await mkdir(join(home, 'bin'))
  await symlink(String(process.env.ROOKERY_BIN), join(home, 'bin/rookery'))
  await symlink(CHECKOUT, join(home, 'rookery'))
  // `npm test` exports its own project's settings.
  const inherited = Object.entries(process.env).filter(([name]) => !/^npm_(package|config_local_prefix)/.test(name))
  /** @type {NodeJS.ProcessEnv} */
  const env = { ...Object.fromEntries(inherited), PATH: `${home}/bin:${process.env.PATH}` }
  Object.assign(env, { npm_config_prefer_offline: 'true', npm_config_audit: 'false' })
  const run = (/** @type {string} */ script, cwd = home) => promisify(execFile)('bash', ['-ec', script], { cwd, env })

  const ports = ['mqtt', 'ws', 'api', 'peer'].map((kind) => `--${kind}-port 0`).join(' ')
  const command = `exec ${dev.replace('rookery dev', `rookery dev --json ${ports}`)}`
  const broker = spawn('bash', ['-c', command], { env, stdio: ['ignore', 'pipe', 'ignore'] })
  const exit = once(broker, 'exit')
  const server = new HttpServer((_, response, { pathname }) =>
    sendFile(response, join(room, pathname === '/' ? 'index.html' : pathname), {})
  )
  await server.listen(0, '127.0.0.1')
  const ready = once(createInterface({ input: broker.stdout }), 'line')
  const browser = await startBrowser()
  context.after(async () => {
    broker.kill('SIGTERM')
    await Promise.all([exit, browser.close(), server.stop()])
    await rm(home, { recursive: true })
  })
  await run(install)
  /** @type {{ nodes: import('./chat.js').Node[] }} */
  const { nodes } = JSON.parse((await ready)[0])
  env.ROOKERY_API = nodes[0].api
  await run(setUp)
  const withPorts = page.replace(/localhost:(808\d)/g, (_, port) => nodes[port - 8083].ws)
  await writeFile(join(room, 'index.html'), withPorts)

  const [ann, bob] = await Promise.all([browser.newPage(), browser.newPage()])
  await bob.addInitScript('document.hasFocus = () => Boolean(window.isFocused)')
  await ann.goto(`${server.url}/?user=ann`)
  await bob.goto(`${server.url}/?user=bob`)
  const say = async (/** @type {string} */ text) => {
    await ann.getByLabel('Message').fill(text)
    await ann.getByRole('button', { name: 'Send' }).click()
  }
  await say('<b>Hello</b>')
  await ann.getByText('ann: <b>Hello</b> (sent)').waitFor()
  await until(async () => (await bob.title()) === '(1) Lobby', 'Bob has an unread message')
  await bob.evaluate("window.isFocused = true; dispatchEvent(new Event('focus'))")
  await ann.getByText('ann: <b>Hello</b> (read)').waitFor()

  // The package also works in Node.js, and its declarations reject a wrong argument.
  const bot = `import { ChatClient } from 'rookery-chat-client'
    const chat = new ChatClient({ org: 'demo', user: 'bob', password: 'a long passphrase', clientId: 'bot' })
    const room = chat.group('lobby')
    chat.connect(['mqtt://${nodes[1].mqtt}'])
    await room.load()
    room.send('You said ' + room.messages[0].text)
    chat.on('change', () => room.messages.every(({ status }) => status !== 'sending') && chat.close())
    // @ts-expect-error
    export const wrong = () => room.send(7)`
  await writeFile(join(room, 'bot.mjs'), bot)
  const tsc = join(CHECKOUT, 'docs/examples/chat/node_modules/.bin/tsc')
  await run(`${tsc} --noEmit --strict --allowJs --checkJs --module nodenext --types node bot.mjs && node bot.mjs`, room)
  await ann.getByText('bob: You said <b>Hello</b>').waitFor()

  // A client that shares the connection is not stuck with another's rejected password, and never acts as another user.
  await bob.evaluate(`import('rookery-chat-client').then(({ ChatClient }) => {
    window.logIn = (user, password) => {
      const client = new ChatClient({ org: 'shared', user, password, clientId: 'device' })
      client.connect(['ws://${nodes[1].ws}/mqtt'])
      return client
    }
    window.first = logIn('bob', 'a typo')
  })`)
  await bob.waitForFunction("first.status === 'unauthorized'")
  await bob.evaluate("window.second = logIn('bob', 'a long passphrase')")
  await bob.waitForFunction("first.status === 'connected' && second.status === 'connected'")
  await bob.evaluate("window.third = logIn('ann', 'a long passphrase'); third.group('lobby').send('Hi')")
  await bob.waitForFunction("third.status === 'unauthorized'")
  const statuses = await bob.evaluate("[second.status, third.group('lobby').messages[0].status]")
  assert.deepEqual(statuses, ['connected', 'sending'])

  process.kill(nodes[0].pid, 'SIGKILL')
  await say('Still there?')
  await ann.getByText('ann: Still there? (read)').waitFor()
  assert.equal(await bob.locator('li').count(), 3)

  // An error stays visible when the page renders again.
  await ann.evaluate("Storage.prototype.setItem = () => { throw new DOMException('', 'QuotaExceededError') }; 0")
  await say('Not stored')
  await ann.getByText('ann: Not stored (read)').waitFor()
  await ann.getByText('the storage is full').waitFor()
})
