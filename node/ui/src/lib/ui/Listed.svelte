<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import { language } from '../i18n/index.svelte';
  import type { Paged } from '../paged.svelte';
  import Button from './Button.svelte';
  import Failure from './Failure.svelte';

  interface Props {
    /** From `paged()`. */
    of: Pick<Paged<T>, 'items' | 'more' | 'busy' | 'error' | 'unanswered' | 'reload' | 'showMore'>;
    /** A table of the items. */
    children: Snippet<[T[]]>;
    /** Instead of it, if there is nothing. */
    empty: Snippet;
  }
  let { of, children, empty }: Props = $props();
  const t = $derived(language.texts.common);
</script>

{#if of.items.length > 0}
  {@render children(of.items)}
{:else if !of.busy && !of.error && !of.more}
  {@render empty()}
{/if}
{#if of.error}<div class="end"><Failure error={of.error} retry={() => of.reload()} /></div>{/if}
{#if of.unanswered.length > 0}
  <p class="end soft" role="status">{t.unanswered(of.unanswered.join(', '))}</p>
{/if}
{#if of.busy}
  <p class="end soft" role="status">{t.loading}</p>
{:else if of.more}
  <div class="end">
    {#if of.items.length === 0}<p class="soft">{t.notYet}</p>{/if}
    <Button onclick={() => of.showMore()}>{t.more}</Button>
  </div>
{/if}

<style>
  .end {
    padding: 0.75rem 1rem;
  }
</style>
