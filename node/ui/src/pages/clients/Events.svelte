<script lang="ts">
  import { api, path } from '../../lib/api';
  import { number, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Badge, Empty, Loaded, Panel } from '../../lib/ui';
  import Reason from '../events/Reason.svelte';
  import type { ClientEvent } from './types';

  let { id }: { id: string } = $props();
  const t = $derived(language.texts.clients);
  const events = load((signal) => api.get<ClientEvent[]>(path`clients/${id}/events`, {}, signal), 3000);
  const tones: Record<string, 'good' | 'warn' | 'bad'> = {
    connected: 'good',
    taken_over: 'warn',
    throttled: 'warn',
    refused: 'bad',
    denied: 'bad',
    rejected: 'bad',
    dropped: 'bad',
  };
  const names = $derived(t.events as Record<string, string>);
</script>

<Panel title={t.lately} flush>
  <Loaded of={events}>
    {#snippet children(events)}
      <ul>
        {#each events as event, at (at)}
          <li>
            <time datetime={new Date(event.at_ms).toISOString()}>{time(event.at_ms)}</time>
            <span><Badge tone={tones[event.event]}>{names[event.event] ?? event.event}</Badge></span>
            <span class="soft">{event.node}</span>
            <span class="text">
              <Reason text={event.text} />
              {#if (event.count ?? 1) > 1}<Badge>×{number(event.count)}</Badge>{/if}
            </span>
          </li>
        {/each}
      </ul>
      {#if events.length === 0}<Empty title={t.noEvents} />{/if}
    {/snippet}
  </Loaded>
</Panel>

<style>
  ul {
    display: grid;
    grid-template-columns: auto auto auto 1fr;
    padding-bottom: 0.5rem;
  }
  li {
    display: grid;
    grid-column: 1 / -1;
    grid-template-columns: subgrid;
    gap: 0 1.25rem;
    align-items: baseline;
    padding: 0.4rem 1rem;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  time {
    font-variant-numeric: tabular-nums;
  }
  .text {
    overflow-wrap: anywhere;
  }
  @media (max-width: 720px) {
    li {
      display: flex;
      flex-wrap: wrap;
      gap: 0.1rem 0.75rem;
    }
    .text {
      flex-basis: 100%;
    }
  }
</style>
