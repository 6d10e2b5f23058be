<script lang="ts">
  import { none } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { Badge } from '../../lib/ui';
  import { causes } from './diagnose';
  import type { Client } from './types';

  let { client }: { client: Client } = $props();
  const t = $derived(language.texts.clients);
  const found = $derived(causes(client));
</script>

<span class="row">
  {#each found as cause (cause)}
    <Badge tone={cause === 'dropped' ? 'bad' : cause === 'catches_up' ? 'quiet' : 'warn'}>
      {t.causes[cause].short}
    </Badge>
  {:else}
    <span class="soft">{none}</span>
  {/each}
</span>
