import { createServer, request } from 'node:http';
import { after } from 'node:test';
import { end, open } from './browser.js';
import { ready } from './checks.js';
import { test } from './select.js';
import { cluster, mock, stop } from './servers.js';

/** Serves `target` under `/mqtt/admin/`, and returns that URL. `adjust` edits the headers of each request. */
async function proxied(t, target, adjust = () => {}) {
  const proxy = createServer((asked, answer) => {
    if (!asked.url.startsWith('/mqtt/admin/')) return answer.writeHead(404).end();
    const { method, headers } = asked;
    const url = new URL(asked.url.slice('/mqtt/admin'.length), target);
    adjust(headers, url.pathname);
    const passed = request(url, { method, headers }, (response) => {
      answer.writeHead(response.statusCode, response.headers);
      response.pipe(answer);
    });
    passed.on('error', () => answer.destroy());
    answer.on('close', () => passed.destroy());
    asked.pipe(passed);
  });
  await new Promise((resolve) => proxy.listen(0, '127.0.0.1', resolve));
  t.after(() => proxy.close());
  return `http://127.0.0.1:${proxy.address().port}/mqtt/admin/`;
}

test('the page works below a path of a proxy', async (t) => {
  const { page, close } = await open(`${await proxied(t, await mock())}#/cluster`);
  await ready(page);
  await page.getByRole('heading', { name: 'n1' }).waitFor();
  await close();
});

test('the test client says why its WebSocket handshake failed', async (t) => {
  const [{ url }] = await cluster();
  for (const [adjust, reason] of [
    // As on a TLS-only cluster, the browser is remote and no WebSocket listener is.
    [
      (headers, path) => path === '/mqtt' && (headers['x-forwarded-for'] = '192.0.2.1'),
      /refused the connection:\s+MQTT over WebSocket is restricted to this machine/,
    ],
    [(headers) => delete headers.upgrade, 'forwards the Upgrade header'],
  ]) {
    const { page, close } = await open(`${await proxied(t, url, adjust)}#/messages/try`);
    await page.getByRole('button', { name: 'Connect', exact: true }).click();
    await page.getByRole('alert').filter({ hasText: reason }).waitFor();
    await close();
  }
});

after(async () => {
  await end();
  await stop();
});
