<script lang="ts">
  import { api, path } from '../../lib/api';
  import { none, number, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { short, visible } from '../../lib/payload';
  import { Button, Dialog, Empty, Listed, Panel, Table } from '../../lib/ui';
  import Id from '../clients/Id.svelte';
  import { age } from '../streams/amounts';
  import JobMessage from './JobMessage.svelte';
  import { failureText } from './failure';
  import type { Job } from './types';

  let { name }: { name: string } = $props();
  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  const words = $derived(language.texts.messages);
  const all = $derived(path`queues/${name}/jobs`);
  const found = paged<Job>('jobs', (cursor, signal) => api.get(all, { cursor }, signal));
  let chosen = $state.raw<Job | null>(null);
  let inspecting = $state(false);

  function inspect(job: Job) {
    chosen = job;
    inspecting = true;
  }
  const stateOf = (job: Job) => t.states[job.state] ?? job.state;
  const lastFailure = (job: Job) => (job.last_failure ? failureText(job.last_failure) : none);
  const deadline = (inMs: number) => (inMs > 0 ? t.dueIn(age(inMs)) : t.overdue);
  function expiry({ expires_in_ms }: Job) {
    if (expires_in_ms === null) return none;
    return expires_in_ms === 0 ? t.reasons.expired : age(expires_in_ms);
  }
</script>

<Panel title={t.unfinished} flush>
  {#snippet aside()}<Button onclick={() => found.reload()}>{words.reload}</Button>{/snippet}
  <Listed of={found}>
    {#snippet children(jobs)}
      <Table
        label={t.jobs}
        columns={[
          { title: words.topic },
          { title: t.state },
          { title: t.worker },
          { title: t.key, wide: true },
          { title: t.lastFailure },
          { title: t.attempts, number: true },
          { title: t.age, number: true, wide: true },
          { title: t.jobId, number: true, wide: true },
          { title: words.action, number: true },
        ]}
        rows={jobs}
        key={(job) => job.job_id}
      >
        {#snippet row(job: Job)}
          <td class="mono" title={visible(job.topic)}>{short(job.topic)}</td>
          <td>{stateOf(job)}</td>
          <td>
            {#if job.worker}
              <Id id={job.worker.client_id} />
              <span class="soft">{job.worker.node} · {deadline(job.worker.deadline_in_ms)}</span>
            {:else}{none}{/if}
          </td>
          <td class="mono wide">{short(job.key ?? none, 32)}</td>
          <td>{short(lastFailure(job))}</td>
          <td class="number">{number(job.attempts)}</td>
          <td class="number wide">{age(job.age_ms)}</td>
          <td class="number wide">{job.job_id}</td>
          <td class="number"><Button look="bare" onclick={() => inspect(job)}>{shared.inspect}</Button></td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}<Empty title={t.noJobs}><p>{t.noJobsHelp}</p></Empty>{/snippet}
  </Listed>
</Panel>

{#if chosen}
  <Dialog bind:open={inspecting} title={short(chosen.topic, 120)}>
    <JobMessage
      route="{all}/{chosen.job_id}"
      facts={[
        [t.jobId, String(chosen.job_id)],
        [t.state, stateOf(chosen)],
        [t.key, chosen.key ?? none],
        [t.attempts, number(chosen.attempts)],
        [t.lastFailure, lastFailure(chosen)],
        [t.enqueuedAt, time(chosen.enqueued_ms)],
        [t.expiresIn, expiry(chosen)],
      ]}
    />
  </Dialog>
{/if}
