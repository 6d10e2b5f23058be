<script lang="ts" generics="Value extends string | number | null | undefined">
  import type { HTMLInputAttributes } from 'svelte/elements';
  import Field from './Field.svelte';

  /** A field of one line. What is not named here goes to its `<input>`. */
  interface Props extends HTMLInputAttributes {
    label: string;
    hint?: string;
    error?: string;
    value: Value;
  }
  let { label, hint, error, value = $bindable(), ...rest }: Props = $props();
</script>

<Field {label} {hint} {error}>
  {#snippet children(field)}
    <input {...field} autocomplete="off" autocapitalize="off" spellcheck="false" {...rest} bind:value />
  {/snippet}
</Field>
