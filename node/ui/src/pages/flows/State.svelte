<script lang="ts">
  import { number, time } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { Badge, Panel, Table, Words } from '../../lib/ui';
  import type { Details } from './definition';
  import { health, troubles } from './health';

  let { details }: { details: Details } = $props();
  const t = $derived(language.texts.flows);
  const common = $derived(language.texts.common);
  const paused = $derived(Boolean(details.definition.paused));
  const state = $derived(health(details.status, paused));
  /** It is within the flow's tenant, if any. */
  const queue = $derived(details.name.replace(/[^/]+$/, 'flow:$&'));
  type Row = Details['nodes'][number];
</script>

<Panel title={t.state}>
  {#snippet aside()}<Badge tone={state.tone}>{state.word}</Badge>{/snippet}
  <div class="stack">
    {#if details.status}
      {const status = $derived(details.status)}
      <p>{t.counts(number(status.received), number(status.matched), number(status.sent))}</p>
      {#each troubles(status) as trouble (trouble)}<p>{trouble}</p>{/each}
      {#if status.dead_letters}
        <p>
          <a href={href(['queues', queue], { tab: 'dead-letters' })}>
            {t.deadLettersKept(number(status.dead_letters))}
          </a>
        </p>
      {/if}
      {#if status.last_error}
        <p class="error">
          {t.lastError(time(status.last_error_at_ms))}
          <span lang="en"><Words text={status.last_error} /></span>
        </p>
      {/if}
    {/if}
    {#if paused}<p>{t.pausedText}</p>{/if}
    {#if details.unanswered.length > 0}<p class="soft">
        {common.unanswered(details.unanswered.join(', '))}
      </p>{/if}
  </div>
  {#if details.nodes.length > 1}
    <details>
      <summary>{t.eachNode}</summary>
      <Table
        label={t.eachNode}
        columns={[
          { title: t.node },
          { title: t.columns.received, number: true, wide: true },
          { title: t.columns.sent, number: true },
          { title: t.columns.waiting, number: true },
          { title: t.columns.failed, number: true },
          { title: t.columns.dropped, number: true },
        ]}
        rows={details.nodes}
        key={({ node }) => node}
      >
        {#snippet row({ node, status }: Row)}
          <td>{node}</td>
          <td class="number wide">{number(status.received)}</td>
          <td class="number">{number(status.sent)}</td>
          <td class="number">{number(status.waiting)}</td>
          <td class="number">{number(status.failed)}</td>
          <td class="number">{number(status.dropped)}</td>
        {/snippet}
      </Table>
    </details>
  {/if}
</Panel>

<style>
  .stack {
    gap: 0.35rem;
    overflow-wrap: anywhere;
  }
  .error {
    color: var(--bad);
  }
  summary {
    padding: 0.5rem 0 0;
  }
</style>
