// The client without the example's service: one node, users and an ACL.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, test } from 'node:test'
import { connectAsync } from 'mqtt'
import { encodeMessage, STREAM, TEXT } from '../client/src/formats.js'
import { ChatClient } from '../client/src/index.js'
import { Rookery } from '../service/rookery.js'
import { until } from './chat.js'

const password = 'a long passphrase'
const ports = ['mqtt', 'ws', 'api', 'peer'].flatMap((kind) => [`--${kind}-port`, '0'])
const settings = ['auth.required=true', 'clients.sender_stamps=["/e/+/im/#"]'].flatMap((setting) => ['--set', setting])
const broker = spawn(String(process.env.ROOKERY_BIN), ['dev', '--nodes', '1', '--json', ...ports, ...settings], {
  stdio: ['ignore', 'pipe', 'ignore']
})
const exit = once(broker, 'exit')
/** @type {ChatClient[]} */
const clients = []
after(async () => {
  for (const client of clients) client.close()
  broker.kill('SIGTERM')
  await exit
})
/** @type {Pick<import('./chat.js').Node, 'mqtt' | 'api'>} */
const node = JSON.parse((await once(createInterface({ input: broker.stdout }), 'line'))[0]).nodes[0]

/**
 * @param {string[]} args
 * @param {{ input?: string, api?: string }} [options]
 */
async function cli(args, { input, api = node.api } = {}) {
  const command = spawn(String(process.env.ROOKERY_BIN), [...args, '--api', api], {
    stdio: ['pipe', 'ignore', 'inherit']
  })
  command.stdin.end(input)
  assert.equal((await once(command, 'exit'))[0], 0)
}

for (const user of ['ann', 'bob', 'cat', 'a+b']) {
  await cli(['users', 'add', user, '--password-file', '-'], { input: password })
}
await cli(['stream', 'add', STREAM, '/e/+/im/+/+', '/e/+/delivered/+'])
const rookery = new Rookery([`http://${node.api}`])
await rookery.call('PUT', 'rules', {
  revision: (await rookery.call('GET', 'rules')).revision,
  rules: [
    'deny user * publish /e/+/im/u/blocked',
    'allow user * publish /e/+/im/u/+',
    `allow user * subscribe /e/+/im/u/\${username} /e/+/delivered/\${username}`,
    'allow user * any /e/+/im/g/+'
  ]
})

/**
 * A user's only device. Each call of the result closes its client and starts another, as reloading a page does.
 * @param {string} org
 * @param {string} user
 */
function device(org, user) {
  /** @type {Map<string, string>} */
  const items = new Map()
  /** @type {import('../client/src/store.js').KeyValueStorage} */
  const storage = {
    get length() {
      return items.size
    },
    key: (index) => [...items.keys()][index],
    getItem: (key) => items.get(key) ?? null,
    setItem: (key, value) => items.set(key, value),
    removeItem: (key) => items.delete(key)
  }
  /** @type {ChatClient | undefined} */
  let client
  return ({ mqtt } = node) => {
    client?.close()
    client = new ChatClient({ org, user, password, clientId: `${org}:${user}`, storage })
    clients.push(client)
    client.on('error', () => {})
    client.connect([`mqtt://${mqtt}`])
    return client
  }
}

/**
 * Publishes messages as another app would, which is faster than the outbox.
 * @param {string} from
 * @param {string} topic
 * @param {number} count
 * @param {Record<string, string>} [properties]
 */
async function publish(from, topic, count, properties, { mqtt } = node) {
  const app = await connectAsync(`mqtt://${mqtt}`, { protocolVersion: 5, username: from, password })
  const send = () => {
    const id = crypto.randomUUID().replaceAll('-', '').slice(-13)
    const payload = Buffer.from(encodeMessage({ at: 1, from, items: [{ kind: TEXT, co: id }] }))
    return app.publishAsync(topic, payload, { qos: 1, properties: { userProperties: { id, ...properties } } })
  }
  for (let left = count; left > 0; left -= 20) await Promise.all(Array.from({ length: Math.min(left, 20) }, send))
  await app.endAsync()
}

/**
 * @param {ChatClient} client
 * @param {Record<string, number>} expected by conversation
 */
function untilUnread(client, expected) {
  const found = () => Object.fromEntries(client.conversations.map(({ key, unread }) => [key, unread]))
  const isExpected = () => Object.entries(expected).every(([key, count]) => found()[key] === count)
  return until(isExpected, `unread are ${JSON.stringify(expected)}`, found)
}

