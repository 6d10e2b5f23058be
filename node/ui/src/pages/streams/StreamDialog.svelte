<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import AmountField from './AmountField.svelte';
  import ConfigDialog from './ConfigDialog.svelte';
  import { units } from './amounts';
  import type { StreamInfo } from './types';

  let { existing, close }: { existing?: StreamInfo; close: () => void } = $props();
  const t = $derived(language.texts.streams);
  // svelte-ignore state_referenced_locally
  const { max_age_ms = 7 * units.ms.d, max_bytes = null } = existing ?? {};
  const settings = $state({ max_age_ms, max_bytes });
</script>

<ConfigDialog kind="streams" {existing} {settings} {close}>
  <AmountField label={t.maxAge} measure="ms" bind:value={settings.max_age_ms} />
  <AmountField label={t.maxBytes} hint={t.retentionHint} measure="bytes" bind:value={settings.max_bytes} />
</ConfigDialog>
