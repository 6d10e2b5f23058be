// Nodes describe client events in English. A new or reworded cause must get a translation.
import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { test } from './select.js';

const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');
const captures = (text, pattern) => [...text.matchAll(pattern)].map((match) => match.at(-1));

/** The code of these crates, without tests. */
const sources = (crates) =>
  crates
    .map((crate) => `../../${crate}/src/`)
    .flatMap((root) =>
      readdirSync(new URL(root, import.meta.url), { recursive: true }).map((file) => root + file),
    )
    .filter((file) => file.endsWith('.rs') && !file.includes('test'))
    .map((file) => read(file).split('mod tests {')[0])
    .join('\n')
    // Line continuations in string literals.
    .replace(/\\\n\s*/g, '');

test('the translated causes are those that nodes send', () => {
  const rust = sources(['accounting', 'auth', 'auth-backends', 'broker', 'net', 'session', 'state']);
  const translated = captures(
    read('../src/lib/i18n/zh/causes.ts').split('\n};')[0],
    /^ {2}(['"]?)(\w.*)\1:\s+'/gm,
  );
  const sent = [
    ...captures(rust, /(?:Failure::new\(\s*[\w:]+,|: Failure =\s*\w+\()\s*"([^"]+)"/g),
    ...captures(rust, /(?:report_rejection\([^;]*?|reason: )&"([^"]+)"/g),
    ...[
      /fn drop_reason\(.*?\n}/s,
      /fn describe\(cause: &RefusalCause.*?\n}/s,
      /fn describe\(error: &rustls.*?\n}/s,
      /Completes "waiting for"(.*?)\n {4}}/s,
      /impl DropReason.*?fn description(.*?)\n {4}}/s,
    ].flatMap((body) => captures(body.exec(rust).at(-1), /"([^"]+)"/g)),
  ];
  assert.ok(sent.includes('token has expired') && sent.includes('the session expired'));
  assert.deepEqual(
    sent.filter((cause) => !translated.includes(cause)),
    [],
  );
  assert.deepEqual(
    translated.filter((cause) => !rust.includes(`"${cause}"`)),
    [],
  );
});

test('every administrative action has a sentence, with the same arguments in both languages', () => {
  const english = JSON.parse(read('../../api/src/documents/events/sentences.json'));
  const rust = sources(['api', 'server']);
  const recorded = [
    ...captures(
      rust,
      /\b(?:noted|operator|change|change_shown|store|set_drain)\((?:\s*&?[\w.]+,){1,2}\s*"([\w.]+)"/g,
    ),
    ...captures(rust, /let action = (if [^;]+);/g).flatMap((choice) => captures(choice, /"(\w+)"/g)),
  ];
  const actions = new Set(Object.keys(english).map((key) => key.split('=')[0]));
  assert.deepEqual(new Set(recorded), actions);

  const chinese = read('../src/lib/i18n/zh/sentences.ts');
  const placeholders = (template) =>
    new Set(captures(template, /\{([^#}]+)/g).map((name) => name.replace(/^[?!]/, '')));
  for (const [action, template] of Object.entries(english)) {
    assert.match(template, /^[A-Z][a-z]+\/[a-z]+\b/);
    const translated = new RegExp(`^ {2}'?${action}'?:\\s+'(.*)'`, 'm').exec(chinese)[1];
    assert.deepEqual(placeholders(translated), placeholders(template), action);
  }
});
