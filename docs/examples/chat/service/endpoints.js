/**
 * The options with which MQTT.js fails over between nodes.
 * @param {string[]} nodes WebSocket URLs with the same scheme and path
 * @returns {import('mqtt').IClientOptions}
 */
export function endpoints(nodes) {
  const urls = nodes.map((node) => new URL(node))
  const protocol = urls[0].protocol === 'wss:' ? 'wss' : 'ws'
  const defaultPort = protocol === 'wss' ? 443 : 80
  const servers = urls.map(({ hostname, port }) => ({ host: hostname, port: Number(port || defaultPort) }))
  return { protocol, servers, path: urls[0].pathname }
}
