/** The points of the charts, from live snapshots and the nodes' recorded history. */
import type { LiveNode, Snapshot } from '../../lib/live.svelte';

const SUMMED = ['clients', 'received_per_s', 'sent_per_s', 'dropped_per_s', 'waiting'] as const;
/** Quantiles cannot be added, so the slowest node counts. */
const LATENCIES = ['publish_p50_us', 'publish_p99_us'] as const;
export type Metric = (typeof SUMMED)[number] | (typeof LATENCIES)[number];

export interface Point extends Partial<Record<Metric, number | null>> {
  at_ms: number;
  /** If not, samples are missing and sums are lower bounds. */
  complete: boolean;
}

export interface History {
  step_s: number;
  points: Point[];
  unanswered: string[];
}

/** Time ranges in seconds, by their name in the URL. */
export const RANGES = { live: 300, '1h': 3600, '6h': 21_600, '24h': 86_400 };
export type Range = keyof typeof RANGES;

/** Longer silences are gaps in the lines. */
const GAP_MS = 3500;
/** The newest recorded point can be this old, depending on when it was fetched. */
const RECORDED_GAP_MS = 25_000;

/** `null`: no node reports it. */
export function sum(nodes: LiveNode[], metric: Metric): number | null {
  const known = nodes.flatMap((node) => node[metric] ?? []);
  return known.length > 0 ? known.reduce((all, one) => all + one, 0) : null;
}

function total(at_ms: number, nodes: LiveNode[]): Point {
  const point: Point = { at_ms, complete: nodes.every((node) => node.clients !== null) };
  for (const metric of SUMMED) point[metric] = sum(nodes, metric);
  for (const metric of LATENCIES) {
    const known = nodes.flatMap((node) => node[metric] ?? []);
    point[metric] = known.length > 0 ? Math.max(...known) : null;
  }
  return point;
}

/** The snapshots since the page was loaded, preceded by recorded points. `node`: only this one. */
export function livePoints(recorded: Point[], past: Snapshot[], node: string | null): Point[] {
  // A stream's first snapshot has no rates yet, and would break the lines.
  const snapshots = past.length > 1 ? past.slice(1) : past;
  const points = recorded.filter((point) => point.at_ms < (snapshots[0]?.at_ms ?? Infinity));
  for (const [index, { at_ms, nodes }] of snapshots.entries()) {
    const before = points.at(-1)?.at_ms ?? at_ms;
    if (at_ms - before > (index === 0 ? RECORDED_GAP_MS : GAP_MS))
      points.push({ at_ms: before + 1000, complete: false });
    points.push(total(at_ms, node ? nodes.filter((one) => one.name === node) : nodes));
  }
  return points;
}

/** Splits a line into its solid part and its incomplete part, which extends to the adjacent points. */
export function split(points: Point[], metric: Metric): (number | null)[][] {
  const isPartial = (point?: Point) => point?.complete === false && typeof point[metric] === 'number';
  return [
    points.map((point) => (point.complete ? (point[metric] ?? null) : null)),
    points.map((point, at) =>
      [points[at - 1], point, points[at + 1]].some(isPartial) ? (point[metric] ?? null) : null,
    ),
  ];
}
