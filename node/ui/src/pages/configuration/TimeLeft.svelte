<script lang="ts">
  import { duration, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { live } from '../../lib/live.svelte';
  import { Badge } from '../../lib/ui';

  let { expires_at_s, alarm_at_s }: { expires_at_s: number; alarm_at_s: number } = $props();
  const t = $derived(language.texts.configuration.expiries);
  const nowS = $derived((live.now?.at_ms ?? Date.now()) / 1000);
</script>

{#if expires_at_s <= nowS}
  <Badge tone="bad">{t.expired}</Badge>
{:else}
  {duration(expires_at_s - nowS)}
  {#if alarm_at_s <= nowS}<Badge tone="warn">{t.due}</Badge>{/if}
{/if}
<p class="soft">{time(expires_at_s * 1000)}</p>