/** @param {ChatClient} client */
async function readAll(client) {
  for (const conversation of client.conversations) conversation.markRead()
  // The outbox keeps its order, so the receipts are stored once this is.
  const note = client.group('notes')
  note.send('read')
  await until(() => note.messages.at(-1)?.status === 'sent', 'the receipts are stored')
}

/**
 * Takes a backup, and returns a function that restores it into a new node.
 * @param {import('node:test').TestContext} context
 */
async function backUp(context) {
  const folder = await mkdtemp(join(tmpdir(), 'chat-restore-'))
  const file = join(folder, 'backup')
  await cli(['backup', file])
  return async () => {
    const probe = createServer().listen(0, '127.0.0.1')
    await once(probe, 'listening')
    const mqtt = `127.0.0.1:${Object(probe.address()).port}`
    await once(probe.close(), 'close')
    const own = [`node.data_dir=${folder}/data`, `listeners.tcp.bind=${mqtt}`, 'listeners.ws.bind=']
    own.push('api.bind=127.0.0.1:0', 'cluster.bind=127.0.0.1:0')
    const args = ['serve', ...settings, ...own.flatMap((setting) => ['--set', setting])]
    const restored = spawn(String(process.env.ROOKERY_BIN), args, { stdio: 'ignore' })
    const exit = once(restored, 'exit')
    context.after(async () => {
      restored.kill('SIGKILL')
      await exit
      await rm(folder, { recursive: true })
    })
    const api = `unix:${folder}/data/api.sock`
    await cli(['cluster', 'init', '--wait', '--restore', file], { api })
    await cli(['cluster', 'status', '--wait'], { api })
    return { mqtt, api }
  }
}

test('a device that returns counts all unread messages of a group', async () => {
  const reload = device('group', 'bob')
  const bob = reload()
  bob.group('lobby')
  await publish('ann', '/e/group/im/g/lobby', 1)
  await untilUnread(bob, { 'g/lobby': 1 })
  await readAll(bob)
  bob.close()
  await publish('ann', '/e/group/im/g/lobby', 500)
  await untilUnread(reload(), { 'g/lobby': 500 })
})

test('a device that returns finds direct messages behind a page of others', async () => {
  const reload = device('direct', 'bob')
  const bob = reload()
  for (const from of ['ann', 'cat']) await publish(from, '/e/direct/im/u/bob', 1)
  await untilUnread(bob, { 'u/ann': 1, 'u/cat': 1 })
  await readAll(bob)
  bob.close()
  await publish('cat', '/e/direct/im/u/bob', 1)
  await publish('ann', '/e/direct/im/u/bob', 1_100)
  await untilUnread(reload(), { 'u/ann': 1_100, 'u/cat': 1 })
  // The storage now holds only the last of them.
  await untilUnread(reload(), { 'u/ann': 1_100, 'u/cat': 1 })
})

test('a device that returns finds a new conversation behind a page with nothing unread', async () => {
  const reload = device('quiet', 'bob')
  const bob = reload()
  await publish('ann', '/e/quiet/im/u/bob', 1)
  await untilUnread(bob, { 'u/ann': 1 })
  await readAll(bob)
  bob.close()
  await publish('cat', '/e/quiet/im/u/bob', 1)
  await publish('bob', '/e/quiet/im/u/bob', 1_100)
  await untilUnread(reload(), { 'u/ann': 0, 'u/bob': 0, 'u/cat': 1 })
})

test('an unread direct message that is not among the stored ones stays unread', async () => {
  const reload = device('evicted', 'bob')
  await publish('ann', '/e/evicted/im/u/bob', 1)
  await publish('bob', '/e/evicted/im/u/bob', 100, { to: 'ann' })
  await untilUnread(reload(), { 'u/ann': 1 })
  clients.at(-1)?.close()
  await publish('bob', '/e/evicted/im/u/bob', 1_100)
  for (let reloads = 0; reloads < 2; reloads++) {
    const bob = reload()
    await untilUnread(bob, { 'u/ann': 1 })
    await bob.direct('bob').load()
  }
})

test('a message whose PUBACK was lost is not published again, however much was said since', async () => {
  const topic = '/e/crash/im/g/lobby'
  const reload = device('crash', 'ann')
  const ann = reload()
  ann.close()
  const id = ann.group('lobby').send('once')
  await publish('ann', topic, 1, { id })
  await publish('cat', topic, 250)
  const room = reload().group('lobby')
  const next = room.send('next')
  await until(() => room.messages.every(({ status }) => status !== 'sending'), 'the outbox is empty')
  const { messages } = await rookery.call('GET', `streams/${STREAM}/messages?filter=${topic}&start=earliest&limit=1000`)
  const ids = messages.map((/** @type {any} */ record) => Object.fromEntries(record.user_properties).id)
  assert.deepEqual([ids.length, ids[0], ids.at(-1)], [252, id, next])
})

