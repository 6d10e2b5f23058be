// The message editor. Enter sends the text and the attachments as one message; Shift+Enter starts a new line.

import { html } from 'htm/preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { DOCUMENT, FILM, ITEMS_MAX, PICTURE, SLIDES, SOUND, TEXT } from 'rookery-chat-client/formats.js'
import { Refused, service } from '../service.js'
import { texts } from '../texts.js'
import { Icon } from './icons.js'

const TEXT_MAX = 4_000

/** @param {{ chat: import('../chat.js').Chat, to: string }} props */
export function Compose({ chat, to }) {
  const field = useRef(/** @type {HTMLTextAreaElement | null} */ (null))
  const [text, setText] = useState('')
  const [error, setError] = useState('')
  const [isUploading, setUploading] = useState(false)
  const [files, setFiles] = useState(/** @type {File[]} */ ([]))
  const canSend = !isUploading && (text.trim() !== '' || files.length > 0)
  useEffect(() => {
    // On a phone the keyboard would hide what was said.
    if (matchMedia('(pointer: fine)').matches) field.current?.focus()
  }, [])

  /** @param {Event} event */
  const send = async (event) => {
    event.preventDefault()
    if (!canSend) return
    /** @type {import('rookery-chat-client/formats.js').Item[]} */
    const items = []
    setError('')
    try {
      setUploading(files.length > 0)
      for (const file of files) {
        const { url, size } = await service.upload(chat.media, file)
        items.push({ kind: kindOf(file), co: url, fn: file.name, ml: size })
      }
      if (text.trim()) items.push({ kind: TEXT, co: text.trim() })
      while (items.length) chat.conversation(to).send(items.splice(0, ITEMS_MAX))
      chat.stopTyping()
      setText('')
      setFiles([])
    } catch (error) {
      setError(error instanceof Refused ? error.message : texts.noMedia)
    }
    setUploading(false)
  }
  /** @param {KeyboardEvent} event */
  const press = (event) => {
    // While an input method is open, Enter chooses a word.
    if (event.key === 'Enter' && !event.shiftKey && !event.isComposing) void send(event)
  }
  /** @param {{ currentTarget: HTMLTextAreaElement }} event */
  const write = ({ currentTarget }) => {
    setText(currentTarget.value)
    if (currentTarget.value) chat.type(to)
  }
  /** @param {FileList | null | undefined} added */
  const attach = (added) => setFiles([...files, ...(added ?? [])])
  /** @param {ClipboardEvent} event */
  const paste = (event) => {
    if (!event.clipboardData?.files.length) return
    event.preventDefault()
    if (!isUploading) attach(event.clipboardData.files)
  }
  return html`
    <form class="compose" onSubmit=${send}>
      ${error && html`<p class="error" role="alert">${error}</p>`}
      ${chat.hasUnsavedMessages && html`<p class="error" role="alert">${texts.unsaved}</p>`}
      ${
        files.length > 0 &&
        html`<ul class="attachments">${files.map(
          (file) => html`
            <li><button type="button" aria-label=${texts.detach(file.name)} disabled=${isUploading}
              onClick=${() => setFiles(files.filter((other) => other !== file))}>${file.name} ×</button></li>`
        )}</ul>`
      }
      <label class=${`attach quiet ${isUploading ? 'busy' : ''}`} title=${texts.attach}>
        <${Icon} name="file" />
        <input type="file" multiple aria-label=${texts.attach} disabled=${isUploading}
          onChange=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => {
            attach(currentTarget.files)
            currentTarget.value = ''
          }} />
      </label>
      <textarea ref=${field} rows="1" maxlength=${TEXT_MAX} placeholder=${texts.write} aria-label=${texts.write}
        value=${text} readOnly=${isUploading} onInput=${write} onKeyDown=${press} onPaste=${paste}></textarea>
      <button class="main" title=${texts.send} disabled=${!canSend}><${Icon} name="send" /></button>
    </form>`
}

/** @param {File} file */
function kindOf({ type, name }) {
  if (type.startsWith('image/')) return PICTURE
  if (type.startsWith('audio/')) return SOUND
  if (type.startsWith('video/')) return FILM
  return /\.(pptx?|odp|key)$/i.test(name) ? SLIDES : DOCUMENT
}
