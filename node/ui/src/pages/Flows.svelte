<script lang="ts">
  import { api, request } from '../lib/api';
  import { Attempt } from '../lib/attempt.svelte';
  import { duration, number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { route } from '../lib/route.svelte';
  import { save } from '../lib/save';
  import { session } from '../lib/session.svelte';
  import { Badge, Button, Empty, Failure, Loaded, Page, Panel, Table } from '../lib/ui';
  import Editor from './flows/Editor.svelte';
  import ImportDialog from './flows/ImportDialog.svelte';
  import type { Info } from './flows/definition';
  import { health } from './flows/health';

  const t = $derived(language.texts.flows);
  const common = $derived(language.texts.common);
  const isNew = $derived(route.query.has('new'));
  /** Thousands of flows come in parts: this is the last name of the part before. */
  const cursor = $derived(route.query.get('after') ?? undefined);
  interface Listing {
    flows: Info[];
    next: string | null;
    unanswered: string[];
  }
  const found = load((signal) => api.get<Listing>('flows', { cursor, limit: 100 }, signal), 3000);
  let importing = $state(false);
  const attempt = new Attempt();

  const exportAll = () =>
    attempt.run(async () => save(await (await request('GET', 'flows.toml')).blob(), 'flows.toml'));
</script>

{#if isNew}
  <Page title={t.newTitle} back={{ title: t.title, href: href(['flows']) }}><Editor /></Page>
{:else}
  <Page title={t.title} lead={t.lead}>
    {#snippet actions()}
      {#if session.may('admin')}<Button onclick={() => (importing = true)}>{t.import}…</Button>{/if}
      {#if session.may('operator')}<Button onclick={exportAll}>{t.export}</Button>{/if}
      {#if session.may('admin')}<Button look="main" href={href(['flows'], { new: 1 })}>{t.add}</Button>{/if}
    {/snippet}
    {#if attempt.error}<Failure error={attempt.error} />{/if}
    <Panel flush>
      <Loaded of={found}>
        {#snippet children({ flows, next, unanswered })}
          <Table
            label={t.title}
            columns={[
              { title: t.name },
              { title: t.state },
              { title: t.columns.received, number: true, wide: true },
              { title: t.columns.sent, number: true, wide: true },
              { title: t.columns.waiting, number: true },
              { title: t.columns.failed, number: true, wide: true },
              { title: t.columns.dropped, number: true, wide: true },
            ]}
            rows={flows}
            key={(flow) => flow.name}
          >
            {#snippet row({ name, paused, status }: Info)}
              {const state = $derived(health(status, paused))}
              <td class="mono">
                {#if session.may('operator')}<a href={href(['flows', name])}>{name}</a>{:else}{name}{/if}
              </td>
              <td><Badge tone={state.tone}>{state.word}</Badge></td>
              <td class="number wide">{number(status?.received)}</td>
              <td class="number wide">{number(status?.sent)}</td>
              <td class="number">
                {number(status?.waiting)}
                {#if status && status.waiting > 0 && status.oldest_ms >= 1000}
                  <span class="soft">{t.since(duration(status.oldest_ms / 1000))}</span>
                {/if}
              </td>
              <td class="number wide">{number(status?.failed)}</td>
              <td class="number wide">{number(status?.dropped)}</td>
            {/snippet}
            {#snippet empty()}
              <Empty title={t.none}><p>{t.noneHelp}</p></Empty>
            {/snippet}
          </Table>
          {#if unanswered.length > 0}<p class="end soft">{common.unanswered(unanswered.join(', '))}</p>{/if}
          {#if next !== null || cursor}
            <div class="end row">
              {#if cursor}<Button href={href(['flows'])}>{t.firstPart}</Button>{/if}
              {#if next !== null}<Button href={href(['flows'], { after: next })}>{t.nextPart}</Button>{/if}
            </div>
          {/if}
        {/snippet}
      </Loaded>
    </Panel>
  </Page>
{/if}

<ImportDialog bind:open={importing} done={() => found.reload()} />

<style>
  .end {
    padding: 0.75rem 1rem;
  }
</style>
