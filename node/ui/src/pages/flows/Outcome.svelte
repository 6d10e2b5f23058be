<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { indentJson } from '../../lib/payload';
  import type { Result } from './trial';

  let { result }: { result: Result } = $props();
  const t = $derived(language.texts.flows);
</script>

<div role="status">
  {#if result.why !== null && result.rows.length === 0}
    <p><strong>{t.nothingSent}</strong> {result.why}</p>
  {:else}
    <p><strong>{t.wouldSend}</strong></p>
    {#each result.sent as text, at (at)}
      <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
      <pre tabindex="0" role="region" aria-label={t.wouldSend}>{text}</pre>
    {/each}
    {#if result.why !== null}<p>{result.why}</p>{/if}
    <details>
      <summary>{t.rows}</summary>
      {#each result.rows as row, at (at)}<pre>{indentJson(row) ?? row}</pre>{/each}
    </details>
  {/if}
</div>

<style>
  div {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 0.4rem;
    overflow-wrap: anywhere;
  }
  pre {
    max-height: 16rem;
    padding: 0.6rem 0.75rem;
    overflow: auto;
    white-space: pre-wrap;
    unicode-bidi: isolate;
    background: var(--raised);
    border-radius: var(--radius);
  }
  details pre {
    margin-top: 0.4rem;
  }
</style>
