<script lang="ts">
  import { api, path } from '../../lib/api';
  import { bytes, duration, number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { short, visible } from '../../lib/payload';
  import { Badge, Button, Confirm, Empty, Listed, Panel, Table } from '../../lib/ui';
  import type { Client, Queued } from './types';

  let { id, client }: { id: string; client?: Client | null } = $props();
  const t = $derived(language.texts.clients);
  const queue = paged<Queued>('messages', (cursor, signal) =>
    api.get(path`clients/${id}/queue`, { cursor }, signal),
  );

  async function purge() {
    const { purged } = await api.delete<{ purged: number }>(path`clients/${id}/queue`);
    queue.reload();
    return t.purged(number(purged));
  }
</script>

<Panel title={client ? t.queueOf(number(client.queued)) : t.parts.queue} flush>
  {#snippet aside()}
    <Button onclick={() => queue.reload()}>{t.reload}</Button>
    {#if client?.persistent}
      <Confirm
        label={t.purge}
        title={t.purgeTitle(short(id))}
        text={t.purgeText(number(client.queued))}
        action={purge}
      />
    {/if}
  {/snippet}
  <Listed of={queue}>
    {#snippet children(messages)}
      <Table
        label={t.parts.queue}
        columns={[
          { title: t.topic },
          { title: 'QoS', number: true },
          { title: t.size, number: true },
          { title: t.age, number: true },
          { title: t.state },
        ]}
        rows={messages}
        key={(message) => message.position}
      >
        {#snippet row(message: Queued)}
          <td>
            {#if message.topic === null}<span class="soft">{t.notKept}</span>
            {:else}<span class="mono">{visible(message.topic)}</span>{/if}
          </td>
          <td class="number">{message.qos}</td>
          <td class="number">{bytes(message.bytes)}</td>
          <td class="number">{duration(message.age_s)}</td>
          <td>
            {#if message.sent}<Badge tone="warn">{t.unacknowledged}</Badge>
            {:else}<Badge>{t.waits}</Badge>{/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}<Empty title={t.nothingWaits} />{/snippet}
  </Listed>
</Panel>
