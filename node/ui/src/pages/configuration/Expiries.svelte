<script lang="ts">
  import { api } from '../../lib/api';
  import { duration, none, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { live, type Expiry } from '../../lib/live.svelte';
  import { load } from '../../lib/load.svelte';
  import { short } from '../../lib/payload';
  import { Badge, Empty, Loaded, Panel, Table } from '../../lib/ui';

  const shared = $derived(language.texts.configuration);
  const t = $derived(shared.expiries);
  const list = load(
    (signal) => api.get<{ expiries: Expiry[]; unanswered: string[] }>('expiries', {}, signal),
    5000,
  );
  const nowS = $derived((live.now?.at_ms ?? Date.now()) / 1000);
</script>

<Loaded of={list}>
  {#snippet children({ expiries, unanswered })}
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
          <td>
            {#if expires_at_s <= nowS}
              <Badge tone="bad">{t.expired}</Badge>
            {:else}
              {duration(expires_at_s - nowS)}
              {#if alarm_at_s <= nowS}<Badge tone="warn">{t.due}</Badge>{/if}
            {/if}
            <p class="soft">{time(expires_at_s * 1000)}</p>
          </td>
          <td class="mono">{short(name, 120)}</td>
          <td>{t.kinds[kind] ?? kind}</td>
          <td class="mono">{source || none}</td>
          <td>{nodes.join(', ') || none}</td>
        {/snippet}
        {#snippet empty()}<Empty title={t.none} />{/snippet}
      </Table>
    </Panel>
  {/snippet}
</Loaded>
