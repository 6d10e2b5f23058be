// Organisations, people, devices and groups, in memory and in one JSON file.

import { createHash, randomBytes, randomInt, scrypt, timingSafeEqual } from 'node:crypto'
import { mkdir, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ifMissing, Refusal } from './http.js'
import { LoginThrottle } from './throttle.js'

/**
 * `password` is a salted hash. A removed person stays, so that no other organisation reuses the id.
 * @typedef {{ login: string, name: string, password: string, removed?: boolean }} Person
 */
/** @typedef {{ org: string, uid: string } & Partial<Person>} PersonChange `password` is in plain text */
/** @typedef {{ name: string, members: string[] }} Group `members` in the order of joining; the first is the owner */
/** @typedef {{ name: string, people: Record<string, Person>, groups: Record<string, Group> }} Organisation */
/** @typedef {{ uid: string, org: string, clientid: string, device: string }} Device */

const DEVICES_MAX = 10
const GROUPS_MAX = 1_000
const MEMBERS_MAX = 200
const TEXT_MAX = 200

const derive = /** @type {(password: string, salt: Buffer, length: number) => Promise<Buffer>} */ (promisify(scrypt))

export class Directory {
  #throttle = new LoginThrottle()
  /** @type {Map<string, { org: string, uid: string, person: Person }>} */
  #byLogin = new Map()
  #lastSave = Promise.resolve()
  /** @type {Promise<void> | undefined} */
  #nextSave

