/**
 * Like `setInterval`, but driven by a worker in browsers, which throttle a background tab's timers to one per minute.
 * @param {() => void} tick
 * @param {number} intervalMs
 * @returns {() => void} stops the ticker
 */
export function startTicker(tick, intervalMs) {
  // Also the fallback for a Content Security Policy that forbids the worker.
  const timer = setInterval(tick, intervalMs)
  if (typeof Worker === 'undefined') return () => clearInterval(timer)
  const source = new Blob([`setInterval(() => postMessage(0), ${intervalMs})`], { type: 'text/javascript' })
  const url = URL.createObjectURL(source)
  /** @type {Worker | undefined} */
  let worker
  try {
    worker = new Worker(url)
    worker.onmessage = () => {
      clearInterval(timer)
      tick()
    }
  } catch {
    // The timer keeps running.
  }
  return () => {
    clearInterval(timer)
    worker?.terminate()
    URL.revokeObjectURL(url)
  }
}
