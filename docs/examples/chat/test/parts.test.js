// The parts without a browser and without a broker: formats, conversations and the directory.

import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import * as formats from '../client/src/formats.js'
import { ChatClient } from '../client/src/index.js'
import { Timeline } from '../client/src/timeline.js'
import { Directory } from '../service/directory.js'

const { decodeMessage, decodeNotice, encodeMessage, encodeNotice, idOf, newId, SENDER, TEXT } = formats

test('a message has the layout that other apps know', () => {
  const message = { at: 0x65432100, from: '7', items: [{ kind: TEXT, co: 'hi' }] }
  const bytes = Buffer.from(encodeMessage(message))
  assert.equal(bytes.toString('latin1'), '\x65\x43\x21\x00\x01\x00\x00\x00\x00\x0b{"co":"hi"}\x017')
  assert.deepEqual(decodeMessage(bytes), message)
  // The upper half of the type says from which kind of client to which.
  bytes[4] |= 0x10
  assert.deepEqual(decodeMessage(bytes), message)
  const notice = { at: 5, type: formats.JOINED_GROUP, about: { gid: '42', uid: '7' } }
  assert.equal(Buffer.from(encodeNotice(notice)).toString('latin1'), '\0\0\0\x05\x37{"gid":"42","uid":"7"}')
  assert.deepEqual(decodeNotice(encodeNotice(notice)), notice)
  assert.deepEqual(decodeNotice(Buffer.from('\0\0\0\x05\x28', 'latin1')), {
    at: 5,
    type: formats.FORCED_OFF,
    about: {}
  })
})

test('what is no message is none, wherever it ends', () => {
  const whole = encodeMessage({ at: 1, from: 'ann', items: [{ kind: TEXT, co: 'Grüße' }] })
  for (let length = 0; length < whole.length; length++)
    assert.equal(decodeMessage(whole.subarray(0, length)), undefined)
  for (const text of ['', 'hello', '\0\0\0\x01\x01\0\xff\xff\xff\xff{}\x01a', '\0\0\0\x01\x01\0\0\0\0\x01{\x01a']) {
    assert.equal(decodeMessage(Buffer.from(text, 'latin1')), undefined, text)
  }
})

test('ids are in the order of time, and a message without one gets the same each time', () => {
  assert.ok(newId(1_999_999_999_999) < newId(2_000_000_000_000))
  const bytes = encodeMessage({ at: 1_800_000_000, from: '7', items: [{ kind: TEXT, co: 'hi' }] })
  assert.equal(idOf(undefined, bytes), idOf('../../etc', bytes))
  assert.ok(idOf(undefined, bytes) > newId(1_799_999_999_999) && idOf(undefined, bytes) < newId(1_800_000_001_000))
})

/**
 * @param {number} clock the sender's, which is in the ID
 * @param {string} from
 * @param {number} [offset]
 */
const message = (clock, from, offset) => ({
  id: `${clock}`.padStart(13, '0'),
  at: clock,
  from,
  items: [{ kind: TEXT, co: `${clock}` }],
  offset
})

/** @param {import('../client/src/records.js').Entry[]} entries */
function timelineOf(entries) {
  const timeline = new Timeline()
  for (const entry of entries) timeline.add(entry)
  return timeline
}

/** @param {import('../client/src/timeline.js').Row[]} rows */
const texts = (rows) => rows.map(({ items }) => items[0]?.co)

test('order, deduplication, recalls and receipts do not depend on clocks or on the order of loading', () => {
  const entries = [
    message(9, '2', 10),
    message(5, '2', 11),
    { gone: message(5, '2').id, from: '2' },
    { gone: message(7, '2').id, from: '2', position: 12 },
    { read: { 1: message(7, '2').id } },
    message(1, '3', 13),
    message(9, '2', 14),
    // Another sender reuses an ID, which neither hides the message nor advances the receipt.
    message(7, '3', 15)
  ]
  for (const timeline of [entries, entries.toReversed()].map(timelineOf)) {
    assert.deepEqual(texts(timeline.rows()), ['9', undefined, undefined, '1', '7'])
    assert.deepEqual(texts(timeline.rows().filter((row) => !timeline.covers('read', '1', row))), ['1', '7'])
  }
})

test('a direct message that arrives late takes its position, and is unread', () => {
  const late = { ...message(1, '2', 20), position: 10 }
  const timeline = timelineOf([message(2, '2', 11), { read: { 1: message(2, '2').id } }, late])
  assert.deepEqual(texts(timeline.rows()), ['1', '2'])
  assert.deepEqual(texts(timeline.rows().filter((row) => !timeline.covers('read', '1', row))), ['1'])
})

