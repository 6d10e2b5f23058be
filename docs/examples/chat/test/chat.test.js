// Two browsers on two nodes, and a phone: each thing that people do in the chat.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { FORCED_OFF, newId, READ, RECALL, SENDER, TEXT } from '../client/src/formats.js'
import { choose, isConnected, logIn, open, said, say, startBrowser, startChat, startPhone, until } from './chat.js'

/** @typedef {import('playwright-core').Page} Page */

/** @type {Awaited<ReturnType<typeof startChat>>} */
let chat
/** @type {import('playwright-core').Browser} */
let browser
/** @type {Page} */
let ann
/** @type {Page} */
let bob

before(async () => {
  ;[chat, browser] = await Promise.all([startChat(), startBrowser()])
  ann = await open(browser, `${chat.url}/?node=1`, 'ann')
  bob = await open(browser, `${chat.url}/?node=2`, 'bob')
})

after(async () => {
  await browser?.close()
  await chat?.stop()
})

/**
 * @param {Page} page
 * @param {string} text
 * @param {string} state
 */
const hasState = (page, text, state) => said(page, text).getByRole('img', { name: state }).waitFor()

/**
 * @param {Page} page
 * @param {string[]} texts of all messages in the open conversation
 */
function shows(page, texts) {
  const shown = () => page.locator('.message .bubble > :is(p, em)').allTextContents()
  return until(async () => (await shown()).join() === texts.join(), `the page shows ${texts}`, shown)
}

test('a message is sent, delivered and read', async () => {
  await choose(ann, 'Bob Chen')
  await say(ann, 'Is the oven on?')
  await hasState(ann, 'Is the oven on?', 'Delivered')
  // Bob is in the chat, but has not opened the conversation.
  const entry = bob.locator('.entry', { hasText: 'Ann Berg' })
  await entry.getByLabel('1 unread').waitFor()
  assert.equal(await bob.title(), '(1) Chat')
  await choose(bob, 'Ann Berg')
  await said(bob, 'Is the oven on?').waitFor()
  await hasState(ann, 'Is the oven on?', 'Read')
  await entry.getByLabel('1 unread').waitFor({ state: 'detached' })
})

test('the page warns while an unsent message is not in its storage', async () => {
  const cleo = await open(browser, chat.url, 'cleo')
  await choose(cleo, 'Bob Chen')
  await cleo.evaluate(`{
    Storage.prototype.setItem = () => { throw new DOMException('', 'QuotaExceededError') }
    WebSocket.prototype.send = () => {}
  }`)
  await say(cleo, 'Only in memory')
  await cleo.getByRole('alert').getByText('storage is full').waitFor()
  await cleo.context().close()
})

test('others see who is typing', async () => {
  await bob.getByLabel('Write a message').pressSequentially('Ye')
  await ann.getByText('Bob Chen is typing …').waitFor()
  await say(bob, 'Yes')
  await said(ann, 'Yes').waitFor()
  await ann.getByText('Bob Chen is typing …').waitFor({ state: 'detached' })
})

test('a message is recalled everywhere', async () => {
  await say(ann, 'Wrong window')
  await said(bob, 'Wrong window').waitFor()
  await said(ann, 'Wrong window').hover()
  await said(ann, 'Wrong window').getByRole('button', { name: 'Recall' }).click()
  await said(bob, 'This message was recalled.').waitFor()
  assert.equal(await said(ann, 'Wrong window').count(), 0)
})

test('one message has several files on the media server, and recalling it deletes them', async () => {
  const png = Buffer.from(
    'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==',
    'base64'
  )
  await ann
    .getByLabel('Attach files')
    .last()
    .setInputFiles([
      { name: 'oven.png', mimeType: 'image/png', buffer: png },
      { name: 'prices & more.html', mimeType: 'text/html', buffer: Buffer.from('<script>alert(1)</script>') }
    ])
  await say(ann, 'The new oven')
  const bubble = said(bob, 'The new oven')
  const picture = bubble.getByRole('img', { name: 'oven.png' })
  await picture.waitFor()
  await until(
    () => picture.evaluate((image) => /** @type {HTMLImageElement} */ (image).naturalWidth === 1),
    'a picture'
  )
  const link = bubble.getByRole('link', { name: 'prices & more.html' })
  const urls = [String(await link.getAttribute('href')), String(await picture.getAttribute('src'))]
  for (const url of urls) assert.equal(new URL(url).origin, chat.media)
  const answer = await fetch(urls[0])
  assert.equal(await answer.text(), '<script>alert(1)</script>')
  // A browser saves it, and never runs it.
  assert.equal(answer.headers.get('content-type'), 'application/octet-stream')
  assert.equal(answer.headers.get('content-disposition'), 'attachment')

  await said(ann, 'The new oven').hover()
  await said(ann, 'The new oven').getByRole('button', { name: 'Recall' }).click()
  await bubble.waitFor({ state: 'detached' })
  for (const url of urls) await until(async () => (await fetch(url)).status === 404, `${url} is deleted`)
})

