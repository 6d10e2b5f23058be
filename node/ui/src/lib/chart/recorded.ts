import { api, connection } from '../api';
import { load } from '../load.svelte';
import { Trend, type Sample } from './trend.svelte';

interface History<M extends string> {
  samples: { at_ms: number; values: Record<M, number>; nodes: string[] }[];
  unanswered: string[];
}

/** A trend that starts with the nodes' samples of the resource at `route`, or empty if they are unavailable. */
export function recordedTrend<M extends string>(route: string, counters: M[], gauges: M[]): Trend<M> {
  const trend = new Trend<M>();
  const pick = (values: Record<M, number>, metrics: M[]) =>
    Object.fromEntries(metrics.map((metric) => [metric, values[metric]])) as Sample<M>['counters'];
  load(async (signal) => {
    const { samples, unanswered } = await api.get<History<M>>(`${route}/history`, {}, signal);
    trend.seed(
      samples.map(({ at_ms, values, nodes }) => ({
        at_ms: at_ms - connection.skewMs,
        counters: pick(values, counters),
        gauges: pick(values, gauges),
        // Queues and streams are replicated, so any one node has their totals.
        ...(nodes.length > 0 && { nodes, partial: unanswered.length > 0 }),
      })),
    );
  });
  return trend;
}
