// The service, the agent and the media server on one node, with 10,000 people and the data of an earlier release.

import assert from 'node:assert/strict'
import { scryptSync } from 'node:crypto'
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { connectAsync } from 'mqtt'
import {
  CONTACTS_CHANGED,
  DOCUMENT,
  decodeMessage,
  encodeMessage,
  PRESENCE,
  RECALL,
  SENDER,
  TEXT
} from '../client/src/formats.js'
import { StreamReader } from '../client/src/reader.js'
import { choose, open, said, say, startBrowser, startChat, startPhone, until } from './chat.js'

/** @typedef {Awaited<ReturnType<typeof startPhone>>} Phone */

const PEOPLE = 10_000
const [KEPT_FILE, RECALLED_FILE] = ['a', 'b'].map((digit) => `/files/${digit.repeat(32)}/old.txt`)

const folder = await mkdtemp(join(tmpdir(), 'chat-data-'))
/** @type {Awaited<ReturnType<typeof startChat>>} */
let chat
/** @type {Phone[]} */
let phones = []
/** @type {Phone} */
let ann
/** @type {Phone} */
let bob
/** @type {Phone} */
let dan

async function start() {
  chat = await startChat('--nodes', '1', '--data', folder)
  phones = []
  ;[ann, bob, dan] = await Promise.all(['ann', 'bob', 'dan'].map(connect))
}

async function stop() {
  await Promise.all(phones.map((phone) => phone.stop()))
  await chat?.stop()
}

/** @param {string} name */
async function connect(name) {
  const phone = await startPhone(chat, name)
  phones.push(phone)
  return phone
}

/** Writes what a release without the stream left in `--data`. */
async function writeEarlierData() {
  const organisations = JSON.parse(await readFile(new URL('../people.json', import.meta.url), 'utf8'))
  const hash = (/** @type {string} */ text) => `00:${scryptSync(text, Buffer.of(0), 32).toString('hex')}`
  for (const { people } of Object.values(organisations)) {
    for (const person of Object.values(people)) person.password = hash(person.password)
  }
  const { people } = organisations.acme
  for (let n = 5; n <= PEOPLE; n++) people[100 + n] = { ...people[1], login: `p${n}`, name: `Person ${n}` }
  const lines = [
    { id: '0000000000001', at: 1, from: '1', items: [{ kind: TEXT, co: 'archived' }] },
    { id: '0000000000002', at: 2, from: '2', items: [{ kind: DOCUMENT, co: KEPT_FILE }] },
    { id: '0000000000003', at: 3, from: '2', items: [{ kind: DOCUMENT, co: RECALLED_FILE }] },
    { gone: '0000000000003', from: '2' },
    { read: { 2: '0000000000001' } }
  ].map((line) => `\n${JSON.stringify(line)}`)
  const service = join(folder, 'service')
  for (const name of ['history/acme', 'files']) await mkdir(join(service, name), { recursive: true })
  await writeFile(join(service, 'directory.json'), JSON.stringify({ organisations, devices: {} }))
  await writeFile(join(service, 'history/acme/u-1-2.jsonl'), `${lines.join('')}\n{"id":"trunc`)
  await writeFile(join(service, 'history/acme/g-11.jsonl'), lines[0])
  for (const url of [KEPT_FILE, RECALLED_FILE]) await writeFile(join(service, 'files', url.split('/')[2]), 'old')
}

before(async () => {
  await writeEarlierData()
  await start()
})

after(async () => {
  await stop()
  await rm(folder, { recursive: true })
})

/**
 * @param {Phone} phone
 * @param {string} key
 */
const history = (phone, key) => phone.history(key)

/** @param {import('../client/src/index.js').Conversation} conversation */
const contents = ({ messages }) => messages.map(({ items }) => items[0]?.co)

/**
 * The senders of the records with this content that a raw `$reader` subscription gets.
 * @param {Phone} phone
 * @param {string} content
 */