  /**
   * @param {string} file
   * @param {{ organisations: Record<string, Organisation>, devices: Record<string, Device> }} data devices by the hash of
   *   their token
   */
  constructor(file, data) {
    this.file = file
    this.organisations = data.organisations
    this.devices = data.devices
    for (const [org, { people }] of Object.entries(this.organisations)) {
      for (const [uid, person] of Object.entries(people)) {
        if (!person.removed && !this.#byLogin.has(person.login)) this.#byLogin.set(person.login, { org, uid, person })
      }
    }
  }

  /**
   * @param {string} folder
   * @param {URL} seed the people of the first start, with plain-text passwords
   */
  static async open(folder, seed) {
    await mkdir(folder, { recursive: true })
    const file = join(folder, 'directory.json')
    const text = await readFile(file, 'utf8').catch(ifMissing(''))
    if (text) return new Directory(file, JSON.parse(text))
    /** @type {Record<string, Organisation>} */
    const organisations = JSON.parse(await readFile(seed, 'utf8'))
    const everybody = Object.values(organisations).flatMap(({ people }) => Object.values(people))
    await Promise.all(
      everybody.map(async (person) => Object.assign(person, { password: await hashed(person.password) }))
    )
    const directory = new Directory(file, { organisations, devices: {} })
    await directory.#save()
    return directory
  }

  /**
   * Issues a device token. It is the device's MQTT password, so no device stores the person's.
   * @param {{ login?: unknown, password?: unknown, device?: unknown }} request
   * @returns {Promise<(Device & { token: string }) | 'wrong' | 'too many'>}
   */
  async logIn({ login, password, device }) {
    if (!isText(login) || typeof password !== 'string') return 'wrong'
    const found = this.#byLogin.get(login)
    // Unknown names take as long and are throttled alike, which prevents enumeration.
    const result = await this.#throttle.attempt(login, () => matches(password, found?.person.password ?? NOBODY))
    if (result === 'too many') return result
    if (!found || !result || found.person.removed) return 'wrong'
    const { org, uid } = found
    const kind = device === 'phone' || device === 'pc' ? device : 'web'
    const own = this.#deviceKeys(uid)
    // Evicting the same kind first keeps browser logins from logging the phone out.
    if (own.length >= DEVICES_MAX) delete this.devices[own.find((key) => this.devices[key].device === kind) ?? own[0]]
    const token = randomBytes(24).toString('base64url')
    const clientid = `${uid}:${kind}:${randomBytes(4).toString('hex')}`
    this.devices[hashOf(token)] = { uid, org, clientid, device: kind }
    await this.#save()
    return { uid, org, clientid, device: kind, token }
  }

  /**
   * @param {string | undefined} token
   * @returns {Device | undefined}
   */
  device(token) {
    return this.devices[hashOf(token ?? '')]
  }

  /** @param {string} token */
  async logOut(token) {
    delete this.devices[hashOf(token)]
    await this.#save()
  }

  /** @param {string} uid */
  organisationOf(uid) {
    return Object.keys(this.organisations).find((org) => Object.hasOwn(this.organisations[org].people, uid))
  }

  /**
   * @param {string} org
   * @param {string} uid
   */
  groupsOf(org, uid) {
    const own = Object.entries(this.organisations[org].groups).filter(([, { members }]) => members.includes(uid))
    return Object.fromEntries(own.map(([gid, group]) => [gid, { ...group, owner: group.members[0] }]))
  }

  /** @param {Device} device */
  seenBy({ org, uid }) {
    const { name, people } = this.organisations[org]
    const names = Object.entries(people).flatMap(([uid, { name, removed }]) => (removed ? [] : [[uid, name]]))
    return { organisation: name, people: Object.fromEntries(names), groups: this.groupsOf(org, uid) }
  }

  /**
   * Adds, changes or removes a person. Omitted fields keep their values.
   * @param {PersonChange} change
   */
  async updatePerson({ org, uid, ...change }) {
    if (!Object.hasOwn(this.organisations, org)) throw new Error('"org" must name an existing organisation')
    if (!isText(uid) || !/^[a-z0-9][\w-]{0,31}$/i.test(uid) || uid in Object.prototype) {
      throw new Error('"uid" must be a string of up to 32 letters, digits, _ and -')
    }
    const hash = isText(change.password) ? await hashed(change.password) : undefined
    if ((this.organisationOf(uid) ?? org) !== org) throw new Error(`the uid ${uid} belongs to another organisation`)
    const { people } = this.organisations[org]
    const person = people[uid] ?? {}
    const { login = person.login, name = person.name, removed = person.removed ?? false } = change
    const password = 'password' in change ? hash : person.password
    if (!isText(login) || !isText(name) || !password || typeof removed !== 'boolean') {
      throw new Error(
        `a person needs "login", "name" and "password" of 1 to ${TEXT_MAX} characters; "removed" is a boolean`
      )
    }
    if (!removed && (this.#byLogin.get(login)?.uid ?? uid) !== uid) throw new Error(`the login ${login} is taken`)
    if (this.#byLogin.get(person.login)?.uid === uid) this.#byLogin.delete(person.login)
    people[uid] = Object.assign(person, { login, name, password, removed })
    if (removed) for (const key of this.#deviceKeys(uid)) delete this.devices[key]
    else this.#byLogin.set(login, { org, uid, person })
    await this.#save()
    return person
  }

  /**
   * @param {string} org
   * @param {string} name
   * @param {string[]} members
   * @returns {Promise<string>} the id of the new group
   */
  async addGroup(org, name, members) {
    const { groups } = this.organisations[org]
    if (Object.keys(groups).length >= GROUPS_MAX)
      throw new Refusal(409, `an organisation has at most ${GROUPS_MAX} groups`)
    const taken = Object.values(this.organisations).flatMap(({ groups }) => Object.keys(groups))
    let gid = ''
    while (!gid || taken.includes(gid)) gid = String(randomInt(100, 1_000_000_000))
    groups[gid] = { name, members: this.validMembers(org, members) }
    await this.#save()
    return gid
  }

  /**
   * @param {string} org
   * @param {string} gid
   * @param {{ add: string[], remove: string[] }} change
   */
  async changeGroup(org, gid, { add, remove }) {
    const group = this.organisations[org].groups[gid]
    group.members = this.validMembers(org, [...group.members, ...add], remove)
    await this.#save()
  }

  /**
   * The distinct `uids` that belong to the organisation.
   * @param {string} org
   * @param {string[]} uids
   * @param {string[]} [except]
   */
  validMembers(org, uids, except = []) {
    const { people } = this.organisations[org]
    const valid = [...new Set(uids)].filter(
      (uid) => Object.hasOwn(people, uid) && !people[uid].removed && !except.includes(uid)
    )
    if (valid.length > MEMBERS_MAX) throw new Refusal(409, `a group has at most ${MEMBERS_MAX} members`)
    return valid
  }

  /** Oldest first. @param {string} uid */
  #deviceKeys(uid) {
    return Object.keys(this.devices).filter((key) => this.devices[key].uid === uid)
  }

  /** Replaces the file atomically. All changes that arrive during a write share the next one. */
  #save() {
    const write = async () => {
      this.#nextSave = undefined
      const { organisations, devices } = this
      await writeFile(`${this.file}.new`, JSON.stringify({ organisations, devices }), { mode: 0o600, flush: true })
      await rename(`${this.file}.new`, this.file)
    }
    this.#nextSave ??= this.#lastSave.then(write, write)
    this.#lastSave = this.#nextSave
    return this.#nextSave
  }
}

const NOBODY = `${'0'.repeat(32)}:${'0'.repeat(64)}`

/**
 * @param {unknown} value
 * @returns {value is string}
 */
const isText = (value) => typeof value === 'string' && value.length > 0 && value.length <= TEXT_MAX

/** @param {string} password */
async function hashed(password) {
  const salt = randomBytes(16)
  return `${salt.toString('hex')}:${(await derive(password, salt, 32)).toString('hex')}`
}

/**
 * @param {string} password
 * @param {string} stored
 */
async function matches(password, stored) {
  const [salt, hash] = stored.split(':').map((part) => Buffer.from(part, 'hex'))
  return timingSafeEqual(await derive(password, salt, 32), hash)
}

/** @param {string} token */
const hashOf = (token) => createHash('sha256').update(token).digest('hex')
