<script lang="ts">
  import { bytes } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import type { LiveNode } from '../../lib/live.svelte';
  import { Panel, Table } from '../../lib/ui';

  let { nodes }: { nodes: LiveNode[] } = $props();
  const t = $derived(language.texts.cluster);
  const reporting = $derived(nodes.flatMap(({ name, memory }) => (memory ? [{ name, ...memory }] : [])));
  const columns = $derived([
    { title: t.category },
    ...reporting.map(({ name }) => ({ title: name, number: true })),
  ]);
  const rows = $derived([
    ...Object.entries(t.memoryCategories).map(([category, title]) => ({
      title,
      values: reporting.map((node) => node.accounted_bytes[category]),
    })),
    { title: t.unaccounted, values: reporting.map((node) => node.unaccounted_bytes) },
    { title: t.memoryLimit, values: reporting.map((node) => node.limit_bytes) },
  ]);
</script>

{#if reporting.length > 0}
  <Panel title={t.memoryByCategory} flush>
    <Table label={t.memoryByCategory} {columns} {rows} key={(row) => row.title}>
      {#snippet row({ title, values })}
        <td>{title}</td>
        {#each values as value, at (at)}
          <td class="number">{bytes(value)}</td>
        {/each}
      {/snippet}
    </Table>
  </Panel>
{/if}
