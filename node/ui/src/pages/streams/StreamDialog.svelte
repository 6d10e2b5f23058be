<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Input } from '../../lib/ui';
  import AmountField from './AmountField.svelte';
  import ConfigDialog from './ConfigDialog.svelte';
  import { units } from './amounts';
  import type { StreamInfo } from './types';

  let { existing, close }: { existing?: StreamInfo; close: () => void } = $props();
  const t = $derived(language.texts.streams);
  // svelte-ignore state_referenced_locally
  const {
    max_age_ms = 7 * units.ms.d,
    max_bytes = null,
    max_per_topic = null,
    dedup_window_ms = null,
  } = existing ?? {};
  const settings = $state({ max_age_ms, max_bytes });
  const options = $state({ max_per_topic, dedup_window_ms });
</script>

<ConfigDialog kind="streams" {existing} {settings} {options} {close}>
  <AmountField label={t.maxAge} measure="ms" bind:value={settings.max_age_ms} />
  <AmountField label={t.maxBytes} hint={t.retentionHint} measure="bytes" bind:value={settings.max_bytes} />
  <Input
    label={t.maxPerTopic}
    hint={t.maxPerTopicHint}
    type="number"
    min="1"
    placeholder={t.unlimited}
    bind:value={options.max_per_topic}
  />
  <AmountField
    label={t.dedupWindow}
    hint={t.dedupHint}
    placeholder={t.off}
    measure="ms"
    bind:value={options.dedup_window_ms}
  />
</ConfigDialog>
