<script lang="ts">
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import type { Consumers } from './types';

  let { shown, total, unanswered }: Consumers & { shown: number } = $props();
</script>

{#if total > shown}<p class="soft">{language.texts.streams.showing(number(shown), number(total))}</p>{/if}
{#if unanswered.length > 0}<p class="soft">{language.texts.common.unanswered(unanswered.join(', '))}</p>{/if}

<style>
  p {
    padding: 0.75rem 1rem;
  }
</style>