async function rawSenders(phone, content) {
  const { records } = await new StreamReader(phone.client).read('/e/acme/im/#', { last: 1_000 })
  const matching = records.filter(({ payload }) => decodeMessage(payload)?.items[0]?.co === content)
  return matching.map(({ properties }) => properties[SENDER])
}

/** @param {string} path */
const download = async (path) => (await fetch(chat.media + path)).status

/** Waits until the agent has finished every job that was caused so far. */
async function agentIsIdle() {
  for (const queue of ['flow:chat-recalls', 'chat-agent']) {
    await until(async () => (await chat.rookery.call('GET', `queues/${queue}`)).jobs === 0, `${queue} is empty`)
  }
}

/** @param {object} person */
const enqueuePerson = (person) => chat.rookery.publish('chat/jobs/person', Buffer.from(JSON.stringify(person)))

test("an earlier release's history and files open, and the backlog of its flow is kept", async () => {
  await chat.rookery.call('PUT', 'flows/chat-history', {
    sql:
      'SELECT topic, clientid, user_properties.id AS id, user_properties.to AS "to", base64_encode(payload) AS payload ' +
      'FROM "/e/+/im/#" WHERE qos > 0',
    to: `${chat.url}/broker/messages`,
    guarantee: 'cluster',
    paused: true,
    with: { batch: 100, lanes: 1, 'header.Authorization': `Bearer \${secret.chat}` }
  })
  await chat.rookery.call('DELETE', 'streams/chat')
  await bob.say('u/1', 'in the backlog')
  await stop()
  await start()
  await ann.say('u/2', 'in the stream')

  const expected = ['archived', KEPT_FILE, undefined, 'in the backlog', 'in the stream']
  assert.deepEqual(contents(await history(bob, 'u/1')), expected)
  assert.deepEqual(await (await ann.call('archived')).json(), ['u/2'])
  const direct = await history(ann, 'u/2')
  assert.deepEqual(contents(direct), expected)
  assert.deepEqual(direct.messages[0].readBy, ['2'])
  assert.deepEqual(contents(await history(ann, 'g/11')), ['archived'])
  assert.equal(await chat.rookery.callIfFound('GET', 'flows/chat-history'), undefined)
  assert.equal(await (await fetch(chat.url + KEPT_FILE)).text(), 'old')
  assert.equal(await download(RECALLED_FILE), 404)

  await ann.send('u/2', [{ kind: RECALL, co: await ann.send('u/2', [{ kind: DOCUMENT, co: KEPT_FILE }]) }])
  await agentIsIdle()
  assert.equal(await download(KEPT_FILE), 200)
  await bob.send('u/1', [{ kind: RECALL, co: '0000000000002' }])
  await until(async () => (await download(KEPT_FILE)) === 404, 'the archived file is deleted')
  await agentIsIdle()
  assert.ok(!(await (await ann.call('backfill?of=u/2')).text()).includes(KEPT_FILE))
})

