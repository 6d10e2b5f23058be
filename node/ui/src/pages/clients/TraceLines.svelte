<script lang="ts">
  import { api, path } from '../../lib/api';
  import { bytes } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { visible } from '../../lib/payload';
  import { Empty, Failure } from '../../lib/ui';
  import type { TraceLine, TracePage } from './types';

  /** Older lines are in the file. */
  const SHOWN = 500;
  const EVERY_MS = 1000;

  let { name }: { name: string } = $props();
  const t = $derived(language.texts.clients);
  let lines = $state.raw<(TraceLine & { at: number })[]>([]);
  let count = $state(0);
  let error = $state.raw<unknown>(null);

  /** Reads what is there, and what follows while the trace runs. */
  async function follow(name: string, stop: AbortSignal) {
    let cursor: string | undefined;
    let seen = 0;
    while (!stop.aborted) {
      let wait = true;
      try {
        const page = await api.get<TracePage>(path`traces/${name}/lines`, { cursor }, stop);
        const added = page.lines.map((line) => ({ ...line, at: seen++ }));
        if (added.length > 0) lines = [...lines, ...added].slice(-SHOWN);
        count = seen;
        error = null;
        cursor = page.next;
        if (!page.running && !page.more) return;
        wait = !page.more;
      } catch (thrown) {
        if (stop.aborted) return;
        error = thrown;
      }
      if (wait) await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
    }
  }
  // The trace is told anew every few seconds, mostly with the same name.
  const followed = $derived(name);
  $effect(() => {
    const stop = new AbortController();
    void follow(followed, stop.signal);
    return () => stop.abort();
  });

  const arrows = { in: '→', out: '←', here: '·' };
  function details(line: TraceLine): string {
    const parts = [
      line.topic === undefined ? '' : visible(line.topic),
      line.qos === undefined ? '' : `QoS ${line.qos}`,
      line.packet_id === undefined ? '' : `id ${line.packet_id}`,
      line.bytes === undefined ? '' : bytes(line.bytes),
      line.reason ?? '',
      line.detail ?? '',
      line.payload === undefined ? '' : visible(line.payload),
    ];
    return parts.filter(Boolean).join(' · ');
  }
</script>

{#if error}<Failure {error} />{/if}
{#if lines.length === 0}
  <Empty title={t.noLines}><p>{t.noLinesHelp}</p></Empty>
{:else}
  {#if count > lines.length}<p class="soft">{t.lastLines(SHOWN)}</p>{/if}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
  <div class="lines" role="log" aria-label={t.traceOf} aria-live="off" tabindex="0">
    <!-- The newest is first: nobody has to scroll. -->
    {#each lines.toReversed() as line (line.at)}
      <p class={{ bad: line.what === 'denied' || line.what === 'dropped' }}>
        <time datetime={line.time}>{line.time.slice(11, 23)}</time>
        <span class="node">{line.node}</span>
        <span title={t.ways[line.way]}>
          <span aria-hidden="true">{arrows[line.way]}</span><span class="hidden">{t.ways[line.way]}</span>
        </span>
        <strong>{line.what}</strong>
        <span class="details" lang="en">{details(line)}</span>
      </p>
    {/each}
  </div>
{/if}

<style>
  .soft {
    padding: 0.5rem 1rem;
  }
  .lines {
    max-height: 36rem;
    padding: 0.5rem 1rem 1rem;
    overflow: auto;
    font-family: var(--mono);
    font-size: 0.87rem;
  }
  .lines p {
    display: grid;
    grid-template-columns: auto auto 1rem auto minmax(0, 1fr);
    gap: 0 0.7rem;
    padding: 0.1rem 0;
  }
  time,
  .node {
    color: var(--soft);
  }
  strong {
    font-weight: 600;
  }
  .bad strong {
    color: var(--bad);
  }
  .details {
    overflow-wrap: anywhere;
  }
  @media (max-width: 720px) {
    .lines p {
      grid-template-columns: auto 1rem auto 1fr;
      padding: 0.3rem 0;
    }
    .node {
      display: none;
    }
    .details {
      grid-column: 1 / -1;
    }
  }
</style>
