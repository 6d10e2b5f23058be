// The list of people and groups, the last message first.

import { html } from 'htm/preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import { PICTURE, TEXT } from 'rookery-chat-client/formats.js'
import { texts } from '../texts.js'
import { GroupDialog } from './group.js'
import { Face, Icon } from './icons.js'

/** @typedef {import('../chat.js').Chat} Chat */
/** @typedef {import('rookery-chat-client').Conversation} Conversation */

const ENTRIES_MAX = 100

/** @param {{ chat: Chat, open: string, choose: (key: string) => void, logOut: () => void }} props */
export function List({ chat, open, choose, logOut }) {
  const [wanted, setWanted] = useState('')
  const [isMaking, setMaking] = useState(false)
  const { people, groups, organisation } = chat.seen
  const conversations = new Map(chat.client.conversations.map((conversation) => [conversation.key, conversation]))
  /** @param {string} key */
  const lastTime = (key) => conversations.get(key)?.messages.at(-1)?.time ?? 0
  const query = wanted.trim().toLowerCase()
  const matches = useMemo(() => {
    const all = [
      ...Object.entries(groups).map(([gid, { name }]) => ({ key: `g/${gid}`, name })),
      ...chat.others.map((uid) => ({ key: `u/${uid}`, name: people[uid] }))
    ]
    return all.filter(({ name }) => name.toLowerCase().includes(query))
  }, [people, groups, query])
  const active = matches.filter(({ key }) => lastTime(key)).sort((a, b) => lastTime(b.key) - lastTime(a.key))
  const found = [...active, ...matches.filter(({ key }) => !lastTime(key))].slice(0, ENTRIES_MAX)
  const watched = [...new Set([open, ...found.map(({ key }) => key)])].filter(
    (key) => key.startsWith('u/') && chat.knows(key)
  )
  useEffect(() => chat.watch(watched.map((key) => key.slice(2))), [watched.sort().join()])

  /** Arrows go through the list. @param {KeyboardEvent} event */
  const walk = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (!step) return
    event.preventDefault()
    const entries = [.../** @type {HTMLElement} */ (event.currentTarget).querySelectorAll('button')]
    entries[entries.indexOf(/** @type {HTMLButtonElement} */ (document.activeElement)) + step]?.focus()
  }
  return html`
    <nav class="list" aria-label=${texts.conversations}>
      <header>
        <${Face} name=${people[chat.login.uid] ?? ''} />
        <div class="who">
          <strong>${people[chat.login.uid]}</strong>
          <small class=${chat.isConnected ? '' : 'busy'} role="status">
            ${chat.isConnected ? organisation : texts.connecting}
          </small>
        </div>
        <button class="quiet" title=${texts.newGroup} onClick=${() => setMaking(true)}><${Icon} name="plus" /></button>
        <button class="quiet" title=${texts.logOut} onClick=${logOut}><${Icon} name="out" /></button>
      </header>
      <input type="search" placeholder=${texts.find} aria-label=${texts.find} value=${wanted}
        onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setWanted(event.currentTarget.value)} />
      <ul onKeyDown=${walk}>
        ${found.map(
          ({ key, name }) => html`
            <li key=${key}><${Entry} chat=${chat} name=${name} of=${key} isOpen=${key === open}
              conversation=${conversations.get(key)} choose=${() => choose(key)} /></li>`
        )}
        ${found.length ? null : html`<li class="none">${texts.nobodyFound}</li>`}
        ${matches.length > found.length && html`<li class="none">${texts.more(matches.length - found.length)}</li>`}
      </ul>
      ${
        isMaking &&
        html`<${GroupDialog} chat=${chat} done=${(/** @type {string | undefined} */ gid) => {
          setMaking(false)
          if (gid) choose(`g/${gid}`)
        }} />`
      }
    </nav>`
}

/** @param {{ chat: Chat, name: string, of: string, conversation?: Conversation, isOpen: boolean, choose: () => void }} props */
function Entry({ chat, name, of, conversation, isOpen, choose }) {
  const last = conversation?.messages.at(-1)
  const count = conversation?.unread ?? 0
  const isTyping = chat.typists(of).length > 0
  return html`
    <button class="entry" aria-current=${isOpen ? 'true' : undefined} onClick=${choose}>
      <${Face} name=${name} isOnline=${Boolean(chat.online[of.slice(2)]?.length) && of.startsWith('u/')} />
      <span class="name">${name}</span>
      <time>${last && texts.time(last.time)}</time>
      <span class="last">${isTyping ? texts.isTyping : last ? summary(chat, last, of) : texts.nothingSaid}</span>
      ${count > 0 && html`<span class="count" aria-label=${texts.unread(count)}>${count}</span>`}
    </button>`
}

/**
 * @param {Chat} chat
 * @param {import('rookery-chat-client').Message} message
 * @param {string} key
 */
function summary(chat, { from, items }, key) {
  const [item] = items
  const said = !item
    ? texts.recalled
    : item.kind === TEXT
      ? item.co
      : (item.fn ?? (item.kind === PICTURE ? texts.picture : ''))
  if (from === chat.login.uid) return `${texts.you}: ${said}`
  return key.startsWith('g/') ? `${chat.seen.people[from] ?? from}: ${said}` : said
}
