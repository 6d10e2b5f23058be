// The compiler finds missing translations. This finds English that was copied into one, or written into a component.
import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { parse } from 'svelte/compiler';
import { test } from './select.js';

/** Names and keywords that Chinese text keeps. Acronyms need no entry. */
const KEPT = new Set(
  [
    'Rookery Raft QoS mTLS KiB MiB GiB WebSocket Webhook Receive Maximum',
    'PostgreSQL MySQL MariaDB Kafka Redis OpenSearch Elasticsearch InfluxDB ClickHouse TimescaleDB Sparkplug',
    // ACL syntax.
    'allow deny user client address anonymous publish subscribe retain consume any',
    // JWT claims.
    'aud iat',
    // Examples of input.
    'earliest news log ff topic publisher',
  ].flatMap((line) => line.split(' ')),
);
const TEXT_ATTRIBUTES = ['title', 'label', 'aria-label', 'alt', 'hint', 'lead', 'confirm'];

function englishWords(text) {
  // Commands are in backticks, placeholders in braces. Keys, topics and other syntax have punctuation or digits.
  const tokens = text.replace(/`[^`]*`|\$?\{[?!]?[\w.]+\}/g, '0').match(/[\w$%#+/=@-]+([.:][\w$/]+)*/g) ?? [];
  return tokens.filter((token) => /^[A-Za-z]{2,}$/.test(token) && /[a-z]/.test(token) && !KEPT.has(token));
}

/** The text that a syntax tree can display: markup, or with `strings`, string literals. */
function texts(node, strings) {
  if (node === null || typeof node !== 'object') return [];
  if (
    node.type === 'ImportDeclaration' ||
    node.operator === '===' ||
    node.callee?.property?.name === 'startsWith'
  )
    return [];
  if (node.type === 'StyleDirective' || ['code', 'pre'].includes(node.name)) return [];
  if (node.type === 'Attribute' && !TEXT_ATTRIBUTES.includes(node.name)) return [];
  if (node.type === 'Text') return [node.data];
  if (node.type === 'Property') return texts(node.value, strings);
  if (strings && node.type === 'Literal' && typeof node.value === 'string') return [node.value];
  if (strings && node.type === 'TemplateLiteral') {
    return [node.quasis.map(({ value }) => value.cooked).join('0'), ...texts(node.expressions, strings)];
  }
  return Object.values(node).flatMap((child) => texts(child, strings));
}

function englishIn(folder, extension, extract) {
  const root = new URL(folder, import.meta.url);
  const files = readdirSync(root, { recursive: true }).filter((file) => file.endsWith(extension));
  return files.flatMap((file) =>
    extract(readFileSync(new URL(file, root), 'utf8'))
      .flatMap(englishWords)
      .map((word) => `${file}: ${word}`),
  );
}

const literals = (source) =>
  texts(parse(`<script module lang="ts">${source}</script>`, { modern: true }).module.content, true);
const markup = (source) => texts(parse(source, { modern: true }).fragment, false);

test('the Chinese texts contain no English', () => {
  assert.ok(englishIn('../src/lib/i18n/en/', 'common.ts', literals).includes('common.ts: Cancel'));
  assert.deepEqual(englishIn('../src/lib/i18n/zh/', '.ts', literals), []);
});

test('components contain no English', () => {
  assert.deepEqual(markup('<p class="soft" title="Hint">Text</p>'), ['Hint', 'Text']);
  assert.deepEqual(englishIn('../src/', '.svelte', markup), []);
});
