<script lang="ts">
  let { rows }: { rows: [name: string, value: string][] } = $props();
</script>

<dl class="facts">
  {#each rows as [name, value], at (at)}
    <dt>{name}</dt>
    <dd>{value}</dd>
  {/each}
</dl>

<style>
  /* The name of a user property may be long. */
  dl {
    grid-template-columns: fit-content(50%) minmax(0, 1fr);
  }
  dt {
    overflow-wrap: anywhere;
  }
  dd {
    white-space: pre-line;
  }
</style>