test('a forged sender is shown under the real name, and cannot recall', async () => {
  await choose(ann, 'Early shift')
  await choose(bob, 'Early shift')
  await say(ann, 'We open at six')
  const id = String(await said(bob, 'We open at six').getAttribute('data-id'))
  const cleo = await startPhone(chat, 'cleo')
  const asAnn = { from: '1', properties: { [SENDER]: '1', 'rookery-clientid': '1:web:0' } }
  await cleo.send('g/11', [{ kind: RECALL, co: id }], asAnn)
  await cleo.send('g/11', [{ kind: TEXT, co: 'Take the day off' }], asAnn)
  for (const page of [ann, bob]) {
    await said(page, 'Take the day off').waitFor()
    assert.equal(await page.locator('.message strong').last().textContent(), 'Cleo Diaz')
    assert.equal(await said(page, 'We open at six').count(), 1)
  }
  await cleo.stop()
})

test('all devices of a person are in step, and a new one has the history', async () => {
  const phone = await startPhone(chat, 'ann')
  await choose(ann, 'Bob Chen')
  await choose(bob, 'Ann Berg')
  await say(bob, 'Both of you?')
  await said(ann, 'Both of you?').waitFor()
  await until(() => phone.came.includes('Both of you?'), 'the phone has it')
  await phone.say('u/2', 'From my phone')
  await said(ann, 'From my phone').waitFor()
  await hasState(ann, 'From my phone', 'Read')
  await phone.stop()

  const second = await open(browser, chat.url, 'cleo')
  await choose(second, 'Early shift')
  await say(second, 'Good morning')
  await choose(ann, 'Early shift')
  await said(ann, 'Good morning').waitFor()
  await hasState(second, 'Good morning', 'Read by Ann Berg')
  await second.getByRole('button', { name: 'Log out' }).click()
  await logIn(second, 'cleo')
  await choose(second, 'Early shift')
  await hasState(second, 'Good morning', 'Read by Ann Berg')
  await second.context().close()
})

test('messages wait for who is away', async () => {
  await choose(ann, 'Bob Chen')
  await bob.goto('about:blank')
  for (const text of ['one', 'two', 'three']) await say(ann, `While you were away: ${text}`)
  await hasState(ann, 'away: three', 'Sent')
  await bob.goto(`${chat.url}/?node=3#u/1`)
  await said(bob, 'away: three').waitFor()
  const texts = await said(bob, 'While you were away').locator('p').allTextContents()
  assert.deepEqual(
    texts,
    ['one', 'two', 'three'].map((text) => `While you were away: ${text}`)
  )
  await hasState(ann, 'away: three', 'Read')
})

test('people see who is online, and on what', async () => {
  await choose(ann, 'Cleo Diaz')
  await ann.getByText('Offline').waitFor()
  const phone = await startPhone(chat, 'cleo')
  await ann.getByText('Online on a phone').waitFor()
  const page = await open(browser, chat.url, 'cleo')
  await ann
    .getByText('Online on a phone and in a browser')
    .or(ann.getByText('Online in a browser and on a phone'))
    .waitFor()
  await phone.stop()
  await ann.getByText('Online in a browser').waitFor()
  await page.context().close()
  await ann.getByText('Offline').waitFor()
})