test('nobody reads a history that is not theirs, over HTTP or MQTT', async () => {
  await ann.say('u/2', 'private')
  const eve = await connect('eve')
  assert.deepEqual(await (await dan.call('archived')).json(), [])
  for (const key of ['u/1', 'u/2', 'u/4']) assert.deepEqual((await history(dan, key)).messages, [])
  for (const of of ['g/11', 'g/12', 'g/+', 'u/+', 'u/#', 'u/5', 'u/1/../2', 'u/__proto__', '#']) {
    assert.equal((await dan.call(`backfill?${new URLSearchParams({ of })}`)).status, 404, of)
  }
  assert.equal((await eve.call('backfill?of=u/1')).status, 404)
  assert.equal((await dan.call('backfill?of=u/1&offset=-1')).status, 400)
  assert.equal((await fetch(`${chat.url}/api/backfill?of=u/1`)).status, 401)
  await assert.rejects(history(dan, 'g/11'), /Not authorized/)
  await assert.rejects(history(eve, 'g/11'), /Not authorized/)

  // A wildcard is granted, but yields only the reader's own topics.
  await Promise.all([ann.say('g/11', 'members only'), eve.say('u/5', 'note')])
  const { records } = await new StreamReader(eve.client).read('#', { last: 1_000 })
  assert.deepEqual([...new Set(records.map(({ topic }) => topic))], ['/e/hill/im/u/5'])

  const denied = [
    '$reader/chat@earliest/+//e/acme/im/u/2',
    '$reader/chat@last:50,before:1000/+//e/acme/im/g/11',
    '$reader/chat@earliest/+//e/acme/delivered/1',
    '$reader/chat@earliest/+//e/hill/#',
    '$worker/chat-agent/#',
    '$stream/chat@earliest//e/acme/im/u/2',
    '$stream/chat@last:9//e/acme/im/g/11',
    '$queue/chat-agent',
    'chat/jobs/+',
    '/e/acme/im/u/2',
    '/e/acme/delivered/1',
    '/e/hill/notice/p/5',
    '$presence/users/5'
  ]
  for (const filter of denied)
    await assert.rejects(dan.client.subscribeAsync(filter, { qos: 1 }), /Not authorized/, filter)
  for (const topic of ['chat/jobs/person', '/e/acme/delivered/1', '/e/acme/notice/all', '/e/acme/im/g/11']) {
    await assert.rejects(dan.client.publishAsync(topic, '{}', { qos: 1 }), /Not authorized/, topic)
  }
})

test('a conversation pages back to its start, past other traffic, duplicates and expired messages', async () => {
  const [reader, writer] = await Promise.all(['p5', 'p6'].map(connect))
  const texts = Array.from({ length: 120 }, (_, n) => String(n))
  const [first] = await Promise.all(texts.map((text) => writer.say(`u/${reader.uid}`, text)))
  await writer.send(`u/${reader.uid}`, [{ kind: TEXT, co: 'duplicate' }], { properties: { id: first } })
  const topic = `/e/acme/im/u/${reader.uid}`
  const noise = Buffer.from(encodeMessage({ at: 1, from: writer.uid, items: [{ kind: TEXT, co: 'not stamped' }] }))
  await chat.rookery.call('POST', 'publish', Array(1_000).fill({ topic, payload_base64: noise.toString('base64') }))
  await writer.send(`u/${reader.uid}`, [{ kind: TEXT, co: 'expires' }], { expiry: 1 })
  await until(async () => !contents(await history(reader, `u/${writer.uid}`)).includes('expires'), 'it has expired')

  await reader.withClient(async (client) => {
    const conversation = client.direct(writer.uid)
    for (const count of [50, 100, 150]) {
      await (count === 50 ? conversation.load() : conversation.loadOlder())
      assert.deepEqual(contents(conversation), texts.slice(-count))
      assert.equal(conversation.hasOlder, count < texts.length)
      assert.equal(conversation.unread, texts.length)
    }
  })
})

test('direct messages that cross have one order for both users, also after a recall', async () => {
  const [one, other] = await Promise.all(['p12', 'p13'].map(connect))
  /** @type {(phone: Phone, peer: Phone) => Promise<unknown>} */
  const talk = (phone, peer) =>
    phone.withClient(async (client) => {
      const conversation = client.direct(peer.uid)
      await conversation.load()
      const ids = []
      for (let n = 0; n < 20; n++) {
        ids.push(conversation.send(`${phone.uid} ${n}`))
        await setImmediate()
      }
      const isSettled = () => conversation.messages.filter(({ status }) => status !== 'sending').length === 40
      await until(isSettled, 'all are sent and received')
      conversation.recall(ids[7])
      await until(() => isSettled() && contents(conversation).filter(Boolean).length === 38, 'both are recalled')
      return contents(conversation)
    })
  const [order, otherOrder] = await Promise.all([talk(one, other), talk(other, one)])
  assert.deepEqual(otherOrder, order)
  await agentIsIdle()
  assert.deepEqual(contents(await history(one, `u/${other.uid}`)), order)
  assert.deepEqual(contents(await history(other, `u/${one.uid}`)), order)
})

