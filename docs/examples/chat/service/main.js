// Runs the service beside your own cluster. README.md explains the variables.

import { join } from 'node:path'
import { MediaServer } from '../media/server.js'
import { Rookery } from './rookery.js'
import { Service } from './server.js'

const { CHAT_URL, CHAT_SECRET, CHAT_NODES, CHAT_MEDIA_URL = '', ROOKERY_API, ROOKERY_API_TOKEN } = process.env
const { CHAT_DATA = 'data', CHAT_HOST = '127.0.0.1', CHAT_PORT = '8000' } = process.env
if (!CHAT_URL || !CHAT_SECRET || !CHAT_NODES || !ROOKERY_API) {
  console.error('Set CHAT_URL, CHAT_SECRET, CHAT_NODES and ROOKERY_API.')
  process.exit(2)
}
const service = await Service.start(CHAT_DATA, CHAT_SECRET, Number(CHAT_PORT), CHAT_HOST)
const media =
  CHAT_MEDIA_URL ||
  (await MediaServer.start(join(CHAT_DATA, 'files'), CHAT_SECRET, service.http.url, 0, '127.0.0.1')).http.url
const addresses = { nodes: CHAT_NODES.split(','), service: CHAT_URL, media, publicMedia: CHAT_MEDIA_URL }
await service.attach(new Rookery(ROOKERY_API.split(','), ROOKERY_API_TOKEN), addresses)
console.log(`The chat is ready at ${CHAT_URL}`)