test('who joins a group has it at once', async () => {
  const phone = await startPhone(chat, 'dan')
  const dan = await open(browser, chat.url, 'dan')
  await ann.getByRole('button', { name: 'New group' }).click()
  await ann.getByLabel('Group name').fill('Cake orders')
  await ann.getByRole('checkbox', { name: 'Bob Chen' }).check()
  await ann.getByRole('button', { name: 'Create' }).click()
  await ann.getByRole('heading', { name: 'Cake orders' }).waitFor()
  await say(ann, 'Two cakes for Friday')
  await choose(bob, 'Cake orders')
  await said(bob, 'Two cakes for Friday').waitFor()

  await bob.getByRole('button', { name: 'Members' }).click()
  assert.ok(await bob.getByRole('checkbox', { name: 'Ann Berg owner' }).isDisabled())
  await bob.getByRole('checkbox', { name: 'Dan Ekow' }).check()
  await bob.getByRole('button', { name: 'Save' }).click()
  await choose(dan, 'Cake orders')
  await said(dan, 'Two cakes for Friday').waitFor()
  await say(ann, 'Welcome, Dan')
  await said(dan, 'Welcome, Dan').waitFor()
  await until(() => phone.came.includes('Welcome, Dan'), 'his phone has it too')

  await dan.getByRole('button', { name: 'Members' }).click()
  await dan.getByRole('button', { name: 'Leave group' }).click()
  await dan.locator('.entry', { hasText: 'Cake orders' }).waitFor({ state: 'detached' })
  await say(ann, 'Without Dan')
  await said(bob, 'Without Dan').waitFor()
  assert.ok(!phone.came.includes('Without Dan'))
  await phone.stop()
  await dan.context().close()
})

test('a new member scrolls back through the broker, and a former member cannot', async (context) => {
  const [writer, phone] = await Promise.all(['cleo', 'dan'].map((name) => startPhone(chat, name)))
  context.after(() => Promise.all([writer.stop(), phone.stop()]))
  const { gid } = await (await writer.call('groups', { name: 'Recipes', members: [] })).json()
  const key = `g/${gid}`
  const lines = Array.from({ length: 230 }, (_, n) => `step ${n}.`)
  const ids = await Promise.all(lines.map((text) => writer.say(key, text)))
  await writer.send(key, [{ kind: TEXT, co: 'step again' }], { properties: { id: ids[3] } })
  await writer.send(key, [{ kind: RECALL, co: ids[60] }])
  await Promise.all(ids.slice(0, 15).map((co) => writer.send(key, [{ kind: READ, co }])))
  await assert.rejects(phone.history(key), /Not authorized/)

  const dan = await open(browser, chat.url, 'dan')
  await dan.route('**/api/backfill?*', (route) => route.fulfill({ json: [] }))
  await writer.call(`groups/${gid}`, { add: [phone.uid] })
  await choose(dan, 'Recipes')
  const older = dan.getByRole('button', { name: 'Show older messages' })
  const expected = lines.with(60, 'This message was recalled.')
  const showsLast = (/** @type {number} */ count) => shows(dan, expected.slice(-count))
  await showsLast(50)
  await older.click()
  await showsLast(100)

  // This recall arrives live, before the page shows its message.
  await writer.send(key, [{ kind: RECALL, co: ids[5] }])
  expected[5] = expected[60]
  expected.push('Enjoy')
  await writer.say(key, 'Enjoy')
  await showsLast(101)
  for (const count of [151, 201, 231]) {
    await older.click()
    await showsLast(count)
  }
  await older.waitFor({ state: 'detached' })

  await writer.call(`groups/${gid}`, { remove: [phone.uid] })
  await dan.locator('.entry', { hasText: 'Recipes' }).waitFor({ state: 'detached' })
  const isRefused = (/** @type {Error} */ error) => /Not authorized/.test(error.message)
  const read = () => phone.history(key)
  await until(() => read().then(() => false, isRefused), "the former member's node refuses the read")
  await dan.context().close()
})

test('the history and the outbox that release 0.3 stored are kept', async () => {
  const phone = await startPhone(chat, 'cleo')
  const [stored, recalled] = [await phone.say('u/4', 'In the stream'), await phone.say('u/4', 'To be recalled')]
  const dan = await open(browser, chat.url, 'dan')
  const cleo = await open(browser, chat.url, 'cleo')
  // The page must not run while its storage is replaced.
  await cleo.route('**/blank', (route) =>
    route.fulfill({ contentType: 'text/html', body: '<link rel=icon href=data:,>' })
  )
  await cleo.goto(`${chat.url}/blank`)
  /** @type {(id: string, co: string, state?: string) => object} */
  const old = (id, co, state) => ({ id, at: 1, from: '3', items: co ? [{ kind: TEXT, co }] : [], state })
  const messages = [
    old(newId(1), 'Only in this browser'),
    old(newId(2), 'Never sent', 'sending'),
    old(stored, 'In the stream', 'sending'),
    old(recalled, '', 'recalling')
  ]
  await cleo.evaluate(
    (conversation) => {
      for (const key of Object.keys(localStorage)) if (key.startsWith('rookery-chat/')) localStorage.removeItem(key)
      localStorage.setItem('of:u/4', JSON.stringify(conversation))
    },
    { key: 'u/4', messages, received: {}, read: {}, more: false }
  )
  await cleo.goto(`${chat.url}/#u/4`)
  await choose(dan, 'Cleo Diaz')
  const expected = ['In the stream', 'This message was recalled.', 'Never sent']
  await shows(dan, expected)
  await cleo.reload()
  await hasState(cleo, 'Never sent', 'Read')
  await shows(cleo, ['Only in this browser', ...expected])
  await Promise.all([phone.stop(), cleo.context().close(), dan.context().close()])
})

