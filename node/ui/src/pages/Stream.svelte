<script lang="ts">
  import { api, path } from '../lib/api';
  import TrendCharts from '../lib/chart/TrendCharts.svelte';
  import { recordedTrend } from '../lib/chart/recorded';
  import { bytes, none, number } from '../lib/format';
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { load } from '../lib/load.svelte';
  import { visible } from '../lib/payload';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Confirm, Facts, Loaded, Page, Panel } from '../lib/ui';
  import Browse from './streams/Browse.svelte';
  import Readers from './streams/Readers.svelte';
  import StreamDialog from './streams/StreamDialog.svelte';
  import { age, amount } from './streams/amounts';
  import type { StreamInfo } from './streams/types';

  const t = $derived(language.texts.streams);
  const name = route.parts[1] ?? '';
  const trend = recordedTrend(path`streams/${name}`, ['next_offset'], ['messages']);
  const stream = load(async (signal) => {
    const info = await api.get<StreamInfo>(path`streams/${name}`, {}, signal);
    trend.add({ counters: { next_offset: info.next_offset }, gauges: { messages: info.messages } });
    return info;
  }, 2000);
  const browsing = $derived(session.may('operator') && route.query.get('tab') === 'messages');
  const tabs = $derived([
    { title: t.status, href: href(['streams', name]), current: !browsing },
    { title: t.messages, href: href(['streams', name], { tab: 'messages' }), current: browsing },
  ]);
  let editing = $state(false);
  let purges = $state(0);

  function closeEditor() {
    editing = false;
    stream.reload();
  }
  async function purge() {
    await api.delete(path`streams/${name}/messages`);
    purges += 1;
    stream.reload();
    return t.purged(name);
  }
  async function remove() {
    await api.delete(path`streams/${name}`);
    route.go(['streams']);
    return t.removed(name);
  }
</script>

<Page
  title={name}
  back={{ title: t.title, href: href(['streams']) }}
  tabs={session.may('operator') ? tabs : undefined}
>
  {#snippet actions()}
    {#if stream.value && session.may('operator')}
      {const count = $derived(number(stream.value.messages))}
      {#if session.may('admin')}<Button onclick={() => (editing = true)}>{t.edit}…</Button>{/if}
      <Confirm label={t.purge} title={t.purgeTitle(name)} text={t.purgeText(count)} action={purge} />
      {#if session.may('admin')}
        <Confirm label={t.remove} title={t.removeTitle(name)} text={t.removeText(count)} action={remove} />
      {/if}
    {/if}
  {/snippet}
  <Loaded of={stream}>
    {#snippet children(info)}
      {#if browsing}
        {#key purges}<Browse {name} />{/key}
      {:else}
        <div class="columns">
          <Panel title={t.contents}>
            <Facts
              rows={[
                [t.messages, number(info.messages)],
                [t.size, bytes(info.bytes)],
                [t.oldest, age(info.oldest_age_ms)],
                [t.offsets, info.messages > 0 ? `${info.first_offset} – ${info.next_offset - 1}` : none],
              ]}
            />
          </Panel>
          <Panel title={t.configuration}>
            <Facts
              rows={[
                [t.filters, info.filters.map(visible).join('\n')],
                [t.maxAge, amount(info.max_age_ms, 'ms')],
                [t.maxBytes, amount(info.max_bytes, 'bytes')],
                [t.maxPerTopic, info.max_per_topic ? number(info.max_per_topic) : t.unlimited],
                [t.dedupWindow, info.dedup_window_ms ? amount(info.dedup_window_ms, 'ms') : t.off],
              ]}
            />
          </Panel>
        </div>
        <TrendCharts
          {trend}
          rates={[{ label: t.appended, metric: 'next_offset' }]}
          depths={[{ label: t.messages, metric: 'messages' }]}
        />
        <Readers {name} />
      {/if}
    {/snippet}
  </Loaded>
</Page>

{#if editing}<StreamDialog existing={stream.value} close={closeEditor} />{/if}
