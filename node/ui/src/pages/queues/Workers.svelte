<script lang="ts">
  import { api, path } from '../../lib/api';
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Badge, Copy, Empty, Loaded, Panel, Table } from '../../lib/ui';
  import Id from '../clients/Id.svelte';
  import Omitted from '../streams/Omitted.svelte';
  import type { Consumers } from '../streams/types';
  import type { Worker } from './types';

  let { name }: { name: string } = $props();
  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  const found = load(
    (signal) =>
      api.get<Consumers & { workers: Worker[] }>(path`queues/${name}/workers`, { limit: 100 }, signal),
    3000,
  );
</script>

<Panel title={t.workers} flush>
  <Loaded of={found}>
    {#snippet children({ workers, total, unanswered })}
      <Table
        label={t.workers}
        columns={[
          { title: shared.client },
          { title: shared.node, wide: true },
          { title: t.inFlight, number: true },
          { title: t.overdue, number: true },
        ]}
        rows={workers}
        key={(worker) => workers.indexOf(worker)}
      >
        {#snippet row({ client_id, node, in_flight, overdue, suspect }: Worker)}
          <td>
            <Id id={client_id} />
            {#if suspect}<span title={t.suspectHint}><Badge tone="warn">{t.suspect}</Badge></span>{/if}
          </td>
          <td class="wide">{node}</td>
          <td class="number">{number(in_flight)}</td>
          <td class="number">
            {#if overdue > 0}<Badge tone="warn">{number(overdue)}</Badge>{:else}0{/if}
          </td>
        {/snippet}
        {#snippet empty()}
          <Empty title={t.noWorkers}>
            <p>{t.noWorkersHelp}</p>
            <Copy text="$worker/{name}/#" />
          </Empty>
        {/snippet}
      </Table>
      <Omitted shown={workers.length} {total} {unanswered} />
    {/snippet}
  </Loaded>
</Panel>
