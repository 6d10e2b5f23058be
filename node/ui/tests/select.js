// The `test` and `describe` of `node:test`, which skip what `all.js` has not selected.
import assert from 'node:assert/strict';
import { describe as registerSuite, test as register } from 'node:test';

const { only, finished = [] } = JSON.parse(process.env.ROOKERY_UI_SELECTION ?? '{}');
const names = new Set();

export function test(name, ...rest) {
  assert.ok(!names.has(name), `two tests are named "${name}"`);
  names.add(name);
  const isSelected = (only ?? name) === name && !finished.includes(name);
  return isSelected ? register(name, ...rest) : register(name, { skip: true }, () => {});
}

export function describe(name, ...rest) {
  return finished.includes(name) ? register(name, { skip: true }, () => {}) : registerSuite(name, ...rest);
}