test('a refused or oversized message fails, and does not block the outbox', () =>
  dan.withClient(async (client) => {
    const [group, direct] = [client.group('11'), client.direct('114')]
    const id = group.send('not a member')
    direct.send('x'.repeat(20 << 20))
    direct.send('fits')
    const statuses = () => [...group.messages, ...direct.messages].map(({ status }) => status)
    await until(() => statuses().join() === 'failed,sent,failed', 'only one is sent', statuses)
    assert.match(String(group.messages[0].error), /Not authorized/)
    group.recall(id)
    assert.deepEqual(group.messages, [])
    assert.throws(() => group.send([]), { code: 'invalid' })
    assert.throws(() => client.group('a/#'), { code: 'invalid' })
  }))

test('a message from an MQTT 3.1.1 app, which has no copy, is in the history of both users', async () => {
  const [sender, receiver] = await Promise.all(['p8', 'p9'].map(connect))
  const { uid, clientid, token } = await (
    await sender.call('login', { login: 'p8', password: 'bread', device: 'pc' })
  ).json()
  const options = { clientId: clientid, username: uid, password: token, reconnectPeriod: 0 }
  const app = await connectAsync(`mqtt://${chat.nodes[0].mqtt}`, { ...options, protocolVersion: 4 })
  const payload = encodeMessage({ at: 1, from: uid, items: [{ kind: TEXT, co: 'from 3.1.1' }] })
  await app.publishAsync(`/e/acme/im/u/${receiver.uid}`, Buffer.from(payload), { qos: 1 })
  await app.endAsync()
  assert.deepEqual(contents(await history(sender, `u/${receiver.uid}`)), ['from 3.1.1'])
  assert.deepEqual(contents(await history(receiver, `u/${uid}`)), ['from 3.1.1'])
})

test('a delivery tick follows the PUBACK of the receiver, and is in the history', async () => {
  const away = await connect('p7')
  await away.stop()
  const key = `u/${away.uid}`
  const id = await ann.say(key, 'queued')
  const later = await ann.say('u/4', 'delivered')
  /** @type {(key: string, id: string) => Promise<string | undefined>} */
  const status = async (key, id) => (await history(ann, key)).messages.find((message) => message.id === id)?.status
  await until(async () => (await status('u/4', later)) === 'delivered', 'the tick of an online receiver')
  assert.equal(await status(key, id), 'sent')
  away.client.reconnect()
  await until(async () => (await status(key, id)) === 'delivered', 'the tick after the reconnect')
})

test("only its sender's recall deletes a file", async () => {
  assert.equal((await fetch(`${chat.media}/files`, { method: 'POST', body: 'anonymous' })).status, 401)
  const { url } = await (await ann.call('files?name=plan.txt', 'content')).json()
  const items = [{ kind: DOCUMENT, co: url }]
  const id = await ann.send('g/11', items)
  await bob.send('g/11', [{ kind: RECALL, co: id }], { from: ann.uid })
  await bob.send('g/11', [{ kind: RECALL, co: await bob.send('g/11', items) }])
  const request = { method: 'DELETE', headers: { authorization: `Bearer ${bob.token}` } }
  assert.equal((await fetch(`${chat.media}${url}?owner=1`, request)).status, 401)
  await agentIsIdle()
  assert.equal(await download(url), 200)
  // Both of Bob's recalls leave a tombstone under his own name.
  assert.deepEqual(contents(await history(bob, 'g/11')), ['archived', 'members only', url, undefined, undefined])
  assert.deepEqual(await rawSenders(bob, url), [ann.uid])

  await ann.send('g/11', [{ kind: RECALL, co: id }])
  await until(async () => (await download(url)) === 404, 'the file is deleted')
  await agentIsIdle()
  assert.deepEqual(contents(await history(bob, 'g/11')), ['archived', 'members only', undefined, undefined, undefined])
  assert.deepEqual(await rawSenders(bob, url), [])
})

