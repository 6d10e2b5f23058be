<script lang="ts">
  import { api } from '../lib/api';
  import { bytes, number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { short } from '../lib/payload';
  import { session } from '../lib/session.svelte';
  import { Button, Copy, Empty, Loaded, Page, Panel, Table } from '../lib/ui';
  import StreamDialog from './streams/StreamDialog.svelte';
  import { age } from './streams/amounts';
  import type { StreamInfo } from './streams/types';

  const t = $derived(language.texts.streams);
  const found = load((signal) => api.get<{ streams: StreamInfo[] }>('streams', {}, signal), 3000);
  let adding = $state(false);
</script>

<Page title={t.title} lead={t.lead}>
  {#snippet actions()}
    {#if session.may('admin')}<Button look="main" onclick={() => (adding = true)}>{t.add}</Button>{/if}
  {/snippet}
  <Panel flush>
    <Loaded of={found}>
      {#snippet children({ streams })}
        <Table
          label={t.title}
          columns={[
            { title: t.name },
            { title: t.filters, wide: true },
            { title: t.messages, number: true },
            { title: t.size, number: true, wide: true },
            { title: t.oldest, number: true },
          ]}
          rows={streams}
          key={(stream) => stream.name}
        >
          {#snippet row(stream: StreamInfo)}
            <td class="mono"><a href={href(['streams', stream.name])}>{stream.name}</a></td>
            <td class="mono wide">{short(stream.filters.join(', '))}</td>
            <td class="number">{number(stream.messages)}</td>
            <td class="number wide">{bytes(stream.bytes)}</td>
            <td class="number">{age(stream.oldest_age_ms)}</td>
          {/snippet}
          {#snippet empty()}
            <Empty title={t.none}>
              <p>{t.noneHelp}</p>
              <Copy text="rookery stream add chat 'chat/#'" />
            </Empty>
          {/snippet}
        </Table>
      {/snippet}
    </Loaded>
  </Panel>
</Page>

{#if adding}<StreamDialog close={() => (adding = false)} />{/if}
