<script lang="ts">
  import { ApiError } from '../api';
  import { language } from '../i18n/index.svelte';
  import Button from './Button.svelte';
  import Words from './Words.svelte';

  interface Props {
    /** What was thrown. The API's own words are shown as they are. */
    error: unknown;
    retry?: () => void;
  }
  let { error, retry }: Props = $props();
  const t = $derived(language.texts.common);
  const titles: Record<string, string> = $derived(t.errors);
  const title = $derived(error instanceof ApiError ? titles[error.code] : undefined);
  const text = $derived.by(() => {
    if (error instanceof ApiError && error.code === 'unreachable') return t.unreachable;
    if (error instanceof ApiError && error.code === 'unsure') return t.unsure;
    return error instanceof Error ? error.message : String(error);
  });
</script>

<div role="alert">
  <p><strong>{title ?? t.failed}</strong></p>
  <p class="text" lang={title ? 'en' : undefined}><Words {text} /></p>
  {#if retry}<Button onclick={retry}>{t.retry}</Button>{/if}
</div>

<style>
  div {
    display: grid;
    justify-items: start;
    gap: 0.4rem;
    padding: 0.8rem 1rem;
    background: var(--bad-tint);
    border-radius: var(--radius);
  }
  strong {
    color: var(--bad);
  }
  .text {
    overflow-wrap: anywhere;
  }
</style>