test("a recall erases the message, its retransmission and its copies, but not another sender's", async () => {
  const [sender, receiver] = await Promise.all(['p10', 'p11'].map(connect))
  const [to, back] = [`u/${receiver.uid}`, `u/${sender.uid}`]
  const id = await sender.say(to, 'secret')
  const sameId = { properties: { id } }
  await sender.send(to, [{ kind: TEXT, co: 'secret' }], sameId)
  await sender.send(back, [{ kind: TEXT, co: 'another conversation' }], sameId)
  await receiver.send(back, [{ kind: TEXT, co: 'another sender' }], sameId)
  for (const phone of [sender, receiver]) assert.equal((await rawSenders(phone, 'secret')).length, 2)

  await sender.send(to, [{ kind: RECALL, co: id }])
  await until(async () => !(await rawSenders(receiver, 'secret')).length, 'the message is erased')
  await agentIsIdle()
  for (const phone of [sender, receiver]) {
    assert.deepEqual(await rawSenders(phone, 'secret'), [])
    assert.deepEqual(await rawSenders(phone, 'another sender'), [receiver.uid])
    const { messages } = await history(phone, phone === sender ? to : back)
    assert.deepEqual([messages[0].id, messages[0].from, messages[0].items], [id, sender.uid, []])
  }
  assert.equal((await rawSenders(sender, 'another conversation')).length, 2)
})

test('recalling a message to oneself deletes its file', async () => {
  const { url } = await (await dan.call('files?name=note.txt', 'content')).json()
  const id = await dan.send('u/4', [{ kind: DOCUMENT, co: url }])
  await dan.send('u/4', [{ kind: RECALL, co: id }])
  await agentIsIdle()
  assert.equal(await download(url), 404)
  assert.deepEqual(await rawSenders(dan, url), [])
})

test('only the owner removes other members, and ownership passes on when the owner leaves', async () => {
  const { gid } = await (await ann.call('groups', { name: 'Night shift', members: ['2', '3', '4'] })).json()
  const remove = async (/** @type {Phone} */ by, /** @type {string[]} */ ...remove) =>
    (await by.call(`groups/${gid}`, { remove })).status
  assert.equal(await remove(bob, '4'), 403)
  assert.equal(await remove(bob, '1', '2'), 403)
  await ann.say(`g/${gid}`, 'rota')
  assert.deepEqual(contents(await history(dan, `g/${gid}`)), ['rota'])
  assert.equal(await remove(ann, '4'), 204)
  await assert.rejects(history(dan, `g/${gid}`), /Not authorized/)
  assert.equal((await dan.call(`backfill?of=g/${gid}`)).status, 404)
  await assert.rejects(dan.say(`g/${gid}`, 'still here'), /Not authorized/)
  assert.equal(await remove(ann, '1'), 204)
  assert.equal(await remove(bob, '3'), 204)
  assert.deepEqual((await (await bob.call('me')).json()).groups[gid], {
    name: 'Night shift',
    members: ['2'],
    owner: '2'
  })
})

test('a member who returns and reopens the group gets what was said meanwhile, and new messages', async () => {
  const { gid } = await (await ann.call('groups', { name: 'Late shift', members: ['2'] })).json()
  await bob.withClient(async (client) => {
    await client.group(gid).load()
    await ann.call(`groups/${gid}`, { remove: ['2'] })
    await ann.say(`g/${gid}`, 'meanwhile')
    await ann.call(`groups/${gid}`, { add: ['2'] })
    client.forgetGroup(gid)
    const group = client.group(gid)
    await group.load()
    await ann.say(`g/${gid}`, 'live')
    await until(
      () => contents(group).join() === 'meanwhile,live',
      'both arrive',
      () => contents(group)
    )
  })
})