test('a refused direct message can be discarded, also on the other devices', async () => {
  const conversation = device('refused', 'ann')().direct('blocked')
  const id = conversation.send('hello')
  const shown = (/** @type {typeof conversation} */ { messages }) => messages.map(({ text, status }) => text + status)
  await until(() => shown(conversation).join() === 'hellofailed', 'it is refused')
  conversation.recall(id)
  await until(
    () => shown(conversation).join() === 'sent',
    'it is discarded',
    () => shown(conversation)
  )
  clients.at(-1)?.close()
  const other = device('refused', 'ann')().direct('blocked')
  await other.load()
  assert.deepEqual(shown(other), ['sent'])
})

test('a receipt for a sender whose name is no topic level does not break the connection', async () => {
  const bob = device('names', 'bob')()
  await publish('a+b', '/e/names/im/u/bob', 1)
  await untilUnread(bob, { 'u/a+b': 1 })
  /** @type {string[]} */
  const statuses = []
  bob.on('status', (status) => statuses.push(status))
  await readAll(bob)
  assert.deepEqual(statuses, [])
})

for (const page of ['open', 'reloaded']) {
  /**
   * @param {ChatClient} client
   * @param {ReturnType<typeof device>} reload
   * @param {typeof node} restored
   */
  const resume = (client, reload, restored) => {
    if (page === 'reloaded') return reload(restored)
    client.connect([`mqtt://${restored.mqtt}`])
    return client
  }

  // The restored stream ends before the device's position, or has grown past it.
  for (const count of [1, 40]) {
    test(`after a restore, ${count} new messages come last and are unread on a page that is ${page}`, async (context) => {
      const org = `restore-${page}-${count}`
      const sender = device(org, 'ann')
      const say = async (/** @type {number} */ count, at = node) => {
        const ann = sender(at)
        for (const conversation of [ann.direct('bob'), ann.group('lobby')]) {
          for (let sent = 0; sent < count; sent++) conversation.send('hello')
          await until(() => conversation.messages.every(({ status }) => status !== 'sending'), 'the outbox is empty')
        }
        ann.close()
      }
      const reload = device(org, 'bob')
      let bob = reload()
      const conversations = () => [bob.group('lobby'), bob.direct('ann')]
      const ids = () => conversations().map(({ messages }) => messages.map(({ id }) => id))
      await say(2)
      const restore = await backUp(context)
      await say(5)
      await until(() => conversations().every(({ unread }) => unread === 7), 'all messages have arrived', ids)
      const known = ids()
      await readAll(bob)
      bob.close()
      const closedAt = Date.now()

      const restored = await restore()
      await until(() => Date.now() > closedAt + 1_000, 'timestamps, which have whole seconds, have advanced')
      await say(count, restored)
      bob = resume(bob, reload, restored)
      await until(() => ids().every(({ length }) => length === 7 + count), 'all messages are shown', ids)
      for (const [index, { unread }] of conversations().entries()) {
        assert.deepEqual([ids()[index].slice(0, 7), unread], [known[index], count])
      }
    })
  }

  test(`after a restore, a page that is ${page} finds a direct message before its checkpoint`, async (context) => {
    const org = `checkpoint-${page}`
    const inbox = `/e/${org}/im/u/bob`
    const restore = await backUp(context)
    await publish('bob', inbox, 300)
    const reload = device(org, 'bob')
    const bob = reload()
    await bob.direct('bob').load()
    bob.close()
    const restored = await restore()
    await publish('cat', inbox, 1, {}, restored)
    await publish('bob', inbox, 1_100, {}, restored)
    await untilUnread(resume(bob, reload, restored), { 'u/cat': 1 })
  })
}

test('a page keeps what it shows if the last message is erased while it is offline', async () => {
  const topic = '/e/erased/im/g/lobby'
  const bob = device('erased', 'bob')()
  await publish('ann', topic, 3)
  const room = bob.group('lobby')
  await room.load()
  bob.close()
  const { messages } = await rookery.call('GET', `streams/${STREAM}/messages?filter=${topic}&start=earliest`)
  await rookery.erase(messages.at(-1).offset)
  await publish('ann', topic, 80)
  bob.connect([`mqtt://${node.mqtt}`])
  await untilUnread(bob, { 'g/lobby': 83 })
  assert.equal(room.messages.length, 83)
})
