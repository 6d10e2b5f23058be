<script lang="ts">
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { live } from '../lib/live.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Empty, Field, Input, Page, Panel } from '../lib/ui';
  import Results from './events/Results.svelte';
  import { kinds } from './events/types';
  import Alarms from './overview/Alarms.svelte';

  const t = $derived(language.texts.events);
  const showsAlarms = $derived(route.parts[1] === 'alarms' && session.tenant === null);
  const tabs = $derived([
    { title: t.all, href: href(['events']), current: !showsAlarms },
    { title: t.alarms, href: href(['events', 'alarms']), current: showsAlarms },
  ]);
  const permitted = $derived(
    kinds.filter((kind) =>
      kind === 'admin' ? session.mayInCluster('admin') : kind !== 'alarm' || session.tenant === null,
    ),
  );
  const query = $derived({
    search: route.query.get('search') ?? '',
    kind: route.query.get('kind') ?? '',
    since_s: route.query.get('since_s') ?? '',
  });
  let typed = $derived(query.search);

  function search(change: Record<string, string> = {}) {
    route.go(route.parts, { ...query, search: typed.trim(), ...change }, { replace: true });
  }
  function submit(event: SubmitEvent) {
    event.preventDefault();
    search();
  }
</script>

{#snippet filter(name: 'kind' | 'since_s', label: string, options: [string, string][])}
  <Field {label}>
    {#snippet children(field)}
      <select
        {...field}
        value={query[name]}
        onchange={(event) => search({ [name]: event.currentTarget.value })}
      >
        <option value="">{t.any}</option>
        {#each options as [value, title] (value)}<option {value}>{title}</option>{/each}
      </select>
    {/snippet}
  </Field>
{/snippet}

<Page title={t.title} lead={showsAlarms ? t.alarmsLead : t.lead} tabs={session.tenant ? undefined : tabs}>
  {#if showsAlarms && live.now}
    {#if live.now.alarms.length > 0}
      <Alarms alarms={live.now.alarms} />
    {:else}
      <Panel><Empty title={t.noAlarms} /></Panel>
    {/if}
  {/if}
  <form class="row" role="search" onsubmit={submit}>
    <Input label={showsAlarms ? t.searchAlarms : t.searchFor} type="search" bind:value={typed} />
    {#if !showsAlarms}
      {@render filter(
        'kind',
        t.kind,
        permitted.map((kind) => [kind, t.kinds[kind]]),
      )}
    {/if}
    {@render filter('since_s', t.range, Object.entries(t.ranges))}
    <Button type="submit" look="main">{t.search}</Button>
  </form>
  {#if showsAlarms}
    <Results title={t.history} query={{ ...query, kind: 'alarm' }} />
  {:else}
    <Results {query} />
  {/if}
</Page>

<style>
  form {
    align-items: end;
  }
  form > :global(.field) {
    flex: 1 1 7rem;
  }
  form > :global(.field:first-child) {
    flex: 12 1 21rem;
  }
</style>