test('cached messages are hidden behind a gap, and kept if the stream lacks them', () => {
  const rows = [message(1, '2'), message(2, '2', 5), message(3, '2', 900)]
  const messages = rows.map((row) => ({ ...row, position: row.offset }))
  const timeline = new Timeline({ messages, received: {}, read: {} })
  timeline.add(message(4, '2', 50))
  timeline.dropStaleOffsets(40, 51)
  assert.deepEqual(texts(timeline.rows(40)), ['3', '4'])
  assert.deepEqual(texts(timeline.rows()), ['1', '2', '3', '4'])
})

test('messages lost in a restore keep their order, and precede the new ones on whichever page those are', () => {
  // Their IDs descend, so that only their offsets give the order.
  const lost = [30, 20, 10].map((clock, index) => ({ ...message(clock, '2', 100 + index), at: 1 }))
  const timeline = timelineOf([...lost, { read: { 1: lost[2].id } }])
  timeline.markCached(0)
  for (const [clock, offset] of [
    [43, 101],
    [42, 100],
    [41, 7]
  ]) {
    timeline.add(message(clock, '2', offset))
    timeline.dropStaleOffsets(offset - 1, 200)
    assert.deepEqual(texts(timeline.rows()).slice(0, 4), ['30', '20', '10', `${clock}`])
    assert.equal(timeline.hasReadMark('1', offset - 1), false)
  }
  assert.deepEqual(texts(timeline.unread('1')), ['41', '42', '43'])
})

test('the messages lost in a second restore follow those lost in the first', () => {
  const timeline = timelineOf([message(1, '2', 10), message(2, '2', 11), { read: { 1: message(2, '2').id } }])
  for (const entries of [[message(3, '2', 10), message(4, '2', 11)], [message(5, '2', 10)]]) {
    timeline.markCached(0)
    for (const entry of entries) timeline.add(entry)
    timeline.dropStaleOffsets(0, 10 + entries.length)
  }
  assert.deepEqual(texts(timeline.rows()), ['1', '2', '3', '4', '5'])
  assert.deepEqual(texts(timeline.unread('1')), ['3', '4', '5'])
})

test('a cached message that was recalled keeps its place after a direct message that arrived late', () => {
  const recalled = { ...message(1, '1', 11), position: 11, items: [] }
  const timeline = new Timeline({ messages: [recalled], received: {}, read: {} })
  timeline.add({ ...message(2, '2', 12), position: 10 })
  timeline.add({ gone: recalled.id, from: '1', position: 11, at: 1 })
  timeline.dropStaleOffsets(0, 14)
  assert.deepEqual(texts(timeline.rows()), ['2', undefined])
})

test('a retransmission does not move a cached message, or the read mark on it', () => {
  const first = { ...message(1, '2', 5), position: 5 }
  const timeline = new Timeline({ messages: [first], received: {}, read: { 1: first.id } })
  timeline.add(message(2, '3', 900))
  timeline.add(message(1, '2', 901))
  assert.deepEqual(texts(timeline.rows()), ['1', '2'])
  assert.deepEqual(texts(timeline.unread('1')), ['2'])
})

test('invalid options and signals are refused with an error that names them', () => {
  const options = { org: 'acme', user: 'ann', clientId: 'ann:1' }
  // @ts-expect-error
  assert.throws(() => new ChatClient(), { code: 'invalid', message: /org/ })
  // @ts-expect-error
  assert.throws(() => new ChatClient({ ...options, password: 123 }), { code: 'invalid', message: /password/ })
  for (const topic of ['', 'a/+', '#']) {
    assert.throws(() => new ChatClient(options).signal(topic, new Uint8Array()), { code: 'invalid' })
  }
})

test('text that the broker would disconnect for is refused, wherever it is passed', () => {
  const options = { org: 'acme', user: 'ann', clientId: 'ann:1' }
  const client = new ChatClient(options)
  const uses = /** @type {((text: string) => unknown)[]} */ ([
    (org) => new ChatClient({ ...options, org }),
    (user) => new ChatClient({ ...options, user }),
    (clientId) => new ChatClient({ ...options, clientId }),
    (name) => client.group(name),
    (name) => client.direct(name),
    (topic) => client.signal(topic, new Uint8Array()),
    (filter) => client.watch([filter])
  ])
  for (const use of uses) {
    for (const text of ['', 'a\0', 'a\x85', 'a\uffff', 'a\ufdd0', 'a\u{1fffe}', 'a\ud83d', 'ü'.repeat(33_000)]) {
      assert.throws(() => use(text), { code: 'invalid' }, `${use} accepts ${JSON.stringify(text.slice(0, 9))}`)
    }
    use('Grüße 🐦')
  }
  for (const filters of ['a', [7], ['a/#/b'], ['a+'], ['a/b#']]) {
    assert.throws(() => client.watch(/** @type {any} */ (filters)), { code: 'invalid' })
  }
  client.watch(['#', '+', '/a/+/b/#', 'a//'])
})

