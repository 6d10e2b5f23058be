<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Table } from '../../lib/ui';
  import Used from './Used.svelte';
  import { quantity, resources, type Quotas, type Resource, type Usage } from './quotas';

  let { of, perUser }: { of: { quotas: Quotas; usage: Usage }; perUser?: Quotas } = $props();
  const t = $derived(language.texts.tenants);
</script>

<Table
  label={t.usage}
  columns={[
    { title: t.resource },
    { title: t.usage, number: true },
    ...(perUser ? [{ title: t.perUser, number: true }] : []),
  ]}
  rows={[...resources]}
  key={(resource) => resource}
>
  {#snippet row(resource: Resource)}
    <td>{t.resources[resource]}</td>
    <td class="number"><Used {resource} {of} /></td>
    {#if perUser}
      {const quota = $derived(perUser[resource])}
      <td class="number">{quota === null ? t.unlimited : quantity(resource, quota)}</td>
    {/if}
  {/snippet}
</Table>
