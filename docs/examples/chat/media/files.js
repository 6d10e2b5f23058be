// Uploaded files on disk, under unguessable ids. `ID.owner` names the uploader.

import { randomBytes } from 'node:crypto'
import { mkdir, open, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ifMissing, Refusal } from '../service/http.js'

const FILE_BYTES_MAX = 20 << 20
const TOTAL_BYTES_MAX = 1 << 30
const ID = /^[0-9a-f]{32}$/

export class Files {
  /**
   * @param {string} folder
   * @param {number} bytes the size of all files
   */
  constructor(folder, bytes) {
    this.folder = folder
    this.bytes = bytes
  }

  /** @param {string} folder */
  static async open(folder) {
    await mkdir(folder, { recursive: true })
    let bytes = 0
    for (const name of await readdir(folder)) if (ID.test(name)) bytes += (await stat(join(folder, name))).size
    return new Files(folder, bytes)
  }

  /** @param {string} id */
  path(id) {
    if (!ID.test(id)) throw new Refusal(404, 'there is no such file')
    return join(this.folder, id)
  }

  /**
   * @param {AsyncIterable<Buffer>} content
   * @param {string} owner
   */
  async add(content, owner) {
    const id = randomBytes(16).toString('hex')
    const path = this.path(id)
    const file = await open(path, 'wx', 0o600)
    let size = 0
    try {
      for await (const part of content) {
        size += part.length
        this.bytes += part.length
        if (size > FILE_BYTES_MAX) throw new Refusal(413, `a file has at most ${FILE_BYTES_MAX >> 20} MiB`)
        if (this.bytes > TOTAL_BYTES_MAX) throw new Refusal(507, 'the media server is full')
        await file.writeFile(part)
      }
      await file.sync()
      await writeFile(`${path}.owner`, owner, { mode: 0o600, flush: true })
    } catch (error) {
      this.bytes -= size
      await rm(path, { force: true })
      throw error
    } finally {
      await file.close()
    }
    return { id, size }
  }

  /**
   * Does nothing if the file is gone, or has another owner.
   * @param {string} id
   * @param {string} owner
   * @param {boolean} orUnowned earlier releases recorded no owner
   */
  async delete(id, owner, orUnowned) {
    const path = this.path(id)
    const recorded = await readFile(`${path}.owner`, 'utf8').catch(ifMissing(undefined))
    if (recorded === undefined ? !orUnowned : recorded !== owner) return
    const found = await stat(path).catch(ifMissing(undefined))
    await rm(path, { force: true })
    this.bytes -= found?.size ?? 0
    await rm(`${path}.owner`, { force: true })
  }
}
