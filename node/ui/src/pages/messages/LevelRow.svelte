<script lang="ts">
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { beginning, short, visible } from '../../lib/payload';
  import { preview } from '../../lib/sparkplug';
  import { hasWildcard, type Level } from './types';
  import { watcher } from './watcher.svelte';

  interface Props {
    level: Level;
    /** What is shown of the topic. */
    name: string;
    current: boolean;
    unfolded?: boolean;
    /** Shows or hides the levels below it. */
    fold?: () => void;
    open: (topic: string) => void;
  }
  let { level, name, current, unfolded = false, fold, open }: Props = $props();
  const t = $derived(language.texts.messages);
  const traffic = $derived(watcher.topic(level.topic));
  const inUse = $derived(level.retained || level.subscribed || traffic?.last !== undefined);
</script>

<div class={{ current }}>
  {#if level.more && fold}
    <button
      type="button"
      class="fold"
      aria-expanded={unfolded}
      aria-label={t.below(level.topic)}
      onclick={fold}
    >
      <svg viewBox="0 0 10 10" class={{ unfolded }} aria-hidden="true"><path d="M3 1l4 4-4 4" /></svg>
    </button>
  {:else}
    <span class="fold"></span>
  {/if}
  <button
    type="button"
    class="name"
    title={visible(level.topic)}
    aria-current={current ? 'true' : undefined}
    onclick={() => (inUse || !fold ? open(level.topic) : fold())}
  >
    {short(name, 60) || '/'}
  </button>
  {#if level.retained}<span class="mark">{t.hasRetained}</span>{/if}
  {#if hasWildcard(level.topic)}
    <span class="mark">{t.isFilter}</span>
  {:else if level.subscribed && watcher.state === 'off'}
    <!-- The watch's own subscription would mark every topic. -->
    <span class="mark">{t.hasSubscribers}</span>
  {/if}
  {#if traffic && watcher.state === 'on'}
    <span class="mark rate">{t.live.perSecond(number((fold ? traffic.total : traffic.own).perSecond))}</span>
  {/if}
  {#if traffic?.last}
    <span class="mono value">
      {preview({ ...traffic.last, topic: level.topic }, 160) ??
        beginning(traffic.last.payload, 160) ??
        t.binary}
    </span>
  {/if}
</div>

<style>
  div {
    display: flex;
    align-items: center;
    flex-wrap: wrap;
    gap: 0 0.25rem;
    border-radius: var(--radius);
  }
  div:hover {
    background: var(--raised);
  }
  .current {
    background: var(--tint);
  }
  button {
    font: inherit;
    color: inherit;
    background: none;
    border: 0;
    cursor: pointer;
  }
  .fold {
    flex: none;
    display: grid;
    place-items: center;
    width: 1.75rem;
    height: 1.9rem;
    padding: 0;
  }
  svg {
    width: 0.7rem;
    fill: none;
    stroke: currentColor;
    stroke-width: 1.6;
  }
  .unfolded {
    transform: rotate(90deg);
  }
  .name {
    flex: 1;
    min-width: 4rem;
    padding: 0.25rem;
    font-family: var(--mono);
    font-size: 0.92em;
    text-align: left;
    overflow-wrap: anywhere;
  }
  .mark {
    flex: none;
    padding-right: 0.4rem;
    color: var(--soft);
    font-size: 0.8rem;
  }
  .rate {
    color: var(--accent);
    font-variant-numeric: tabular-nums;
  }
  .value {
    width: 100%;
    padding: 0 0.4rem 0.25rem 2.25rem;
    overflow: hidden;
    color: var(--soft);
    font-size: 0.8rem;
    text-overflow: ellipsis;
    white-space: nowrap;
    unicode-bidi: isolate;
  }
  @media (max-width: 720px) {
    .value {
      padding-left: 2.75rem;
    }
    .fold {
      width: 2.25rem;
      height: 2.4rem;
    }
  }
</style>
