<script lang="ts">
  import { api } from '../../lib/api';
  import { number } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { session } from '../../lib/session.svelte';
  import { Badge, Empty, Loaded, Panel, Table } from '../../lib/ui';
  import type { Listener } from './types';

  const t = $derived(language.texts.configuration);
  const list = load(
    (signal) => api.get<{ listeners: Listener[]; unanswered: string[] }>('listeners', {}, signal),
    2000,
  );
  const limit = (value: number | null) => (value === null ? t.nodeLimit : number(value));
</script>

<Loaded of={list}>
  {#snippet children({ listeners, unanswered })}
    {#if unanswered.length > 0}
      <p class="warning" role="status">{language.texts.common.unanswered(unanswered.join(', '))}</p>
    {/if}
    <Panel flush>
      <Table
        label={t.listeners}
        columns={[
          { title: t.listener },
          { title: t.node },
          { title: t.address },
          { title: t.connections, number: true },
          { title: t.maxConnections, number: true },
          { title: t.acceptRate, number: true },
          { title: t.durability },
        ]}
        rows={listeners}
        key={({ node, name }) => `${node}/${name}`}
      >
        {#snippet row(listener: Listener)}
          {const { node, name } = $derived(listener)}
          <td>
            {#if session.may('operator')}
              <a href={href(['configuration', 'running'], { node, find: `listeners.${name}.` })}>{name}</a>
            {:else}
              {name}
            {/if}
            {#if listener.require_client_cert}<Badge>mTLS</Badge>{/if}
            {#if listener.proxy_protocol}<Badge>{t.proxyProtocol}</Badge>{/if}
            <p class="mono soft">{listener.url}</p>
          </td>
          <td>{node}</td>
          <td class="mono">{listener.address}</td>
          <td class="number">{number(listener.connections)}</td>
          <td class="number">{limit(listener.connections_max)}</td>
          <td class="number">{limit(listener.accept_rate_per_s)}</td>
          <td class="mono">{listener.durability}</td>
        {/snippet}
        {#snippet empty()}<Empty title={t.noListeners} />{/snippet}
      </Table>
    </Panel>
  {/snippet}
</Loaded>
