// Runs the tests: `node tests/all.js [FILE [NAME]]`.
//
// The tests of a file share a process, a browser and nodes. A failed test leaves those in an unknown state, so its
// process is ended, and the rest of the file runs in a new one.
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run } from 'node:test';
import { fileURLToPath } from 'node:url';

const here = fileURLToPath(new URL('.', import.meta.url));
const temporary = tmpdir();
const [onlyFile, only] = process.argv.slice(2);
const failures = [];
let passed = 0;

/**
 * Runs the tests and suites that are not `finished`, and adds their names. Returns the first failure, if there is
 * one. It has no name if a hook or the process failed.
 */
async function runUntilFailure(file, finished) {
  const path = join(here, file);
  const abort = new AbortController();
  process.env.ROOKERY_UI_SELECTION = JSON.stringify({ only, finished });
  for await (const { type, data } of run({ files: [path], signal: abort.signal })) {
    if (type === 'test:stdout' || type === 'test:stderr') process.stderr.write(data.message);
    // Exceptions after the end of a test arrive this way, as do the totals.
    if (type === 'test:diagnostic' && !/^\w+ [\d.]+$/.test(data.message)) console.error(data.message);
    if ((type !== 'test:pass' && type !== 'test:fail') || data.skip) continue;
    const { error, duration_ms: duration } = data.details;
    const isTest = data.details.type !== 'suite' && data.name !== path;
    if (data.name !== path) finished.push(data.name);
    if (error?.failureType === 'cancelledByParent' && isTest) {
      // The failure of its suite follows, with the cause.
      console.log(`CANCELLED ${file}: ${data.name}`);
    } else if (error) {
      abort.abort();
      return { name: isTest ? data.name : undefined, error };
    } else if (isTest) {
      passed += 1;
      console.log(`PASS ${file}: ${data.name} (${(duration / 1000).toFixed(1)} s)`);
    }
  }
}

async function runFile(file) {
  const finished = [];
  for (;;) {
    const dir = mkdtempSync(join(temporary, 'rookery-ui-'));
    Object.assign(process.env, { TMPDIR: dir, ROOKERY_UI_DATA: dir });
    const finishedBefore = new Set(finished).size;
    const failure = await runUntilFailure(file, finished);
    if (!failure) return rmSync(dir, { recursive: true, maxRetries: 5 });
    const { name, error } = failure;
    console.log(`FAIL ${file}: ${name ?? 'a hook or the process'}\n`, error.cause ?? error);
    failures.push({ file, name, dir });
    // Without progress, another process would fail in the same way.
    if (only || new Set(finished).size === finishedBefore) return;
  }
}

const files = readdirSync(here).filter((file) => file.endsWith('.test.js'));
for (const file of files.filter((file) => (onlyFile ?? file) === file)) await runFile(file);

const quoted = (text) => `'${text.replaceAll("'", `'\\''`)}'`;
for (const { file, name, dir } of failures) {
  const command = [process.env.ROOKERY_TEST_COMMAND ?? 'scripts/test', 'ui', file, name && quoted(name)];
  console.log(`\n${file} failed. The nodes' data and logs are kept in ${dir}. To rerun it:`);
  console.log(`    ${command.join(' ').trim()}`);
}
console.log(`\n${passed} passed, ${failures.length} failed`);
if (passed + failures.length === 0) console.error(`no test matches; the files are ${files.join(', ')}`);
process.exitCode = failures.length > 0 || passed === 0 ? 1 : 0;
