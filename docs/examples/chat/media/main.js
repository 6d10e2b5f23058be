// Runs the media server as a process of its own. README.md explains the variables.

import { join } from 'node:path'
import { MediaServer } from './server.js'

const { CHAT_URL, CHAT_SECRET, CHAT_DATA = 'data', CHAT_HOST = '127.0.0.1', CHAT_MEDIA_PORT = '8001' } = process.env
if (!CHAT_URL || !CHAT_SECRET) {
  console.error('Set CHAT_URL and CHAT_SECRET.')
  process.exit(2)
}
const media = await MediaServer.start(
  join(CHAT_DATA, 'files'),
  CHAT_SECRET,
  CHAT_URL,
  Number(CHAT_MEDIA_PORT),
  CHAT_HOST
)
console.log(`The media server is ready at ${media.http.url}`)
