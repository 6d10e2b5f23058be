<script lang="ts">
  import { untrack } from 'svelte';
  import { api } from '../../lib/api';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { Empty } from '../../lib/ui';
  import Levels from './Levels.svelte';
  import LevelRow from './LevelRow.svelte';
  import MergedLevels from './MergedLevels.svelte';
  import type { Level } from './types';
  import { watcher } from './watcher.svelte';

  interface Props {
    /** The topic above these levels; without it, the first ones. */
    under?: string;
    chosen: string | null;
    open: (topic: string) => void;
  }
  let { under, chosen, open }: Props = $props();
  const t = $derived(language.texts.messages);
  // The topic of the first level may be empty, which is not the same as none.
  // Derived, because `under` is invalidated by every redraw of a watched tree, and that must not reload the listing.
  const route = $derived(
    under === undefined ? 'topics/tree' : `topics/tree?under=${encodeURIComponent(under)}`,
  );
  const levels = paged<Level>('children', (cursor, signal) => {
    void watcher.finished;
    return api.get(route, { cursor }, signal);
  });
  function above(topic: string | null): string[] {
    const levels = topic?.split('/') ?? [];
    return levels.slice(1).map((_, at) => levels.slice(0, at + 1).join('/'));
  }
  /** At first those above the chosen topic. */
  let unfolded = $state.raw(untrack(() => above(chosen)));

  function fold(topic: string) {
    unfolded = unfolded.includes(topic) ? unfolded.filter((other) => other !== topic) : [...unfolded, topic];
  }
</script>

<MergedLevels stored={levels} live={watcher.children(under)}>
  {#snippet children(levels)}
    <ul class={{ inner: under !== undefined }}>
      {#each levels as level (level.topic)}
        {const isOpen = $derived(unfolded.includes(level.topic))}
        <li>
          <LevelRow
            {level}
            name={level.level}
            current={level.topic === chosen}
            unfolded={isOpen}
            fold={() => fold(level.topic)}
            {open}
          />
          {#if isOpen}<Levels under={level.topic} {chosen} {open} />{/if}
        </li>
      {/each}
    </ul>
  {/snippet}
  {#snippet empty()}<Empty title={t.noTopics}><p>{t.noTopicsHelp}</p></Empty>{/snippet}
</MergedLevels>

<style>
  .inner {
    margin-left: 0.85rem;
    padding-left: 0.5rem;
    border-left: 1px solid var(--line);
  }
</style>
