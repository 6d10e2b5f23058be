<script lang="ts">
  import { api } from '../../lib/api';
  import { bytes, duration, none, number } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { live } from '../../lib/live.svelte';
  import { load } from '../../lib/load.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { short } from '../../lib/payload';
  import { route } from '../../lib/route.svelte';
  import { session } from '../../lib/session.svelte';
  import { Badge, Button, Empty, Field, Input, Listed, Panel, Table } from '../../lib/ui';
  import Results from '../events/Results.svelte';
  import Id from './Id.svelte';
  import { refusedSubscriptions } from './refused';
  import type { Client } from './types';

  const t = $derived(language.texts.clients);
  const text = $derived(route.query.get('search') ?? '');
  const connected = $derived(route.query.get('connected') ?? '');
  const node = $derived(route.query.get('node') ?? '');
  const orders = ['id', 'newest', 'oldest'] as const;
  const order = $derived(orders.find((order) => order === route.query.get('order')) ?? 'id');
  const nodes = $derived(new Set([...(live.now?.nodes ?? []).map(({ name }) => name), node].filter(Boolean)));
  let typed = $derived(text);

  let readAtMs = 0;
  const found = paged<Client>('clients', (cursor, signal) => {
    if (!cursor) readAtMs = Date.now();
    return api.get('clients', { search: text, connected, node, order, cursor, limit: 50 }, signal);
  });
  const refused = load((signal) => refusedSubscriptions(found.items, text, readAtMs, signal));

  /** A client that reconnects between two pages may be on both. */
  const distinct = (clients: Client[]) => [...new Map(clients.map((client) => [client.id, client])).values()];

  function search(change: Record<string, string> = {}) {
    route.go(['clients'], { search: typed.trim(), connected, node, order, ...change }, { replace: true });
  }
  function submit(event: SubmitEvent) {
    event.preventDefault();
    search();
    found.reload();
  }
</script>

<form class="search" role="search" onsubmit={submit}>
  <Input label={t.searchFor} type="search" bind:value={typed} />
  <Field label={t.state}>
    {#snippet children(field)}
      <select
        {...field}
        value={connected}
        onchange={(event) => search({ connected: event.currentTarget.value })}
      >
        <option value="">{t.any}</option>
        <option value="true">{t.connected}</option>
        <option value="false">{t.away}</option>
      </select>
    {/snippet}
  </Field>
  {#if session.tenant === null}<Field label={t.node}>
      {#snippet children(field)}
        <select {...field} value={node} onchange={(event) => search({ node: event.currentTarget.value })}>
          <option value="">{t.any}</option>
          {#each nodes as name (name)}<option value={name}>{name}</option>{/each}
        </select>
      {/snippet}
    </Field>{/if}
  <Field label={t.order}>
    {#snippet children(field)}
      <select {...field} value={order} onchange={(event) => search({ order: event.currentTarget.value })}>
        {#each orders as name (name)}<option value={name}>{t.orders[name]}</option>{/each}
      </select>
    {/snippet}
  </Field>
  <Button type="submit" look="main">{t.search}</Button>
</form>

<p class="total" role="status">
  {#if found.total}<strong>{t.total(number(found.total.count), found.total.exact)}</strong>{/if}
  {#if found.incomplete}<span class="soft">{t.incomplete}</span>{/if}
</p>
<Panel flush>
  <Listed of={found}>
    {#snippet children(clients)}
      <Table
        label={t.title}
        columns={[
          { title: t.client },
          { title: t.state },
          { title: t.user, wide: true },
          { title: t.address, wide: true },
          { title: t.node, wide: true },
          { title: t.messagesIn, number: true, wide: true },
          { title: t.messagesOut, number: true, wide: true },
          { title: t.waiting, number: true },
        ]}
        rows={distinct(clients)}
        key={(client) => client.id}
      >
        {#snippet row(client: Client)}
          <td><Id id={client.id} /></td>
          <td class="state">
            <Badge tone={client.connected ? 'good' : 'quiet'}>
              {client.connected ? t.connected : t.away}
            </Badge>
            {#if client.connected}<span class="soft">{duration(client.connected_for_s)}</span>{/if}
            {#if refused.value?.some(({ subject }) => subject === client.id)}
              <p class="refused">{t.refused}</p>
            {/if}
          </td>
          <td class="wide mono">{client.username === null ? none : short(client.username, 32)}</td>
          <td class="wide mono address">{client.address ?? none}</td>
          <td class="wide">{client.node ?? none}</td>
          <td class="wide number" title={bytes(client.bytes_received)}>{number(client.messages_received)}</td>
          <td class="wide number" title={bytes(client.bytes_sent)}>{number(client.messages_sent)}</td>
          <td class="number" title={bytes(client.queued_bytes)}>{number(client.queued)}</td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}
      {#if text}
        <Empty title={t.nobodyFound}>
          <p>{t.notThere} <Id id={text} /></p>
        </Empty>
      {:else}
        <Empty title={connected || node ? t.nobodyFound : t.nobody}>
          {#if !connected && !node}<p>{t.nobodyHelp} <a href="#/messages/try">{t.tryIt}</a></p>{/if}
        </Empty>
      {/if}
    {/snippet}
  </Listed>
</Panel>
{#if text && !found.busy}
  {#if found.items.length === 0}
    <Results title={t.matchingEvents} query={{ search: text, limit: 20 }} />
  {:else}
    <p><a href={href(['events'], { search: text })}>{t.seeEvents}</a></p>
  {/if}
{/if}

<style>
  form {
    grid-template-columns: minmax(0, 1fr) repeat(4, auto);
  }
  /* It appears after the table has chosen its layout, so it must not widen the column. */
  .refused {
    color: var(--bad);
    font-size: 0.87em;
    white-space: normal;
    overflow-wrap: anywhere;
  }
  .total {
    min-height: 1lh;
  }
  .state,
  .state span,
  .address {
    white-space: nowrap;
  }
  @media (max-width: 720px) {
    .state {
      white-space: normal;
    }
  }
  @media (max-width: 1000px) {
    form {
      grid-template-columns: repeat(2, minmax(0, 1fr));
    }
    form > :global(:first-child) {
      grid-column: 1 / -1;
    }
  }
</style>
