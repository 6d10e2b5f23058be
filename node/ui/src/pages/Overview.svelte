<script lang="ts">
  import { language } from '../lib/i18n/index.svelte';
  import { live } from '../lib/live.svelte';
  import { Button, Dialog, Page, Panel } from '../lib/ui';
  import Alarms from './overview/Alarms.svelte';
  import Archive from './overview/Archive.svelte';
  import Charts from './overview/Charts.svelte';
  import Connect from './overview/Connect.svelte';
  import Figures from './overview/Figures.svelte';
  import Nodes from './overview/Nodes.svelte';
  import { sum } from './overview/values';

  const t = $derived(language.texts.overview);
  const nodes = $derived(live.now?.nodes ?? []);
  const lead = $derived.by(() => {
    if (!live.now) return language.texts.common.connecting;
    const leader = nodes.find((node) => node.leader)?.name ?? null;
    return t.status(nodes.filter((node) => node.up).length, nodes.length, leader);
  });
  let connecting = $state(false);
</script>

<!-- Below the charts if alarms already take the space above them. -->
{#snippet firstClient()}
  {#if sum(nodes, 'clients') === 0}
    <Panel title={t.connect}>
      <div class="stack">
        <p>{t.connectFirst}</p>
        <Connect />
      </div>
    </Panel>
  {/if}
{/snippet}

<Page title={t.title} {lead}>
  {#snippet actions()}
    <Button onclick={() => (connecting = true)}>{t.connect}</Button>
  {/snippet}
  {#if live.now}
    <Figures now={live.now} />
    {#if live.now.alarms.length > 0}<Alarms alarms={live.now.alarms} brief />{/if}
    {#if live.now.alarms.length <= 1}{@render firstClient()}{/if}
    <Charts {nodes} />
    {#if live.now.alarms.length > 1}{@render firstClient()}{/if}
    <Nodes {nodes} kept={live.now.cluster} />
    {#if live.now.archive}<Archive archive={live.now.archive} />{/if}
  {/if}
</Page>

<Dialog bind:open={connecting} title={t.connect}>
  <p>{t.connectText}</p>
  <Connect />
</Dialog>
