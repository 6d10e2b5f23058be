<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Field } from '../../lib/ui';
  import { unitName, unitOf, units, type Measure } from './amounts';

  interface Props {
    label: string;
    hint?: string;
    measure: Measure;
    /** In milliseconds or bytes; `null` while the field is empty. */
    value: number | null;
    required?: boolean;
    /** What an empty field means; unlimited by default. */
    placeholder?: string;
  }
  let { label, hint, measure, value = $bindable(), required = false, placeholder }: Props = $props();
  const t = $derived(language.texts.streams);
  // svelte-ignore state_referenced_locally
  const [, initial] = unitOf(value ?? 0, measure);
  let size = $state(initial);
  // svelte-ignore state_referenced_locally
  let count = $state(value === null ? null : value / initial);

  $effect(() => {
    value = count === null ? null : Math.round(count * size);
  });
</script>

<Field {label} {hint}>
  {#snippet children(field)}
    <div class="search">
      <input
        {...field}
        type="number"
        min="0"
        step="any"
        {required}
        placeholder={required ? '' : (placeholder ?? t.unlimited)}
        bind:value={count}
      />
      <select aria-label={t.unitOf(label)} bind:value={size}>
        {#each Object.entries(units[measure]) as [unit, size] (unit)}
          <option value={size}>{unitName(unit)}</option>
        {/each}
      </select>
    </div>
  {/snippet}
</Field>
