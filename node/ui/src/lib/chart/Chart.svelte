<script lang="ts" generics="M extends string">
  import { untrack, type Snippet } from 'svelte';
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { time } from '../format';
  import { language } from '../i18n/index.svelte';
  import { Panel } from '../ui';
  import { split, type Line, type Point } from './points';

  interface Props {
    title: string;
    points: Point<M>[];
    /** The length of the time axis. */
    seconds: number;
    /** One or two lines. */
    lines: Line<M>[];
    /** The value axis fits the data instead of starting at zero. */
    fit?: boolean;
    format: (value: number | null | undefined) => string;
    aside?: Snippet;
  }
  let { title, points, seconds, lines, fit = false, format, aside }: Props = $props();

  const TICKS_S = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 480, 720].map((minutes) => minutes * 60);
  const HEIGHT = 150;
  let place = $state<HTMLElement>();
  let marks = $state<HTMLElement[]>([]);
  let width = $state(0);
  let chart = $state.raw<uPlot>();
  /** What the pointer is at, in any of the charts. */
  let pointed = $state<number | null>(null);
  const point = $derived(points.at(pointed ?? -1));

  // A canvas knows no CSS variables, so it takes the colours of elements.
  const colour = (of: () => Element | undefined) => () => {
    const element = of();
    return element ? getComputedStyle(element).color : 'gray';
  };

  function clock(at_s: number) {
    return new Date(at_s * 1000).toLocaleTimeString(language.code, { timeStyle: 'short', hourCycle: 'h23' });
  }

  /** Values between two gaps, which a line would not show. */
  function isolated(self: uPlot, series: number): number[] {
    const has = (at: number) => typeof self.data[series]?.[at] === 'number';
    return [...self.data[0].keys()].filter((at) => has(at) && !has(at - 1) && !has(at + 1));
  }

  /** uPlot follows only the mouse. */
  function touch(event: PointerEvent) {
    if (!chart || event.pointerType === 'mouse') return;
    const left =
      event.type === 'pointerleave' ? -10 : event.clientX - chart.over.getBoundingClientRect().left;
    chart.setCursor({ left, top: 0 });
  }

  function make(target: HTMLElement): uPlot {
    const text = colour(() => target);
    const axis: uPlot.Axis = { stroke: text, font: '12px system-ui, sans-serif', ticks: { show: false } };
    return new uPlot(
      {
        width: target.clientWidth,
        height: HEIGHT,
        padding: [8, 28, 0, 0],
        legend: { show: false },
        cursor: { sync: { key: 'time' }, drag: { x: false, y: false }, y: false },
        scales: {
          x: { range: (_, __, max) => (max ? [max - seconds, max] : [null, null]) },
          y: fit ? {} : { range: (_, __, max) => [0, Math.max(4, (max ?? 0) * 1.1)] },
        },
        axes: [
          {
            ...axis,
            grid: { show: false },
            size: 24,
            space: 56,
            incrs: TICKS_S,
            values: (_, all) => all.map(clock),
          },
          {
            ...axis,
            size: (_, labels) => Math.max(56, ...(labels ?? []).map((label) => 16 + 7 * label.length)),
            space: 36,
            grid: { stroke: () => `color-mix(in srgb, ${text()}, transparent 80%)`, width: 1 },
            values: (_, all) => all.map((value) => format(value)),
          },
        ],
        series: [
          {},
          ...lines.flatMap((_, line) => {
            const stroke = colour(() => marks[line]);
            const solid = {
              stroke,
              width: 2,
              points: { show: false, filter: isolated, size: 4, fill: stroke },
            };
            return [solid, { ...solid, width: 1, dash: [4 * devicePixelRatio, 4 * devicePixelRatio] }];
          }),
        ],
        hooks: { setCursor: [(self) => (pointed = self.cursor.idx ?? null)] },
      },
      [[], ...lines.flatMap(() => [[], []])],
      target,
    );
  }

  $effect(() => {
    const target = place;
    if (!target) return;
    const made = untrack(() => make(target));
    chart = made;
    return () => made.destroy();
  });
  $effect(() => {
    if (chart && width > 0) chart.setSize({ width, height: HEIGHT });
  });
  $effect(() => {
    chart?.setData([
      points.map(({ at_ms }) => at_ms / 1000),
      ...lines.flatMap(({ metric }) => split(points, metric)),
    ]);
  });
</script>

<Panel {title} {aside}>
  <ul>
    {#each lines as line, number (number)}
      {const value = $derived(point?.[line.metric] ?? null)}
      <li>
        <span class={['mark', { second: number === 1 }]} bind:this={marks[number]}></span>
        <span class="soft">{line.label}</span>
        <strong>{value === null || point?.complete ? '' : '≥ '}{format(value)}</strong>
      </li>
    {/each}
  </ul>
  <p class="soft">{pointed === null ? '' : time(point?.at_ms)}</p>
  <div
    class="chart"
    aria-hidden="true"
    onpointerdown={touch}
    onpointermove={touch}
    onpointerleave={touch}
    bind:this={place}
    bind:clientWidth={width}
  ></div>
</Panel>

<style>
  ul {
    display: flex;
    flex-wrap: wrap;
    gap: 0.25rem 1.5rem;
  }
  p {
    height: 1lh;
    font-size: 0.8rem;
    text-align: right;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0.4rem;
  }
  strong {
    font-size: 1.25rem;
    font-variant-numeric: tabular-nums;
  }
  .mark {
    width: 0.9rem;
    height: 3px;
    align-self: center;
    color: var(--accent);
    background: currentcolor;
  }
  .second {
    color: var(--second);
  }
  .chart {
    min-height: 150px;
    overflow: hidden;
    touch-action: pan-y pinch-zoom;
    color: var(--soft);
  }
</style>
