<script lang="ts">
  import { api } from '../lib/api';
  import { bytes, number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { session } from '../lib/session.svelte';
  import { Badge, Button, Copy, Empty, Loaded, Page, Panel, Table } from '../lib/ui';
  import QueueDialog from './queues/QueueDialog.svelte';
  import type { QueueInfo } from './queues/types';
  import { age } from './streams/amounts';

  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  const found = load((signal) => api.get<{ queues: QueueInfo[] }>('queues', {}, signal), 3000);
  let adding = $state(false);
</script>

<Page title={t.title} lead={t.lead}>
  {#snippet actions()}
    {#if session.may('admin')}<Button look="main" onclick={() => (adding = true)}>{t.add}</Button>{/if}
  {/snippet}
  <Panel flush>
    <Loaded of={found}>
      {#snippet children({ queues })}
        <Table
          label={t.title}
          columns={[
            { title: shared.name },
            { title: t.jobs, number: true },
            { title: t.inFlight, number: true, wide: true },
            { title: t.retrying, number: true, wide: true },
            { title: shared.size, number: true, wide: true },
            { title: shared.oldest, number: true },
          ]}
          rows={queues}
          key={(queue) => queue.name}
        >
          {#snippet row(queue: QueueInfo)}
            <td>
              <span class="row">
                <a class="mono" href={href(['queues', queue.name])}>{queue.name}</a>
                {#if queue.dead_letters > 0}<Badge tone="warn">
                    {t.deadCount(number(queue.dead_letters))}
                  </Badge>{/if}
              </span>
            </td>
            <td class="number">{number(queue.jobs)}</td>
            <td class="number wide">{number(queue.in_flight)}</td>
            <td class="number wide">{number(queue.retrying)}</td>
            <td class="number wide">{bytes(queue.bytes)}</td>
            <td class="number">{age(queue.oldest_age_ms)}</td>
          {/snippet}
          {#snippet empty()}
            <Empty title={t.none}>
              <p>{t.noneHelp}</p>
              <Copy text="rookery queue add jobs 'jobs/#'" />
            </Empty>
          {/snippet}
        </Table>
      {/snippet}
    </Loaded>
  </Panel>
</Page>

{#if adding}<QueueDialog close={() => (adding = false)} />{/if}
