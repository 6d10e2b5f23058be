import { html } from 'htm/preact'
import { FILM, fileId, PICTURE, SOUND, TEXT } from 'rookery-chat-client/formats.js'
import { texts } from '../texts.js'
import { Icon } from './icons.js'

/** @typedef {import('../chat.js').Chat} Chat */
/** @typedef {import('rookery-chat-client').Message} Message */
/** @typedef {import('rookery-chat-client/formats.js').Item} Item */

/** @param {{ chat: Chat, of: string, message: Message, isFirst: boolean }} props `isFirst`: of several by one person */
export function Bubble({ chat, of, message, isFirst }) {
  const isMine = message.from === chat.login.uid
  const isGone = !message.items.length
  const isSent = message.status !== 'sending' && message.status !== 'failed'
  const name = isFirst && !isMine && of.startsWith('g/') && (chat.seen.people[message.from] ?? message.from)
  return html`
    <article class=${`message ${isMine ? 'mine' : ''} ${isFirst ? 'first' : ''}`} data-id=${message.id}>
      ${
        isMine &&
        !isGone &&
        isSent &&
        html`
        <button class="quiet recall" title=${texts.recall} onClick=${() => chat.conversation(of).recall(message.id)}>
          <${Icon} name="undo" />
        </button>`
      }
      <div class="bubble">
        ${name && html`<strong>${name}</strong>`}
        ${isGone ? html`<em>${texts.recalled}</em>` : message.items.map((item) => html`<${Content} item=${item} media=${chat.media} />`)}
        <footer>
          <time>${texts.time(message.time)}</time>
          ${isMine && (!isGone || !isSent) && html`<${State} chat=${chat} of=${of} message=${message} />`}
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
  const { id, status, readBy, error } = message
  if (status === 'failed') {
    return html`<button class="again" title=${error} onClick=${() => chat.conversation(key).retry(id)}>${texts.again}</button>`
  }
  const readers = readBy.map((uid) => chat.seen.people[uid] ?? uid)
  const text = status === 'read' && key.startsWith('g/') ? texts.readBy(readers) : texts[status]
  const icon = status === 'read' || status === 'delivered' ? 'received' : status
  return html`<span class=${`state ${status === 'read' ? 'read' : ''}`} role="img" aria-label=${text} title=${text}><${Icon} name=${icon} /></span>`
}
