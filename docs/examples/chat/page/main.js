// The page: somebody logs in, and talks. The address names the open conversation, so that the browser's buttons work.

import { html, render } from 'htm/preact'
import { useEffect, useReducer, useState } from 'preact/hooks'
import { Chat } from './chat.js'
import { List } from './parts/list.js'
import { LogIn } from './parts/login.js'
import { Talk } from './parts/talk.js'
import { store } from './store.js'
import { texts } from './texts.js'

/** @typedef {import('./store.js').Login} Login */

function Page() {
  const [login, setLogin] = useState(store.login)
  /** @param {Login} login */
  const logIn = (login) => {
    store.login = login
    setLogin(login)
  }
  if (!login) return html`<${LogIn} done=${logIn} />`
  return html`<${Talks} key=${login.clientid} login=${login} out=${() => setLogin(undefined)} />`
}

/** @param {{ login: Login, out: () => void }} props */
function Talks({ login, out }) {
  const [, changed] = useReducer((count) => count + 1, 0)
  const [chat] = useState(() => new Chat(login, () => changed(undefined)))
  const [key, open] = useAddress()
  const count = chat.client.conversations.filter(({ key }) => chat.knows(key)).reduce((sum, one) => sum + one.unread, 0)

  useEffect(() => void chat.start(), [chat])
  useEffect(() => {
    document.title = count ? `(${count}) ${texts.title}` : texts.title
  }, [count])

  const logOut = async () => {
    await chat.logOut()
    open('')
    out()
  }
  if (chat.ended === 'logged out') {
    return html`<${Off} title=${texts.loggedOut} why=${texts.loggedOutWhy} action=${texts.logIn} act=${logOut} />`
  }
  if (chat.ended) {
    return html`<${Off} title=${texts.replaced} why=${texts.replacedWhy} action=${texts.takeOver}
      act=${() => chat.start()} />`
  }
  const isKnown = chat.knows(key)
  return html`
    <div class=${`frame ${isKnown ? 'talking' : ''}`}>
      <${List} chat=${chat} open=${key} choose=${open} logOut=${logOut} />
      ${isKnown ? html`<${Talk} key=${key} chat=${chat} name=${key} back=${() => open('')} />` : html`<${Nobody} />`}
    </div>`
}

const Nobody = () => html`
  <main class="notice">
    <h1>${texts.choose}</h1>
    <p>${texts.chooseWhy}</p>
  </main>`

/** This device is off. @param {{ title: string, why: string, action: string, act: () => void }} props */
const Off = ({ title, why, action, act }) => html`
  <main class="notice alone" role="alert">
    <h1>${title}</h1>
    <p>${why}</p>
    <button class="main" onClick=${act}>${action}</button>
  </main>`

/**
 * The part of the address behind `#`.
 * @returns {[string, (key: string) => void]}
 */
function useAddress() {
  const [key, setKey] = useState(location.hash.slice(1))
  useEffect(() => {
    const read = () => setKey(location.hash.slice(1))
    addEventListener('hashchange', read)
    return () => removeEventListener('hashchange', read)
  }, [])
  return [
    key,
    (key) => {
      location.hash = key
    }
  ]
}

render(html`<${Page} />`, document.body)
