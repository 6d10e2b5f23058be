// Creates a group, or changes its members. Any member may add people; only the owner removes them.

import { html } from 'htm/preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { Refused, service } from '../service.js'
import { texts } from '../texts.js'

const CANDIDATES_MAX = 50

/** @param {{ chat: import('../chat.js').Chat, gid?: string, done: (gid?: string) => void }} props */
export function GroupDialog({ chat, gid, done }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null))
  const [error, setError] = useState('')
  const [isBusy, setBusy] = useState(false)
  const group = gid ? chat.seen.groups[gid] : undefined
  const [query, setQuery] = useState('')
  // Only the changes are saved, so that those of other members are not undone.
  const [changes, setChanges] = useState(/** @type {Record<string, boolean>} */ ({}))
  const { people } = chat.seen
  const members = group?.members ?? []
  const isOwner = !group || group.owner === chat.login.uid
  const isChosen = (/** @type {string} */ uid) => changes[uid] ?? members.includes(uid)
  const matches = chat.others.filter((uid) => people[uid].toLowerCase().includes(query.trim().toLowerCase()))
  const shown = new Set([...members, ...Object.keys(changes), ...matches.slice(0, CANDIDATES_MAX)])
  const listed = chat.others.filter((uid) => shown.has(uid))
  useEffect(() => dialog.current?.showModal(), [])

  /** @param {() => Promise<string | undefined>} change */
  const attempt = async (change) => {
    setBusy(true)
    try {
      const gid = await change()
      await chat.refresh()
      done(gid)
    } catch (error) {
      setError(error instanceof Refused ? error.message : texts.noService)
      setBusy(false)
    }
  }
  /** @param {SubmitEvent} event */
  const save = (event) => {
    event.preventDefault()
    const form = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget))
    const add = Object.keys(changes).filter((uid) => changes[uid])
    const remove = Object.keys(changes).filter((uid) => !changes[uid])
    void attempt(async () => {
      if (!gid) return (await service.addGroup(String(form.get('name')), add)).gid
      await service.changeGroup(gid, { add, remove })
    })
  }
  const leave = () =>
    attempt(async () => {
      await service.changeGroup(String(gid), { remove: [chat.login.uid] })
      return undefined
    })
  return html`
    <dialog ref=${dialog} onClose=${() => done()} aria-label=${group?.name ?? texts.newGroup}>
      <form onSubmit=${save}>
        <h2>${group?.name ?? texts.newGroup}</h2>
        ${!group && html`<label>${texts.groupName}<input name="name" maxlength="100" required /></label>`}
        <input type="search" placeholder=${texts.findPeople} aria-label=${texts.findPeople} value=${query}
          onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setQuery(event.currentTarget.value)} />
        <fieldset>
          <legend>${texts.members}</legend>
          ${listed.map(
            (uid) => html`
              <label class="choice" key=${uid}>
                <input type="checkbox" checked=${isChosen(uid)} disabled=${!isOwner && members.includes(uid)}
                  onChange=${() => setChanges({ ...changes, [uid]: !isChosen(uid) })} />
                ${people[uid]} ${uid === group?.owner && html`<small>${texts.owner}</small>`}
              </label>`
          )}
          ${matches.length > CANDIDATES_MAX && html`<p class="none">${texts.more(matches.length - CANDIDATES_MAX)}</p>`}
        </fieldset>
        <p class="error" role="alert">${error}</p>
        <div class="actions">
          ${group && html`<button type="button" class="danger" disabled=${isBusy} onClick=${leave}>${texts.leaveGroup}</button>`}
          <button type="button" onClick=${() => dialog.current?.close()}>${texts.cancel}</button>
          <button class="main" disabled=${isBusy}>${group ? texts.save : texts.create}</button>
        </div>
      </form>
    </dialog>`
}
