<script lang="ts">
  import { api } from '../lib/api';
  import { none, number } from '../lib/format';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { short } from '../lib/payload';
  import { Badge, Button, Empty, Loaded, Page, Panel, Table, Words } from '../lib/ui';
  import type { Site } from './sites/types';
  import { age } from './streams/amounts';

  const PAGE_ROWS = 500;

  const t = $derived(language.texts.sites);
  const found = load((signal) => api.get<{ sites: Site[]; truncated: boolean }>('sites', {}, signal), 3000);
  let limit = $state(PAGE_ROWS);
  /** Sites that need attention come first. */
  const rank = (site: Site) => (site.conflict ? 0 : site.silent ? 1 : site.connected ? 3 : 2);
</script>

<Page title={t.title} lead={t.lead}>
  {#if found.value?.truncated}<p role="status"><Words text={t.truncated} /></p>{/if}
  <Panel flush>
    <Loaded of={found}>
      {#snippet children({ sites })}
        <Table
          label={t.title}
          columns={[
            ...[t.site, t.user, t.status].map((title) => ({ title })),
            ...[t.backlog, t.lag, t.dropped, t.deadLetters, t.queued, t.droppedHere].map((title) => ({
              title,
              number: true,
            })),
          ]}
          rows={[...sites].sort((one, other) => rank(one) - rank(other)).slice(0, limit)}
          key={(site) => JSON.stringify([site.name, site.user])}
        >
          {#snippet row(site: Site)}
            <td>
              <div class="mono">{short(site.name)}</div>
              <small class="soft">{site.link ? t.link : t.plain}</small>
            </td>
            <td class="mono">{short(site.user ?? none)}</td>
            <td>
              <div class="row">
                {#if site.connected}
                  <Badge tone="good">{t.connected}</Badge>
                {:else}
                  <Badge tone="warn">
                    {site.disconnected_for_ms === null
                      ? t.offline
                      : t.offlineFor(age(site.disconnected_for_ms))}
                  </Badge>
                {/if}
                {#if site.silent}<Badge tone="bad">{t.silent}</Badge>{/if}
                {#if site.conflict}<Badge tone="bad">{t.conflict}</Badge>{/if}
                {#if site.report?.paused}<Badge>{t.paused}</Badge>{/if}
              </div>
              {#if site.heartbeat_age_ms !== null}
                <small class="soft">{t.heard(age(site.heartbeat_age_ms))}</small>
              {/if}
            </td>
            <td class="number">{number(site.report?.waiting)}</td>
            <td class="number">{age(site.report?.oldest_ms ?? null)}</td>
            <td class="number">{number(site.report?.dropped)}</td>
            <td class="number">{number(site.report?.dead_letters)}</td>
            <td class="number">{number(site.queued)}</td>
            <td class="number">{number(site.dropped)}</td>
          {/snippet}
          {#snippet empty()}
            <Empty title={t.none}><p><Words text={t.noneHelp} /></p></Empty>
          {/snippet}
        </Table>
      {/snippet}
    </Loaded>
  </Panel>
  {#if found.value && found.value.sites.length > limit}
    <p><Button onclick={() => (limit += PAGE_ROWS)}>{language.texts.common.more}</Button></p>
  {/if}
</Page>