test('a second browser logs the first one off, and says so', async () => {
  const other = await open(browser, chat.url, 'bob')
  await bob.getByRole('heading', { name: 'You logged in somewhere else' }).waitFor()
  await bob.getByRole('button', { name: 'Use here' }).click()
  await other.getByRole('heading', { name: 'You logged in somewhere else' }).waitFor()
  await isConnected(bob)
  await other.context().close()

  // A phone learns it by the notice, in any version of MQTT.
  const phones = [await startPhone(chat, 'bob'), await startPhone(chat, 'bob')]
  await until(() => phones[0].came.includes(FORCED_OFF), 'the first phone is told')
  await ann.getByRole('button', { name: /^Bob Chen/ }).click()
  await ann.getByText(/Online .*on a phone/).waitFor()
  for (const phone of phones) await phone.stop()
})

test('the organisations do not see each other', async () => {
  const eve = await open(browser, chat.url, 'eve')
  assert.deepEqual(await eve.locator('.entry .name').allTextContents(), ['Teachers', 'Finn Gray'])
  await eve.context().close()
})

test('a browser goes on when its node dies, and nothing is missing or there twice', async () => {
  await choose(ann, 'Bob Chen')
  await bob.goto(`${chat.url}/?node=1#u/1`)
  await isConnected(bob)
  // The first node is also the one that the service and its agent use.
  const node = chat.nodes[0]
  const texts = Array.from({ length: 40 }, (_, count) => `count ${count}.`)
  for (const [count, text] of texts.entries()) {
    if (count === 12) process.kill(node.pid, 'SIGKILL')
    await say(count % 2 ? bob : ann, text)
  }
  for (const page of [ann, bob]) {
    const sending = page.locator('.message .state[aria-label="Sending"]')
    const counts = () => Promise.all([said(page, 'count ').count(), sending.count(), page.locator('body').innerText()])
    const isDone = async () => (await said(page, 'count ').count()) >= texts.length && (await sending.count()) === 0
    await until(isDone, 'all messages are there, and sent', counts)
    const shown = await said(page, 'count ').locator('p').allTextContents()
    assert.deepEqual(shown.toSorted(), texts.toSorted())
  }
  // Both see the same order.
  const orders = await Promise.all([ann, bob].map((page) => said(page, 'count ').locator('p').allTextContents()))
  assert.deepEqual(orders[0], orders[1])
})

test('a new device gets its history after a node was killed', async () => {
  const expected = await said(bob, 'count ').locator('p').allTextContents()
  assert.equal(expected.length, 40)
  await bob.context().close()
  bob = await open(browser, chat.url, 'bob')
  await choose(bob, 'Ann Berg')
  await said(bob, 'count 39.').waitFor()
  assert.deepEqual(await said(bob, 'count ').locator('p').allTextContents(), expected)
  await said(bob, 'Is the oven on?').waitFor()
  assert.equal(await said(bob, 'This message was recalled.').count(), 2)
  await choose(bob, 'Early shift')
  await said(bob, 'Take the day off').waitFor()
  // Cleo's forged recall leaves a tombstone under her own name, and Ann's message intact.
  const shown = await bob.locator('.message .bubble > :is(strong, p, em)').allTextContents()
  const group = ['Ann Berg', 'We open at six', 'Cleo Diaz', 'This message was recalled.', 'Take the day off']
  assert.deepEqual(shown.slice(0, group.length), group)
  await ann.locator('.entry', { hasText: 'Bob Chen' }).locator('.online').waitFor()
})