test('a member who is added and removed concurrently does not keep access to the group', async () => {
  const { gid } = await (await ann.call('groups', { name: 'Day shift', members: ['2'] })).json()
  const change = (/** @type {Phone} */ by, /** @type {object} */ body) => by.call(`groups/${gid}`, body)
  await Promise.all([change(ann, { remove: ['2'] }), change(bob, { add: ['2'] })])
  assert.deepEqual((await (await ann.call('me')).json()).groups[gid].members, ['1'])
  await assert.rejects(bob.say(`g/${gid}`, 'still here'), /Not authorized/)
})

test('notice 0x31 has the current presence, and each change', async () => {
  const last = () => ann.notices.findLast(({ type, about }) => type === PRESENCE && about.uid === '3')?.about.devices
  const cleo = await connect('cleo')
  await agentIsIdle()
  await ann.client.subscribeAsync('/e/acme/notice/p/3')
  await until(() => last()?.join() === '1', 'online on a phone', last)
  await cleo.stop()
  await until(() => last()?.length === 0, 'offline', last)
})

test('a job that fails does not hold up the next one, and a removed person is logged out', async () => {
  const [cleo, eve] = await Promise.all(['cleo', 'eve'].map(connect))
  const refused = new Promise((resolve) => cleo.client.on('error', resolve))
  await enqueuePerson({ org: 'acme', uid: '5', removed: true })
  await enqueuePerson({ org: 'acme', uid: '3', removed: true })
  const notice = () => bob.notices.find(({ type, about }) => type === CONTACTS_CHANGED && about.removed)?.about
  await until(notice, 'notice 0x30')
  assert.deepEqual(notice(), { uid: '3', removed: true })
  assert.match(String(await refused), /Bad User Name or Password/)
  assert.equal((await cleo.call('me')).status, 401)
  assert.deepEqual((await (await bob.call('me')).json()).groups[11].members, ['1', '2'])
  assert.equal((await eve.call('me')).status, 200)
  assert.deepEqual(eve.notices, [])
  await chat.rookery.call('DELETE', 'queues/chat-agent/jobs')
})

test('in a browser, one of 10,000 people is found, seen online, renamed and written to', async (context) => {
  const browser = await startBrowser()
  context.after(() => browser.close())
  const last = await connect(`p${PEOPLE}`)
  const page = await open(browser, chat.url, 'ann')
  assert.equal(await page.locator('.entry').count(), 100)
  await page.getByLabel('Find people and groups').fill(`Person ${PEOPLE}`)
  await choose(page, `Person ${PEOPLE}`)
  await page.getByText('Online on a phone').waitFor()
  await say(page, 'Found you')
  await said(page, 'Found you').getByRole('img', { name: 'Delivered' }).waitFor()

  await enqueuePerson({ org: 'acme', uid: last.uid, name: 'Renamed' })
  await page.getByRole('heading', { name: 'Renamed' }).waitFor()
  await enqueuePerson({ org: 'acme', uid: 'new', login: 'new', name: 'Recruit', password: 'bread' })
  await page.getByRole('button', { name: 'New group' }).click()
  await page.getByLabel('Group name').fill('Onboarding')
  await page.getByLabel('Find people', { exact: true }).fill('Recruit')
  await page.getByRole('checkbox', { name: 'Recruit' }).check()
  await page.getByRole('button', { name: 'Create' }).click()
  await page.getByRole('heading', { name: 'Onboarding', level: 1 }).waitFor()
  await page.getByText('Recruit and you').waitFor()
  const [gid] = Object.keys((await (await (await connect('new')).call('me')).json()).groups)
  assert.ok(page.url().endsWith(`#g/${gid}`))
})
