<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    title?: string;
    /** Beside the title: buttons, a number. */
    aside?: Snippet;
    /** Without space at the edges, for a table. */
    flush?: boolean;
    children: Snippet;
  }
  let { title, aside, flush = false, children }: Props = $props();
  const id = $props.id();
</script>

<section aria-labelledby={title ? id : undefined}>
  {#if title || aside}
    <header>
      {#if title}<h2 {id}>{title}</h2>{/if}
      {#if aside}<div class="row">{@render aside()}</div>{/if}
    </header>
  {/if}
  <div class={['body', { flush }]}>{@render children()}</div>
</section>

<style>
  section {
    min-width: 0;
    background: var(--surface);
    border: 1px solid var(--line);
    border-radius: var(--radius);
  }
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: 0.5rem 1rem;
    padding: 0.8rem 1rem 0;
  }
  h2 {
    font-size: 1.05rem;
  }
  .body {
    padding: 0.8rem 1rem 1rem;
  }
  .body:not(.flush) > :global(.empty) {
    padding: 0;
  }
  .flush {
    padding: 0.5rem 0 0;
  }
</style>
