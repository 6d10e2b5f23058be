import { html } from 'htm/preact'
import { reached } from '../conversation.js'
import { FILM, fileId, PICTURE, SOUND, TEXT } from '../formats.js'
import { texts } from '../texts.js'
import { Icon } from './icons.js'

/** @typedef {import('../chat.js').Chat} Chat */
/** @typedef {import('../chat.js').Message} Message */
/** @typedef {import('../formats.js').Item} Item */

/** @param {{ chat: Chat, of: string, message: Message, isFirst: boolean }} props `isFirst`: of several by one person */
export function Bubble({ chat, of, message, isFirst }) {
  const isMine = message.from === chat.login.uid
  const isGone = !message.items.length
  const name = isFirst && !isMine && of.startsWith('g/') && (chat.seen.people[message.from] ?? message.from)
  return html`
    <article class=${`message ${isMine ? 'mine' : ''} ${isFirst ? 'first' : ''}`} data-id=${message.id}>
      ${
        isMine &&
        !isGone &&
        !message.state &&
        html`
        <button class="quiet recall" title=${texts.recall} onClick=${() => chat.recall(of, message)}>
          <${Icon} name="undo" />
        </button>`
      }
      <div class="bubble">
        ${name && html`<strong>${name}</strong>`}
        ${isGone ? html`<em>${texts.recalled}</em>` : message.items.map((item) => html`<${Content} item=${item} media=${chat.media} />`)}
        <footer>
          <time>${texts.time(message.at)}</time>
          ${isMine && (!isGone || message.state) && html`<${State} chat=${chat} of=${of} message=${message} />`}
        </footer>
      </div>
    </article>`
}

const ADDRESS = /(https?:\/\/[^\s<>"]+[^\s<>".,;:!?)])/

/** @param {string} text */
const linked = (text) =>
  ADDRESS.test(text) ? html`<a href=${text} target="_blank" rel="noreferrer">${text}</a>` : text

/** @param {{ item: Item, media: string }} props */
function Content({ item, media }) {
  const { kind, co, fn = '', ml } = item
  if (kind === TEXT) return html`<p>${co.split(ADDRESS).map(linked)}</p>`
  // A sender must not make this page load arbitrary URLs.
  if (!fileId(item)) return html`<p>${fn || co}</p>`
  const url = `${media || '.'}${co}`
  if (kind === PICTURE) return html`<a href=${url} target="_blank"><img src=${url} alt=${fn} loading="lazy" /></a>`
  if (kind === SOUND) return html`<audio controls preload="none" src=${url} aria-label=${fn}></audio>`
  if (kind === FILM) return html`<video controls preload="metadata" src=${url} aria-label=${fn}></video>`
  return html`<a class="file" href=${url} target="_blank" download=${fn}><${Icon} name="file" />${fn} <small>${ml && texts.size(ml)}</small></a>`
}

/** How far a message has come. @param {{ chat: Chat, of: string, message: Message }} props */
function State({ chat, of: key, message }) {
  if (message.state === 'refused') {
    return html`<button class="again" onClick=${() => chat.sendAgain(key, message)}>${texts.again}</button>`
  }
  const { received, read } = chat.conversation(key)
  const readers = reached(read, message).map((uid) => chat.seen.people[uid] ?? uid)
  const [icon, text, isRead] = message.state
    ? /** @type {const} */ (['sending', texts.sending])
    : readers.length
      ? /** @type {const} */ (['received', key.startsWith('g/') ? texts.readBy(readers) : texts.read, true])
      : reached(received, message).length
        ? /** @type {const} */ (['received', texts.received])
        : /** @type {const} */ (['sent', texts.sent])
  return html`<span class=${`state ${isRead ? 'read' : ''}`} role="img" aria-label=${text} title=${text}><${Icon} name=${icon} /></span>`
}
