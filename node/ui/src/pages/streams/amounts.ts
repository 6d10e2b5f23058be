/** Configured durations and sizes. They are never rounded, so saving a form changes only what was edited. */
import { duration, none } from '../../lib/format';
import { language } from '../../lib/i18n/index.svelte';

export const units = {
  ms: { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 },
  bytes: { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 },
};
export type Measure = keyof typeof units;

/** The largest unit that divides the value; seconds or GiB for 0. */
export function unitOf(value: number, measure: Measure): [name: string, size: number] {
  const dividend = value || (measure === 'ms' ? units.ms.s : units.bytes.GiB);
  return Object.entries(units[measure]).reduce((best, unit) => (dividend % unit[1] === 0 ? unit : best));
}

export const unitName = (unit: string): string => language.texts.streams.units[unit] ?? unit;

/** 90 s, 10 GiB, Unlimited */
export function amount(value: number | null, measure: Measure): string {
  if (value === null) return language.texts.streams.unlimited;
  const [unit, size] = unitOf(value, measure);
  return `${(value / size).toLocaleString(language.code)} ${unitName(unit)}`;
}

export const age = (ms: number | null): string => (ms === null ? none : duration(ms / 1000));
