// Who there is: organisations, people, their devices and groups. A file has it all; with many people, take a database.

import { createHash, randomBytes, randomInt, scrypt, timingSafeEqual } from 'node:crypto'
import { mkdir, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { LoginThrottle } from './throttle.js'

/** @typedef {{ login: string, name: string, password: string }} Person `password`: what `hashed` makes of it */
/** @typedef {{ name: string, members: string[] }} Group */
/** @typedef {{ name: string, people: Record<string, Person>, groups: Record<string, Group> }} Organisation */
/** @typedef {{ uid: string, org: string, clientid: string, device: string }} Device */

const DEVICES_MAX = 10
const GROUPS_MAX = 1_000
const MEMBERS_MAX = 200

const derive = /** @type {(password: string, salt: Buffer, length: number) => Promise<Buffer>} */ (promisify(scrypt))

export class Directory {
  #throttle = new LoginThrottle()

  /**
   * @param {string} file
   * @param {{ organisations: Record<string, Organisation>, devices: Record<string, Device> }} data devices by the hash of
   *   their token
   */
  constructor(file, data) {
    this.file = file
    this.organisations = data.organisations
    this.devices = data.devices
    this.saved = Promise.resolve()
  }

  /**
   * @param {string} folder
   * @param {URL} people who is there at the first start, with readable passwords
   */
  static async open(folder, people) {
    await mkdir(folder, { recursive: true })
    const file = join(folder, 'directory.json')
    const text = await readFile(file, 'utf8').catch(() => undefined)
    if (text) return new Directory(file, JSON.parse(text))
    /** @type {Record<string, Organisation>} */
    const organisations = JSON.parse(await readFile(people, 'utf8'))
    const everybody = Object.values(organisations).flatMap(({ people }) => Object.values(people))
    await Promise.all(
      everybody.map(async (person) => {
        person.password = await hashed(person.password)
      })
    )
    const directory = new Directory(file, { organisations, devices: {} })
    await directory.save()
    return directory
  }

  /**
   * Gives a device a token. The token is the password of its MQTT client, so that no device keeps the person's.
   * @param {{ login?: unknown, password?: unknown, device?: unknown }} request
   * @returns {Promise<(Device & { token: string }) | 'wrong' | 'too many'>}
   */
  async logIn({ login, password, device }) {
    const found = Object.entries(this.organisations)
      .flatMap(([org, { people }]) => Object.entries(people).map(([uid, person]) => ({ org, uid, person })))
      .find(({ person }) => person.login === login)
    // Unknown names take as long and are throttled alike, which prevents enumeration.
    const check = () => matches(String(password), found?.person.password ?? NOBODY)
    const result = await this.#throttle.attempt(String(login), check)
    if (result === 'too many') return result
    if (!found || !result) return 'wrong'
    const { org, uid } = found
    const kind = device === 'phone' || device === 'pc' ? device : 'web'
    const token = randomBytes(24).toString('base64url')
    const clientid = `${uid}:${kind}:${randomBytes(4).toString('hex')}`
    const own = Object.keys(this.devices).filter((key) => this.devices[key].uid === uid)
    // Evicting the same kind first keeps browser logins from logging the phone out.
    if (own.length >= DEVICES_MAX) delete this.devices[own.find((key) => this.devices[key].device === kind) ?? own[0]]
    this.devices[hashOf(token)] = { uid, org, clientid, device: kind }
    await this.save()
    return { uid, org, clientid, device: kind, token }
  }

  /**
   * @param {string | undefined} token
   * @returns {Device | undefined}
   */
  device(token) {
    const key = hashOf(token ?? '')
    return Object.hasOwn(this.devices, key) ? this.devices[key] : undefined
  }

  /** @param {string} token */
  async logOut(token) {
    delete this.devices[hashOf(token)]
    await this.save()
  }

  /**
   * What a person sees: the organisation's people, and the own groups.
   * @param {Device} device
   */
  seenBy({ org, uid }) {
    const { name, people, groups } = this.organisations[org]
    const mine = Object.entries(groups).filter(([, { members }]) => members.includes(uid))
    return {
      organisation: name,
      people: Object.fromEntries(Object.entries(people).map(([uid, { name }]) => [uid, name])),
      groups: Object.fromEntries(mine)
    }
  }

  /**
   * @param {string} org
   * @param {string} name
   * @param {string[]} members
   * @returns {Promise<string>} the id of the new group
   */
  async addGroup(org, name, members) {
    const { groups } = this.organisations[org]
    if (Object.keys(groups).length >= GROUPS_MAX) throw new RangeError(`there are ${GROUPS_MAX} groups already`)
    const taken = Object.values(this.organisations).flatMap(({ groups }) => Object.keys(groups))
    let gid = ''
    while (!gid || taken.includes(gid)) gid = String(randomInt(100, 1_000_000_000))
    groups[gid] = { name, members: this.known(org, members) }
    await this.save()
    return gid
  }

  /**
   * @param {string} org
   * @param {string} gid
   * @param {{ add: string[], remove: string[] }} change
   */
  async changeGroup(org, gid, { add, remove }) {
    const group = this.organisations[org].groups[gid]
    group.members = this.known(org, [...group.members, ...add]).filter((uid) => !remove.includes(uid))
    await this.save()
  }

  /**
   * Those of `uids` that the organisation has, each once.
   * @param {string} org
   * @param {string[]} uids
   */
  known(org, uids) {
    const { people } = this.organisations[org]
    return [...new Set(uids)].filter((uid) => Object.hasOwn(people, uid)).slice(0, MEMBERS_MAX)
  }

  /** Writes the file: a new one in its place, so that a crash leaves a whole one. */
  save() {
    const write = async () => {
      const { organisations, devices } = this
      await writeFile(`${this.file}.new`, JSON.stringify({ organisations, devices }), { mode: 0o600, flush: true })
      await rename(`${this.file}.new`, this.file)
    }
    this.saved = this.saved.then(write, write)
    return this.saved
  }
}

const NOBODY = `${'0'.repeat(32)}:${'0'.repeat(64)}`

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
