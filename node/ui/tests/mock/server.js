// Answers like a node, for work on the page without one: `node tests/mock/server.js [PORT]`, then
// `ROOKERY_API=http://127.0.0.1:PORT npm run dev`. The built page is at `/`. Each other file in this folder exports
// `routes`: { 'GET /api/v1/clients/:id': ({ parts, query, body }) => answer }. `fail(status, code, message)` refuses.
import { readdir, readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { extname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const here = fileURLToPath(new URL('.', import.meta.url));
const dist = join(here, '../../dist');
const types = { '.html': 'text/html', '.js': 'text/javascript', '.css': 'text/css', '.svg': 'image/svg+xml' };
const policy =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; " +
  'trusted-types svelte-trusted-html';

const routes = [];
for (const file of await readdir(here)) {
  if (file === 'server.js' || !file.endsWith('.js')) continue;
  const module = await import(`./${file}`);
  for (const [name, answer] of Object.entries(module.routes ?? {})) {
    const [method, path] = name.split(' ');
    routes.push({ method, path: path.split('/'), answer });
  }
}
// A route without a placeholder comes first.
routes.sort((a, b) => a.path.join('/').includes(':') - b.path.join('/').includes(':'));

function find(method, path) {
  const wanted = path.split('/');
  for (const route of routes) {
    if (route.method !== method || route.path.length !== wanted.length) continue;
    const parts = {};
    const fits = route.path.every((part, at) => {
      if (part.startsWith(':')) parts[part.slice(1)] = decodeURIComponent(wanted[at]);
      return part.startsWith(':') || part === wanted[at];
    });
    if (fits) return { answer: route.answer, parts };
  }
}

async function answer(request, response) {
  const url = new URL(request.url, 'http://localhost');
  const found = find(request.method, url.pathname);
  if (!found) {
    const name = url.pathname === '/' ? 'index.html' : url.pathname;
    const file = await readFile(join(dist, name)).catch(() => null);
    if (!file) throw { status: 404, code: 'not_found', message: 'not found' };
    response.writeHead(200, { 'content-type': types[extname(name)], 'content-security-policy': policy });
    return response.end(file);
  }
  let text = '';
  for await (const part of request) text += part;
  const body = request.headers['content-type'] === 'application/json' ? JSON.parse(text) : text;
  const query = Object.fromEntries(url.searchParams);
  const result = await found.answer({ parts: found.parts, query, body, request, response });
  if (response.headersSent) return;
  response.writeHead(200, { 'content-type': 'application/json' });
  response.end(JSON.stringify(result ?? null));
}

const server = createServer((request, response) => {
  answer(request, response).catch((error) => {
    response.writeHead(error.status ?? 500, { 'content-type': 'application/json' });
    response.end(
      JSON.stringify({ error: { code: error.code ?? 'internal', message: String(error.message) } }),
    );
  });
});
server.listen(Number(process.argv[2] ?? 0), '127.0.0.1', () => {
  console.log(`http://127.0.0.1:${server.address().port}`);
});
