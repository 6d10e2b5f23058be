/** Renders an administrative event as a sentence. node/api/src/documents/events/sentence.rs specifies the templates. */
import { bytes, duration, number, time } from '../../lib/format';
import { language } from '../../lib/i18n/index.svelte';
import type { LogEvent } from './types';

/** Prose, or an argument that the caller chose. */
export interface Part {
  text: string;
  isValue?: boolean;
}

type Arguments = Record<string, unknown>;

const isObject = (value: unknown): value is Arguments => typeof value === 'object' && value !== null;

/** An empty list or object counts as absent. */
function get(values: Arguments, path: string): unknown {
  const value = path.split('.').reduce<unknown>((at, key) => (isObject(at) ? at[key] : undefined), values);
  return value === null || (isObject(value) && Object.keys(value).length === 0) ? undefined : value;
}

/** The argument's name ends in its unit. */
function quantity(name: string, value: number): string {
  if (name === 'until_ms') return time(value);
  if (name.endsWith('bytes')) return bytes(value);
  if (name.endsWith('_ms')) return value < 1000 ? `${value} ms` : duration(value / 1000);
  return name.endsWith('_s') && !name.endsWith('_per_s') ? duration(value) : String(value);
}

function show(name: string, value: unknown): string {
  if (Array.isArray(value)) return value.map((item) => show(name, item)).join(', ');
  if (isObject(value)) {
    return Object.entries(value)
      .map(([key, member]) => `${key} ${show(key, member)}`)
      .join(', ');
  }
  return typeof value === 'number' ? quantity(name, value) : String(value) || '""';
}

function expand(values: Arguments, placeholder: string): Part | undefined {
  const [, condition, path = '', noun] = /^([?!])?([^#]*)(?:#(.*))?$/.exec(placeholder) ?? [];
  const value = get(values, path);
  if (condition) return Boolean(value) === (condition === '?') ? { text: '' } : undefined;
  if (value === undefined) return undefined;
  if (!noun) return { text: show(path, value), isValue: typeof value !== 'number' };
  return typeof value === 'number'
    ? { text: `${number(value)} ${noun}${value === 1 ? '' : 's'}` }
    : undefined;
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** `undefined` for other events, and for an action or arguments that this release does not know. */
export function sentence({ kind, action, text, error }: LogEvent): Part[] | undefined {
  const t = language.texts.events;
  const parsed = kind === 'admin' ? parse(text) : undefined;
  if (parsed === undefined) return undefined;
  const templates: Record<string, string | undefined> = t.sentences;
  const special = typeof parsed === 'string' ? templates[`${action}=${parsed}`] : undefined;
  let template = special ?? templates[action];
  if (!template) return undefined;
  let values = isObject(parsed) ? parsed : { name: parsed };
  // This action's argument is an English phrase.
  const batch = /^(?<count>\d+) users from (?<first>.*) to (?<last>.*), replacing (?<replaced>\d+)$/s;
  const users = action === 'users_set' ? batch.exec(String(values.name))?.groups : undefined;
  if (users) {
    template = t.userBatch;
    values = { ...users, count: Number(users.count), replaced: Number(users.replaced) };
  }
  const clauses = (error ? t.failed(template) : t.done(template)).split(/[[\]]/).map((clause, at) => {
    const parts = clause.split(/[{}]/).map((text, at) => (at % 2 === 1 ? expand(values, text) : { text }));
    const isOptional = at % 2 === 1;
    return isOptional && parts.includes(undefined) ? [] : parts;
  });
  const parts = clauses.flat();
  return parts.every((part) => part !== undefined) ? parts : undefined;
}
