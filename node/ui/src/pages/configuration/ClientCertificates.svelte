<script lang="ts" module>
  interface ClientCertificate {
    expires_at_s: number;
    alarm_at_s: number;
    last_seen_at_s: number;
    name: string;
    issuer: string;
    serial: string;
    tenant: string | null;
  }

  export interface KnownCertificates {
    total: number;
    expired: number;
    due: number;
    expiring: { within_days: number; count: number }[];
    truncated_from_s: number | null;
    earliest: ClientCertificate[];
  }
</script>

<script lang="ts">
  import { number, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { Facts, Panel, Table, Words } from '../../lib/ui';
  import TimeLeft from './TimeLeft.svelte';

  let { known }: { known: KnownCertificates } = $props();
  const shared = $derived(language.texts.configuration.expiries);
  const t = $derived(shared.clients);
  const counts = $derived<[string, string][]>([
    [t.total, number(known.total)],
    [shared.expired, number(known.expired)],
    [t.due, number(known.due)],
    [
      t.expiring,
      known.expiring.map(({ within_days, count }) => t.within(number(count), within_days)).join(' · '),
    ],
  ]);
</script>

<Panel title={t.title}>
  <Facts rows={counts} />
  {#if known.truncated_from_s !== null}
    <p class="warning" role="status">{t.truncated(time(known.truncated_from_s * 1000))}</p>
  {/if}
</Panel>
<Panel flush>
  <Table
    label={t.title}
    columns={[{ title: shared.left }, { title: t.client }, { title: t.issuer }, { title: t.lastSeen }]}
    rows={known.earliest}
    key={(certificate) => JSON.stringify(certificate)}
  >
    {#snippet row({ name, tenant, issuer, last_seen_at_s, expires_at_s, alarm_at_s }: ClientCertificate)}
      <td><TimeLeft {expires_at_s} {alarm_at_s} /></td>
      <td class="mono">
        {name}
        {#if tenant}<p class="soft">{t.tenant(tenant)}</p>{/if}
      </td>
      <td class="mono">{issuer}</td>
      <td>{time(last_seen_at_s * 1000)}</td>
    {/snippet}
  </Table>
</Panel>
{#if known.total > known.earliest.length}
  <p class="soft"><Words text={t.more(number(known.total - known.earliest.length))} /></p>
{/if}
