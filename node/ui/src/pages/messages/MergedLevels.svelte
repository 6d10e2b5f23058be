<script lang="ts">
  import type { Snippet } from 'svelte';
  import type { Paged } from '../../lib/paged.svelte';
  import { Listed } from '../../lib/ui';
  import type { Level } from './types';

  interface Props {
    /** Levels with a subscriber or a retained message. */
    stored: Paged<Level>;
    /** Levels with traffic. */
    live: Level[];
    children: Snippet<[Level[]]>;
    empty: Snippet;
  }
  let { stored, live, children, empty }: Props = $props();

  const PAGE_ROWS = 100;
  let limit = $state(PAGE_ROWS);
  const byTopic = (a: Level, b: Level) => (a.topic < b.topic ? -1 : 1);

  const merged = $derived.by(() => {
    const known = new Set(stored.items.map(({ topic }) => topic));
    const branches = new Set(live.filter(({ more }) => more).map(({ topic }) => topic));
    const added = live.filter(({ topic }) => !known.has(topic)).sort(byTopic);
    const items = stored.items.map((level) => (branches.has(level.topic) ? { ...level, more: true } : level));
    return {
      items: added.length > 0 ? [...items, ...added.slice(0, limit)].sort(byTopic) : items,
      more: stored.more || added.length > limit,
      busy: stored.busy,
      error: stored.error,
      unanswered: stored.unanswered,
      reload: () => stored.reload(),
      showMore() {
        limit += PAGE_ROWS;
        stored.showMore();
      },
    };
  });
</script>

<Listed of={merged} {children} {empty} />
