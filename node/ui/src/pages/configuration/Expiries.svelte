<script lang="ts">
  import { api } from '../../lib/api';
  import { none } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import type { Expiry } from '../../lib/live.svelte';
  import { load } from '../../lib/load.svelte';
  import { short } from '../../lib/payload';
  import { Empty, Loaded, Panel, Table } from '../../lib/ui';
  import ClientCertificates, { type KnownCertificates } from './ClientCertificates.svelte';
  import TimeLeft from './TimeLeft.svelte';

  interface ExpiryList {
    expiries: Expiry[];
    unanswered: string[];
    client_certificates?: KnownCertificates;
  }

  const shared = $derived(language.texts.configuration);
  const t = $derived(shared.expiries);
  const list = load((signal) => api.get<ExpiryList>('expiries', {}, signal), 5000);
</script>

<Loaded of={list}>
  {#snippet children({ expiries, unanswered, client_certificates })}
    {#if unanswered.length > 0}
      <p class="warning" role="status">{language.texts.common.unanswered(unanswered.join(', '))}</p>
    {/if}
    <Panel flush>
      <Table
        label={t.title}
        columns={[
          { title: t.left },
          { title: t.name },
          { title: t.kind },
          { title: shared.source },
          { title: shared.node },
        ]}
        rows={expiries}
        key={(expiry) => JSON.stringify(expiry)}
      >
        {#snippet row({ name, kind, source, nodes, expires_at_s, alarm_at_s }: Expiry)}
          <td><TimeLeft {expires_at_s} {alarm_at_s} /></td>
          <td class="mono">{short(name, 120)}</td>
          <td>{t.kinds[kind] ?? kind}</td>
          <td class="mono">{source || none}</td>
          <td>{nodes.join(', ') || none}</td>
        {/snippet}
        {#snippet empty()}<Empty title={t.none} />{/snippet}
      </Table>
    </Panel>
    {#if client_certificates && client_certificates.total > 0}
      <ClientCertificates known={client_certificates} />
    {/if}
  {/snippet}
</Loaded>