test('all windows agree after a kill, a freeze, an offline user, two tabs and a wrong clock', async (context) => {
  /** A killed node is restarted, and the cluster tolerates the next failure once it is back. */
  const allNodesAreReady = async () => {
    for (const { api } of chat.nodes) {
      await until(async () => (await fetch(`http://${api}/readyz`).catch(() => undefined))?.ok, `${api} is ready`)
    }
  }
  const phone = await startPhone(chat, 'ann')
  const { gid } = await (await phone.call('groups', { name: 'Storm', members: ['2', '3'] })).json()
  await phone.stop()
  await allNodesAreReady()

  // Ann's clock is ten minutes ahead, and the service does not correct it.
  await ann.addInitScript('{ const { now } = Date; Date.now = () => now() + 600_000 }')
  await ann.route('**/api/me', async (route) => {
    const me = await (await route.fetch()).json()
    await route.fulfill({ json: { ...me, now: me.now + 600_000 } })
  })
  await ann.goto(`${chat.url}/?node=2#g/${gid}`)
  await bob.goto(`${chat.url}/?node=3#g/${gid}`)
  await isConnected(bob)
  const tab = await bob.context().newPage()
  await tab.goto(`${chat.url}/#g/${gid}`)
  const cleo = await open(browser, chat.url, 'cleo')
  let isCleoOnline = false
  await cleo.routeWebSocket(/mqtt/, (socket) => (isCleoOnline ? socket.connectToServer() : socket.close()))
  await cleo.goto(`${chat.url}/?node=1#g/${gid}`)
  for (const page of [ann, bob, tab]) await isConnected(page)

  /** @type {string[]} */
  const expected = []
  /** @type {(page: Page, text: string) => Promise<void>} */
  const write = async (page, text) => {
    expected.push(text)
    await say(page, text)
  }
  const arrives = () => Promise.all([ann, bob, tab].map((page) => shows(page, expected)))
  await say(cleo, 'written offline')
  await cleo.reload()
  await hasState(cleo, 'written offline', 'Sending')
  await write(ann, 'from the future')
  await arrives()
  await write(tab, 'from the second tab')
  await arrives()

  // Ann fails over to the third node, which Bob uses too.
  process.kill(chat.nodes[1].pid, 'SIGKILL')
  await write(ann, 'during the kill')
  await arrives()
  await hasState(ann, 'during the kill', 'Read by Bob Chen')
  await allNodesAreReady()

  const { pid } = chat.nodes[2]
  const thaw = () => process.kill(pid, 'SIGCONT')
  context.after(thaw)
  process.kill(pid, 'SIGSTOP')
  await write(ann, 'during the freeze')
  // Bob is idle. Skipping 20 s of his silence leaves him the same 10 s as Ann.
  await bob.evaluate('{ const now = performance.now.bind(performance); performance.now = () => now() + 20_000 }')
  const notices = (/** @type {Page} */ page) =>
    page.waitForFunction(() => document.querySelector('.list .busy'), undefined, { timeout: 10_000, polling: 20 })
  await Promise.all([ann, bob, tab].map(notices))
  await arrives()
  thaw()
  await hasState(ann, 'during the freeze', 'Read by Bob Chen')

  for (const page of [ann, bob, tab]) await choose(page, 'Dan Ekow')
  await choose(cleo, 'Dan Ekow')
  isCleoOnline = true
  expected.push('written offline')
  /** @type {(page: Page, count: number) => Promise<void>} */
  const hasUnread = (page, count) =>
    page.locator('.entry', { hasText: 'Storm' }).getByLabel(`${count} unread`, { exact: true }).waitFor()
  await Promise.all([hasUnread(ann, 1), hasUnread(bob, 1), hasUnread(tab, 1), hasUnread(cleo, 4)])
  await choose(cleo, 'Storm')
  await hasState(cleo, 'written offline', 'Sent')

  // Reading in one tab clears the other's badge.
  await choose(tab, 'Storm')
  await bob.locator('.entry', { hasText: 'Storm' }).locator('.count').waitFor({ state: 'detached' })
  await hasState(cleo, 'written offline', 'Read by Bob Chen')
  for (const page of [ann, bob]) await choose(page, 'Storm')
  for (const page of [ann, bob, tab, cleo]) await shows(page, expected)

  // The second tab takes the connection over from a suspended one, and hands it back when it closes.
  const devTools = await bob.context().newCDPSession(bob)
  await devTools.send('Debugger.enable')
  await devTools.send('Debugger.pause')
  await write(tab, 'while the first tab is suspended')
  await shows(ann, expected)
  await devTools.send('Debugger.resume')
  await arrives()
  await tab.close()
  await write(bob, 'from the last tab')
  for (const page of [ann, bob, cleo]) await shows(page, expected)
})
