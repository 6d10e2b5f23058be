// All texts of the page. For another language, translate this file.

const LANGUAGE = 'en'

// Whether it is 5 PM or 17:00 is the reader's choice.
const time = new Intl.DateTimeFormat(undefined, { hour: 'numeric', minute: '2-digit' })
const day = new Intl.DateTimeFormat(LANGUAGE, { weekday: 'long', day: 'numeric', month: 'long' })
const list = new Intl.ListFormat(LANGUAGE)

/** @type {Record<string, string>} */
const devices = { web: 'in a browser', phone: 'on a phone', pc: 'on a PC' }

export const texts = {
  title: 'Chat',
  loginTitle: 'Log in',
  loginName: 'Name',
  password: 'Password',
  logIn: 'Log in',
  logOut: 'Log out',
  noService: 'The chat service is not responding. Try again in a moment.',
  noMedia: 'The media server is not responding. Try again in a moment.',

  connecting: 'Connecting …',
  connected: 'Connected',
  replaced: 'You logged in somewhere else',
  replacedWhy: 'You can use the chat in only one browser at a time.',
  takeOver: 'Use here',
  loggedOut: 'You are logged out',
  loggedOutWhy: 'Log in again to continue.',

  conversations: 'Conversations',
  find: 'Find people and groups',
  nobodyFound: 'No matches.',
  newGroup: 'New group',
  choose: 'Select a conversation',
  chooseWhy: 'Messages reach all of a person’s devices, even after they have been offline.',
  back: 'Back to conversations',
  noMessages: 'No messages yet. Say hello!',
  nothingSaid: 'No messages yet',
  older: 'Show older messages',
  members: 'Members',
  owner: 'owner',
  findPeople: 'Find people',
  groupName: 'Group name',
  create: 'Create',
  save: 'Save',
  cancel: 'Cancel',
  leaveGroup: 'Leave group',

  write: 'Write a message',
  send: 'Send',
  attach: 'Attach files',
  recall: 'Recall',
  recalled: 'This message was recalled.',
  again: 'Not sent. Try again',
  unsaved: 'The browser’s storage is full. Keep this page open until your messages are sent.',
  sending: 'Sending',
  sent: 'Sent',
  delivered: 'Delivered',
  read: 'Read',
  open: 'Save',
  picture: 'Picture',

  you: 'You',
  andYou: 'you',
  offline: 'Offline',
  /** @param {string[]} kinds */
  online: (kinds) => `Online ${list.format(kinds.map((kind) => devices[kind] ?? kind))}`,
  /** @param {string[]} names */
  typing: (names) => (names.length === 1 ? `${names[0]} is typing …` : `${list.format(names)} are typing …`),
  isTyping: 'typing …',
  /** @param {string[]} names */
  memberNames: (names) => list.format(names),
  /** @param {string[]} names */
  readBy: (names) => `Read by ${list.format(names)}`,
  /** @param {number} count */
  unread: (count) => `${count} unread`,
  /** @param {number} count */
  more: (count) => `${count.toLocaleString(LANGUAGE)} more: search by name`,
  /** @param {string} name */
  detach: (name) => `Remove ${name}`,
  /** @param {number} bytes */
  size: (bytes) => (bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : `${(bytes / 1e6).toFixed(1)} MB`),

  /** @param {number} at Unix milliseconds */
  time: (at) => time.format(at),
  /** @param {number} at Unix milliseconds */
  day(at) {
    const days = Math.round((new Date().setHours(0, 0, 0, 0) - new Date(at).setHours(0, 0, 0, 0)) / 86_400_000)
    return days === 0 ? 'Today' : days === 1 ? 'Yesterday' : day.format(at)
  }
}
