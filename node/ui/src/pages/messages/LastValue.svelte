<script lang="ts">
  import { bytes, number, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { beginning } from '../../lib/payload';
  import { decode } from '../../lib/sparkplug';
  import { Facts, Panel } from '../../lib/ui';
  import Metrics from './Metrics.svelte';
  import Payload from './Payload.svelte';
  import { watcher } from './watcher.svelte';

  let { topic }: { topic: string } = $props();
  const t = $derived(language.texts.messages);
  const traffic = $derived(watcher.topic(topic));
  const last = $derived(traffic?.last);
</script>

{#if traffic && last}
  <Panel title={t.live.lastValue}>
    {#if last.payload.length < last.size}
      {const decoded = $derived(decode({ ...last, topic }))}
      <p class="warning">{t.live.truncated(bytes(last.payload.length), bytes(last.size))}</p>
      {#if decoded}
        <Metrics {decoded} />
      {:else}
        <!-- The last byte tells `beginning` whether the cut splits a character. -->
        <p class="mono">{beginning(last.payload, last.payload.length - 1) ?? t.binary}</p>
      {/if}
    {:else}
      <Payload bytes={last.payload} {topic} birth={last.birth} />
    {/if}
    <Facts
      rows={[
        [t.live.receivedAt, time(last.atMs)],
        [t.live.count, number(traffic.own.count)],
        [t.live.rate, t.live.perSecond(number(watcher.state === 'on' ? traffic.own.perSecond : null))],
      ]}
    />
  </Panel>
{/if}
