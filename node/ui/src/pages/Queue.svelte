<script lang="ts">
  import { api, path } from '../lib/api';
  import TrendCharts from '../lib/chart/TrendCharts.svelte';
  import { recordedTrend } from '../lib/chart/recorded';
  import { bytes, number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { visible } from '../lib/payload';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Confirm, Facts, Loaded, Page, Panel } from '../lib/ui';
  import DeadLetters from './queues/DeadLetters.svelte';
  import Jobs from './queues/Jobs.svelte';
  import QueueDialog from './queues/QueueDialog.svelte';
  import Workers from './queues/Workers.svelte';
  import type { QueueInfo } from './queues/types';
  import { age, amount } from './streams/amounts';

  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  const name = route.parts[1] ?? '';
  const trend = recordedTrend(path`queues/${name}`, ['enqueued', 'acknowledged'], ['jobs', 'dead_letters']);
  const queue = load(async (signal) => {
    const info = await api.get<QueueInfo>(path`queues/${name}`, {}, signal);
    const { enqueued, acknowledged, jobs, dead_letters } = info;
    trend.add({ counters: { enqueued, acknowledged }, gauges: { jobs, dead_letters } });
    return info;
  }, 2000);
  /** The queue of a flow is configured and removed with its flow. */
  const isDeclared = !name.includes('flow:');
  const mayPurge = $derived(session.may(isDeclared ? 'operator' : 'admin'));
  const tab = $derived(session.may('operator') ? route.query.get('tab') : null);
  const showsJobs = $derived(tab === 'jobs');
  const showsDead = $derived(tab === 'dead-letters');
  const tabs = $derived([
    { title: shared.status, href: href(['queues', name]), current: !showsJobs && !showsDead },
    { title: t.jobs, href: href(['queues', name], { tab: 'jobs' }), current: showsJobs },
    { title: t.deadLetters, href: href(['queues', name], { tab: 'dead-letters' }), current: showsDead },
  ]);
  let editing = $state(false);
  let purges = $state(0);

  function closeEditor() {
    editing = false;
    queue.reload();
  }
  async function purge() {
    await api.delete(path`queues/${name}/jobs`);
    purges += 1;
    queue.reload();
    return shared.purged(name);
  }
  /** Without `force`, the API refuses if a job has arrived since the dialog showed an empty queue. */
  async function remove(force: boolean) {
    await api.delete(path`queues/${name}`, { force });
    route.go(['queues']);
    return shared.removed(name);
  }
</script>

<Page
  title={name}
  back={{ title: t.title, href: href(['queues']) }}
  tabs={session.may('operator') ? tabs : undefined}
>
  {#snippet actions()}
    {#if queue.value && session.may('operator')}
      {const { jobs, dead_letters } = $derived(queue.value)}
      {#if isDeclared && session.may('admin')}<Button onclick={() => (editing = true)}>
          {shared.edit}…
        </Button>{/if}
      {#if mayPurge}
        <Confirm
          label={t.purge}
          title={shared.purgeTitle(name)}
          text={t.purgeText(number(jobs))}
          action={purge}
        />
      {/if}
      {#if isDeclared && session.may('admin')}
        <Confirm
          label={shared.remove}
          title={shared.removeTitle(name)}
          text={t.removeText(number(jobs), number(dead_letters))}
          action={() => remove(jobs + dead_letters > 0)}
        />
      {/if}
    {/if}
  {/snippet}
  <Loaded of={queue}>
    {#snippet children(info)}
      {#if showsJobs}
        {#key purges}<Jobs {name} />{/key}
      {:else if showsDead}
        <DeadLetters {name} {mayPurge} count={info.dead_letters} changed={() => queue.reload()} />
      {:else}
        <div class="columns">
          <Panel title={t.jobs}>
            <Facts
              rows={[
                [t.waiting, number(info.waiting)],
                [t.inFlight, number(info.in_flight)],
                [t.retrying, number(info.retrying)],
                [t.deadLetters, number(info.dead_letters)],
                [shared.size, bytes(info.bytes)],
                [shared.oldest, age(info.oldest_age_ms)],
              ]}
            />
            <p class="soft totals">
              {t.totals(
                number(info.enqueued),
                number(info.acknowledged),
                number(info.failed_attempts),
                number(info.dead_lettered),
              )}
            </p>
          </Panel>
          <Panel title={shared.configuration}>
            <Facts
              rows={[
                [shared.filters, info.filters.map(visible).join('\n')],
                [t.maxAttempts, number(info.max_attempts)],
                [t.prefetch, number(info.prefetch)],
                [t.ackTimeout, amount(info.ack_timeout_ms, 'ms')],
                [t.backoff, amount(info.backoff_ms, 'ms')],
                [t.maxJobs, info.max_messages === null ? shared.unlimited : number(info.max_messages)],
                [shared.maxBytes, amount(info.max_bytes, 'bytes')],
                [t.orderBy, info.order_by ?? shared.off],
                [t.explicitAck, info.explicit_ack ? shared.on : shared.off],
                [shared.dedupWindow, info.dedup_window_ms ? amount(info.dedup_window_ms, 'ms') : shared.off],
              ]}
            />
          </Panel>
        </div>
        <TrendCharts
          {trend}
          rates={[
            { label: t.enqueued, metric: 'enqueued' },
            { label: t.acknowledged, metric: 'acknowledged' },
          ]}
          depths={[
            { label: t.unfinished, metric: 'jobs' },
            { label: t.deadLetters, metric: 'dead_letters' },
          ]}
        />
        <Workers {name} />
      {/if}
    {/snippet}
  </Loaded>
</Page>

{#if editing}<QueueDialog existing={queue.value} close={closeEditor} />{/if}

<style>
  .totals {
    margin-top: 0.75rem;
  }
</style>
