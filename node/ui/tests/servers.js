// What the tests run against: real nodes, and the mock for what is hard to bring about. They end with the tests.
import { spawn } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

const running = new Set();
let nodes;
process.on('exit', () => running.forEach((child) => child.kill()));
// Signals would end this process without that.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));

/** Starts a program, which ends with the tests. */
export function run(program, args, env = {}, stderr = 'inherit') {
  const child = spawn(program, args, {
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', stderr],
  });
  running.add(child);
  return child;
}

function isStopped(pid, thread) {
  try {
    // The state follows the name, which may contain parentheses.
    return /\) [TZ] [^)]*$/.test(readFileSync(`/proc/${pid}/task/${thread}/stat`, 'utf8'));
  } catch {
    // The thread has exited.
    return true;
  }
}

/** Sends SIGSTOP, and waits for every thread: they keep serving until the one that got the signal is scheduled. */
export async function pause(pid) {
  process.kill(pid, 'SIGSTOP');
  while (!readdirSync(`/proc/${pid}/task`).every((thread) => isStopped(pid, thread))) await setImmediate();
}

function firstLine(child) {
  const ended = new Promise((_, reject) => {
    child.on('error', reject);
    child.on('exit', (code) => reject(new Error(`${child.spawnargs.join(' ')} ended with ${code}`)));
  });
  ended.catch(() => {});
  const line = new Promise((resolve) => createInterface(child.stdout).once('line', resolve));
  return Promise.race([line, ended]);
}

async function terminate(child) {
  running.delete(child);
  if (child.kill()) await new Promise((resolve) => child.once('exit', resolve));
}

export async function stop() {
  const ends = [...running].map(terminate);
  nodes = undefined;
  await Promise.all(ends);
}

/** The built page and a made-up cluster; the modes are in `mock/cluster.js`. Returns its address. */
export async function mock(mode = '') {
  const script = fileURLToPath(new URL('mock/server.js', import.meta.url));
  return firstLine(run(process.execPath, [script], { MOCK: mode }));
}

/** A new `rookery dev`. Its nodes have `name`, `pid`, `url` (of the page), `mqtt` and `ws`. */
export async function ownCluster(args = [], env = {}) {
  const ports = ['--mqtt-port', '--ws-port', '--api-port', '--peer-port'].flatMap((name) => [name, '0']);
  // Without a directory, `rookery dev` would delete the logs. `all.js` keeps them after a failure.
  const kept = process.env.ROOKERY_UI_DATA;
  const data = kept && !args.includes('--data-dir') ? ['--data-dir', mkdtempSync(join(kept, 'dev-'))] : [];
  const child = run(process.env.ROOKERY_BIN ?? 'rookery', ['dev', '--json', ...ports, ...data, ...args], env);
  const { nodes } = JSON.parse(await firstLine(child));
  return {
    nodes: nodes.map((node) => ({ ...node, url: `http://${node.api}/` })),
    stop: () => terminate(child),
  };
}

/** The nodes of a cluster that the tests of a file share until `stop`. */
export function cluster() {
  nodes ??= ownCluster().then(({ nodes }) => nodes);
  return nodes;
}
