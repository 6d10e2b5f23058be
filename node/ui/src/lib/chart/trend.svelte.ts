import { LIVE_S, RATE_WINDOW_S, type Point } from './points';

/** A longer pause between samples is a gap in the lines. */
const GAP_MS = 25_000;
/** A reload right after a poll is too short an interval for a rate. */
const INTERVAL_MIN_MS = 1000;

export interface Sample<M extends string> {
  /** Cumulative; charted as rates. */
  counters: Partial<Record<M, number>>;
  gauges: Partial<Record<M, number>>;
  /** The nodes whose counters were summed. Sums over different nodes are not comparable. */
  nodes?: string[];
  /** Some nodes did not respond. */
  partial?: boolean;
}

/** The last `LIVE_S` seconds of a polled resource. */
export class Trend<M extends string> {
  points = $state.raw<Point<M>[]>([]);
  /** Consecutive comparable samples, oldest first. */
  #window: (Sample<M> & { at_ms: number })[] = [];

  /** Prepends recorded samples, oldest first. They may arrive after the first polls. */
  seed(samples: (Sample<M> & { at_ms: number })[]): void {
    const polled = this.#window;
    const untilMs = polled[0]?.at_ms ?? Date.now();
    [this.points, this.#window] = [[], []];
    for (const sample of [...samples.filter(({ at_ms }) => at_ms < untilMs), ...polled])
      this.add(sample, sample.at_ms);
  }

  add(sample: Sample<M>, at_ms = Date.now()): void {
    const points = this.points.filter((point) => point.at_ms < at_ms && point.at_ms >= at_ms - LIVE_S * 1000);
    const counters = Object.entries(sample.counters) as [M, number][];
    const last = this.#window.at(-1);
    if (last) {
      const isGap = at_ms - last.at_ms > GAP_MS;
      const isReset = counters.some(([metric, count]) => count < (last.counters[metric] ?? 0));
      if (isGap) points.push({ at_ms: at_ms - 1, complete: true } as Point<M>);
      if (isGap || isReset || String(last.nodes) !== String(sample.nodes)) this.#window = [];
    }
    this.#window.push({ ...sample, at_ms });
    while (at_ms - (this.#window[1]?.at_ms ?? at_ms) >= RATE_WINDOW_S * 1000) this.#window.shift();

    const first = this.#window[0]!;
    const elapsedMs = at_ms - first.at_ms;
    const rates = counters.map(([metric, count]) => [
      metric,
      elapsedMs < INTERVAL_MIN_MS ? null : ((count - (first.counters[metric] ?? 0)) * 1000) / elapsedMs,
    ]);
    const point = { ...Object.fromEntries(rates), ...sample.gauges, at_ms, complete: !sample.partial };
    this.points = [...points, point];
  }
}
