// One conversation: who is there, what was said, and what is being written.

import { html } from 'htm/preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { texts } from '../texts.js'
import { Compose } from './compose.js'
import { GroupDialog } from './group.js'
import { Face, Icon } from './icons.js'
import { Bubble } from './message.js'

/** @typedef {import('../chat.js').Chat} Chat */

/** @param {{ chat: Chat, name: string, back: () => void }} props `name`: the conversation's key */
export function Talk({ chat, name: key, back }) {
  const [isChanging, setChanging] = useState(false)
  const gid = key.startsWith('g/') ? key.slice(2) : undefined
  const { people, groups } = chat.seen
  const title = gid ? groups[gid].name : people[key.slice(2)]
  const conversation = chat.conversation(key)
  const devices = gid ? [] : (chat.online[key.slice(2)] ?? [])
  const typing = chat.typists(key)
  const members = gid ? groups[gid].members.filter((uid) => uid !== chat.login.uid).map((uid) => people[uid]) : []
  const state = !chat.isConnected
    ? texts.connecting
    : typing.length
      ? texts.typing(typing.map((uid) => people[uid] ?? uid))
      : gid
        ? texts.memberNames([...members, texts.andYou])
        : devices.length
          ? texts.online(devices)
          : texts.offline

  useReading(chat, key)
  // On failure the page shows what it has, and tries again with the next connection.
  useEffect(() => {
    if (chat.isConnected) conversation.load().catch(() => {})
  }, [conversation, chat.isConnected])
  return html`
    <main class="talk" aria-label=${title}>
      <header>
        <button class="quiet back" title=${texts.back} onClick=${back}><${Icon} name="back" /></button>
        <${Face} name=${title} isOnline=${devices.length > 0} />
        <div class="who">
          <h1>${title}</h1>
          <small role="status">${state}</small>
        </div>
        ${gid && html`<button class="quiet" title=${texts.members} onClick=${() => setChanging(true)}><${Icon} name="people" /></button>`}
      </header>
      <${Messages} chat=${chat} of=${key} />
      <${Compose} chat=${chat} to=${key} />
      ${isChanging && html`<${GroupDialog} chat=${chat} gid=${gid} done=${() => setChanging(false)} />`}
    </main>`
}

/** @param {{ chat: Chat, of: string }} props */
function Messages({ chat, of: key }) {
  const list = useRef(/** @type {HTMLElement | null} */ (null))
  const isAtEnd = useRef(true)
  const { messages, hasOlder } = chat.conversation(key)
  const last = messages.at(-1)
  // What comes is shown, unless somebody reads further up. Pictures get their height later.
  const follow = () => {
    if (list.current && isAtEnd.current) list.current.scrollTop = list.current.scrollHeight
  }
  useLayoutEffect(() => {
    isAtEnd.current ||= last?.from === chat.login.uid
    follow()
  }, [last?.id, last?.items.length])
  const remember = () => {
    const box = list.current
    if (box) isAtEnd.current = box.scrollHeight - box.scrollTop - box.clientHeight < 60
  }
  const showOlder = async () => {
    const box = /** @type {HTMLElement} */ (list.current)
    const below = box.scrollHeight - box.scrollTop
    // On failure the button stays, for another try.
    await chat
      .conversation(key)
      .loadOlder()
      .catch(() => {})
    requestAnimationFrame(() => {
      box.scrollTop = box.scrollHeight - below
    })
  }
  return html`
    <div class="messages" ref=${list} onScroll=${remember} onLoadCapture=${follow} role="log" tabindex="0">
      ${hasOlder && html`<button class="quiet older" disabled=${!chat.isConnected} onClick=${showOlder}>${texts.older}</button>`}
      ${messages.length ? null : html`<p class="none">${texts.noMessages}</p>`}
      ${messages.flatMap((message, index) => {
        const before = messages[index - 1]
        const isNewDay = !before || texts.day(before.time) !== texts.day(message.time)
        const isFirst = isNewDay || before.from !== message.from || message.time - before.time > 300_000
        return [
          isNewDay && html`<p class="day" key=${`day ${message.id}`}>${texts.day(message.time)}</p>`,
          html`<${Bubble} key=${`${message.id} ${message.from}`} chat=${chat} of=${key} message=${message} isFirst=${isFirst} />`
        ]
      })}
    </div>`
}

/**
 * Whatever is on the screen of an attentive reader is read.
 * @param {Chat} chat
 * @param {string} key
 */
function useReading(chat, key) {
  const conversation = chat.conversation(key)
  useEffect(() => {
    const see = () => {
      if (document.visibilityState === 'visible' && document.hasFocus()) conversation.markRead()
    }
    see()
    addEventListener('focus', see)
    document.addEventListener('visibilitychange', see)
    return () => {
      removeEventListener('focus', see)
      document.removeEventListener('visibilitychange', see)
    }
  }, [conversation, conversation.messages])
}
