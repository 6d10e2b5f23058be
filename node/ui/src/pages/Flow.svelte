<script lang="ts">
  import { api, path } from '../lib/api';
  import { Attempt } from '../lib/attempt.svelte';
  import TrendCharts from '../lib/chart/TrendCharts.svelte';
  import { recordedTrend } from '../lib/chart/recorded';
  import { number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Dialog, Failure, Loaded, Page } from '../lib/ui';
  import Editor from './flows/Editor.svelte';
  import State from './flows/State.svelte';
  import type { Details } from './flows/definition';

  const t = $derived(language.texts.flows);
  const name = route.parts[1] ?? '';
  const trend = recordedTrend(path`flows/${name}`, ['received', 'sent'], ['waiting']);
  const flow = load(async (signal) => {
    const details = await api.get<Details>(path`flows/${name}`, {}, signal);
    const { status, nodes, unanswered } = details;
    trend.add({
      counters: status ? { received: status.received, sent: status.sent } : {},
      gauges: { waiting: status?.waiting },
      nodes: nodes.map(({ node }) => node).sort(),
      partial: unanswered.length > 0,
    });
    return details;
  }, 2000);
  const paused = $derived(flow.value?.definition.paused);
  const attempt = new Attempt();
  let removing = $state(false);

  async function toggle() {
    flow.value = await api.post<Details>(path`flows/${name}/${paused ? 'resume' : 'pause'}`);
    return paused ? t.nowPaused : t.nowResumed;
  }
  async function remove() {
    await api.delete(path`flows/${name}`);
    route.go(['flows']);
    return t.removed(name);
  }
</script>

<Page title={name} back={{ title: t.title, href: href(['flows']) }}>
  {#snippet actions()}
    {#if flow.value && session.may('admin')}
      <Button busy={attempt.busy} onclick={() => attempt.run(toggle)}>{paused ? t.resume : t.pause}</Button>
      <Button onclick={() => (removing = true)}>{t.remove}…</Button>
    {/if}
  {/snippet}
  {#if attempt.error}<Failure error={attempt.error} />{/if}
  <Loaded of={flow}>
    {#snippet children(details)}
      <State {details} />
      <TrendCharts
        {trend}
        rates={[
          { label: t.columns.received, metric: 'received' },
          { label: t.columns.sent, metric: 'sent' },
        ]}
        depths={[{ label: t.columns.waiting, metric: 'waiting' }]}
      />
      <Editor {details} reload={() => flow.reload()} />
    {/snippet}
  </Loaded>
</Page>

<Dialog bind:open={removing} title={t.removeTitle(name)} confirm={t.remove} danger action={remove}>
  <p>{t.removeText(number((flow.value?.status?.waiting ?? 0) + (flow.value?.status?.dead_letters ?? 0)))}</p>
</Dialog>