test('a clock that is not in Unix milliseconds is refused, and does not affect later messages', () => {
  let time = 0
  const room = new ChatClient({ org: 'acme', user: 'ann', clientId: 'pc', now: () => time }).group('lobby')
  for (time of [Number.NaN, -1, Date.now() * 1000]) {
    assert.throws(() => room.send('x'), { code: 'invalid', message: /now\(\)/ })
  }
  time = Date.now()
  assert.ok(formats.isId(room.send('x')))
})

test('logOut discards unsent messages that are only in memory', async () => {
  const client = new ChatClient({ org: 'acme', user: 'ann', clientId: 'pc' })
  const room = client.group('lobby')
  room.send('unsent')
  assert.equal(room.messages.length, 1)
  await client.logOut()
  assert.deepEqual(room.messages, [])
})

test('the sender is the stamp, and a message without one is dropped', () => {
  const bytes = encodeMessage({ at: 1, from: '1', items: [{ kind: TEXT, co: 'hi' }] })
  const decode = (/** @type {Record<string, string>} */ properties) =>
    formats.decodeStamped('/e/acme/im/u/2', bytes, properties)
  assert.equal(decode({}), undefined)
  assert.equal(decode({ [SENDER]: '3' })?.from, '3')
  assert.equal(decode({ [SENDER]: '3', to: '4' })?.copyTo, undefined)
  assert.equal(decode({ [SENDER]: '2', to: '4' })?.copyTo, '4')
})

/** @param {import('node:test').TestContext} context */
async function openDirectory(context) {
  const folder = await mkdtemp(join(tmpdir(), 'chat-directory-'))
  context.after(() => rm(folder, { recursive: true }))
  const reopen = () => Directory.open(folder, new URL('../people.json', import.meta.url))
  return { directory: await reopen(), reopen }
}

test('concurrent guesses are throttled, for known and unknown names alike, for a minute', async (context) => {
  const { directory } = await openDirectory(context)
  context.mock.timers.enable({ apis: ['setTimeout'] })
  for (const login of ['ann', 'nobody']) {
    const results = await Promise.all(Array.from({ length: 40 }, () => directory.logIn({ login, password: 'guess' })))
    assert.equal(results.filter((result) => result === 'wrong').length, 10)
  }
  assert.equal(await directory.logIn({ login: 'ann', password: 'bread' }), 'too many')
  context.mock.timers.tick(60_000)
  assert.equal(typeof (await directory.logIn({ login: 'ann', password: 'bread' })), 'object')
})

test('ten devices stay logged in, and the eleventh evicts the oldest of its kind', async (context) => {
  const { directory, reopen } = await openDirectory(context)
  /** @type {string[]} */
  const tokens = []
  const logIn = async (/** @type {string} */ device) =>
    tokens.push(Object(await directory.logIn({ login: 'bob', password: 'bread', device })).token)
  await logIn('phone')
  await logIn('web')
  await Promise.all(Array(8).fill('web').map(logIn))
  assert.ok(tokens.every((token) => directory.device(token)))
  await logIn('web')
  const reopened = await reopen()
  assert.deepEqual(
    tokens.filter((token) => !reopened.device(token)),
    [tokens[1]]
  )
})

test('an invalid change of a person is rejected, and changes nothing', async (context) => {
  const { directory } = await openDirectory(context)
  const before = structuredClone(directory.organisations)
  const valid = { org: 'acme', uid: '7', login: 'gus', name: 'Gus', password: 'bread' }
  for (const [change, error] of /** @type {[object, RegExp][]} */ ([
    [{ org: '__proto__' }, /"org"/],
    [{ uid: '+' }, /"uid"/],
    [{ uid: 'constructor' }, /"uid"/],
    [{ uid: 7 }, /"uid"/],
    [{ uid: '5' }, /another organisation/],
    [{ login: 'eve' }, /is taken/],
    [{ uid: '1', password: '' }, /"password"/],
    [{ name: undefined }, /"name"/]
  ])) {
    await assert.rejects(directory.updatePerson({ ...valid, ...change }), error)
  }
  assert.deepEqual(directory.organisations, before)
})
