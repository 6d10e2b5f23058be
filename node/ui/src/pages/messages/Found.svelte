<script lang="ts">
  import { api } from '../../lib/api';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { Empty } from '../../lib/ui';
  import LevelRow from './LevelRow.svelte';
  import MergedLevels from './MergedLevels.svelte';
  import type { Level } from './types';
  import { watcher } from './watcher.svelte';

  interface Props {
    /** The topics contain it. */
    word: string;
    chosen: string | null;
    open: (topic: string) => void;
  }
  let { word, chosen, open }: Props = $props();
  const t = $derived(language.texts.messages);
  const found = paged<Level>('children', (cursor, signal) => {
    void watcher.finished;
    return api.get('topics/tree', { search: word, cursor }, signal);
  });
</script>

<MergedLevels stored={found} live={watcher.search(word)}>
  {#snippet children(topics)}
    <ul>
      {#each topics as level (level.topic)}
        <li><LevelRow {level} name={level.topic} current={level.topic === chosen} {open} /></li>
      {/each}
    </ul>
  {/snippet}
  {#snippet empty()}<Empty title={t.noneFound}><p>{t.noneFoundHelp}</p></Empty>{/snippet}
</MergedLevels>
