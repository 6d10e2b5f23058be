<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Input } from '../../lib/ui';
  import AmountField from '../streams/AmountField.svelte';
  import { isBytes, resources, type Quotas } from './quotas';

  /** `placeholder`: what an empty field means. */
  let {
    legend,
    placeholder,
    quotas = $bindable(),
  }: { legend: string; placeholder: string; quotas: Quotas } = $props();
  const t = $derived(language.texts.tenants);
</script>

<fieldset class="stack">
  <legend>{legend}</legend>
  {#each resources as resource (resource)}
    {const label = $derived(t.resources[resource])}
    {#if isBytes(resource)}
      <AmountField {label} {placeholder} measure="bytes" bind:value={quotas[resource]} />
    {:else}
      <Input {label} {placeholder} type="number" min="0" bind:value={quotas[resource]} />
    {/if}
  {/each}
</fieldset>

<style>
  fieldset {
    min-width: 0;
    margin: 0;
    padding: 0;
    border: 0;
  }
  legend {
    margin-bottom: 0.5rem;
    padding: 0;
    font-weight: 600;
  }
</style>
