<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Empty, Loaded, Panel } from '../../lib/ui';
  import Entry from './Entry.svelte';
  import { searchEvents, type EventQuery } from './search';

  let { title, query }: { title?: string; query: EventQuery } = $props();
  const t = $derived(language.texts.events);
  const found = load((signal) => searchEvents(query, signal), 5000);
</script>

<Panel {title} flush>
  <Loaded of={found}>
    {#snippet children({ events, truncated, unanswered })}
      {#if unanswered.length > 0}
        <p class="soft" role="status">{language.texts.common.unanswered(unanswered.join(', '))}</p>
      {/if}
      <ul>
        {#each events as event, at (at)}<Entry {event} />{/each}
      </ul>
      {#if events.length === 0}<Empty title={t.none} />{/if}
      {#if truncated}<p class="soft">{t.truncated}</p>{/if}
    {/snippet}
  </Loaded>
</Panel>

<style>
  ul {
    display: grid;
    grid-template-columns: auto auto minmax(0, 1fr);
  }
  p {
    padding: 0.5rem 1rem;
  }
</style>
