<script lang="ts">
  import { api, path } from '../../lib/api';
  import { none, number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { short, visible } from '../../lib/payload';
  import { Badge, Copy, Empty, Loaded, Panel, Table } from '../../lib/ui';
  import Id from '../clients/Id.svelte';
  import Omitted from './Omitted.svelte';
  import type { Consumers, Reader } from './types';

  let { name }: { name: string } = $props();
  const t = $derived(language.texts.streams);
  const found = load(
    (signal) =>
      api.get<Consumers & { readers: Reader[] }>(path`streams/${name}/readers`, { limit: 100 }, signal),
    3000,
  );
</script>

<Panel title={t.readers} flush>
  <Loaded of={found}>
    {#snippet children({ readers, total, unanswered })}
      <Table
        label={t.readers}
        columns={[
          { title: t.client },
          { title: t.subscription, wide: true },
          { title: t.node },
          { title: t.nextOffset, number: true, wide: true },
          { title: t.lag, number: true },
        ]}
        rows={readers}
        key={(reader) => readers.indexOf(reader)}
      >
        {#snippet row(reader: Reader)}
          <td><Id id={reader.client_id} /></td>
          <td class="mono wide" title={visible(reader.filter)}>{short(reader.filter)}</td>
          <td>
            {#if reader.connected}{reader.node}{:else}<Badge>{t.offline}</Badge>{/if}
          </td>
          <td class="number wide">{reader.offset ?? none}</td>
          <td class="number">{number(reader.lag)}</td>
        {/snippet}
        {#snippet empty()}
          <Empty title={t.noReaders}>
            <p>{t.noReadersHelp}</p>
            <Copy text="$reader/{name}@earliest/#" />
          </Empty>
        {/snippet}
      </Table>
      <Omitted shown={readers.length} {total} {unanswered} />
    {/snippet}
  </Loaded>
</Panel>
