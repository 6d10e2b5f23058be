<script lang="ts">
  import { api } from '../../lib/api';
  import { time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Badge, Empty, Facts, Loaded, Panel, Table } from '../../lib/ui';
  import type { ConfigKey, RunningConfig } from './types';

  let { node, find, all }: { node: string; find: string; all: boolean } = $props();
  const t = $derived(language.texts.configuration);
  const config = load((signal) => api.get<RunningConfig>('config', { node }, signal), 5000);

  function matches({ key, value, origin, pending }: ConfigKey): boolean {
    if (!find) return all || origin !== 'default' || pending !== undefined;
    return `${key} ${JSON.stringify(value)} ${origin}`.toLowerCase().includes(find.trim().toLowerCase());
  }
</script>

{#snippet shown(value: unknown)}
  {#if value === null}<Badge>{t.redacted}</Badge>{:else}<code>{JSON.stringify(value)}</code>{/if}
{/snippet}

<Loaded of={config}>
  {#snippet children({ file, read_at_s, error, keys })}
    {#if error}<p class="warning" role="alert">{t.reloadFailed} <span lang="en">{error}</span></p>{/if}
    <div>
      <Facts
        rows={[
          [t.file, file ?? t.noFile],
          [t.loadedAt, time(read_at_s * 1000)],
        ]}
      />
    </div>
    <Panel flush>
      <Table
        label={t.running}
        columns={[{ title: t.key }, { title: t.value }, { title: t.source }, { title: t.appliesOn }]}
        rows={keys.filter(matches)}
        key={({ key }) => key}
      >
        {#snippet row({ key, value, origin, applies, pending }: ConfigKey)}
          <td class="mono">{key}</td>
          <td>
            {@render shown(value)}
            {#if pending}<p><Badge tone="warn">{t.pending}</Badge> {@render shown(pending.value)}</p>{/if}
          </td>
          <td>
            {#if origin === 'default'}<span class="soft">{t.default}</span>{:else}<code>{origin}</code>{/if}
          </td>
          <td>{t.applies[applies]}</td>
        {/snippet}
        {#snippet empty()}<Empty title={find ? t.noMatches : t.allDefaults} />{/snippet}
      </Table>
    </Panel>
  {/snippet}
</Loaded>
