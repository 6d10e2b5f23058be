<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Input } from '../../lib/ui';
  import AmountField from '../streams/AmountField.svelte';
  import ConfigDialog from '../streams/ConfigDialog.svelte';
  import { units } from '../streams/amounts';
  import type { QueueInfo } from './types';

  let { existing, close }: { existing?: QueueInfo; close: () => void } = $props();
  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  // svelte-ignore state_referenced_locally
  const {
    max_attempts = 5,
    ack_timeout_ms = 30_000,
    backoff_ms = 1000,
    prefetch = 1,
    max_messages = null,
    max_bytes = units.bytes.GiB,
    order_by = null,
    explicit_ack = false,
    dedup_window_ms = null,
  } = existing ?? {};
  const settings = $state({ max_attempts, ack_timeout_ms, backoff_ms, prefetch, max_messages, max_bytes });
  const options = $state({ order_by, explicit_ack, dedup_window_ms });
</script>

<ConfigDialog kind="queues" {existing} {settings} {options} {close}>
  <div class="pair">
    <Input label={t.maxAttempts} type="number" min="1" required bind:value={settings.max_attempts} />
    <Input
      label={t.prefetch}
      hint={t.prefetchHint}
      type="number"
      min="1"
      required
      bind:value={settings.prefetch}
    />
  </div>
  <AmountField label={t.ackTimeout} measure="ms" required bind:value={settings.ack_timeout_ms} />
  <AmountField
    label={t.backoff}
    hint={t.backoffHint}
    measure="ms"
    required
    bind:value={settings.backoff_ms}
  />
  <Input
    label={t.maxJobs}
    type="number"
    min="1"
    placeholder={shared.unlimited}
    bind:value={settings.max_messages}
  />
  <AmountField
    label={shared.maxBytes}
    hint={t.maxBytesHint}
    measure="bytes"
    bind:value={settings.max_bytes}
  />
  <Input
    label={t.orderBy}
    hint={t.orderByHint}
    class="mono"
    placeholder={shared.off}
    bind:value={options.order_by}
  />
  <label class="row"><input type="checkbox" bind:checked={options.explicit_ack} />{t.explicitAckHint}</label>
  <AmountField
    label={shared.dedupWindow}
    hint={shared.dedupHint}
    placeholder={shared.off}
    measure="ms"
    bind:value={options.dedup_window_ms}
  />
</ConfigDialog>
