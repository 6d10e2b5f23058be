<script lang="ts" generics="Row">
  import type { Snippet } from 'svelte';
  import { innerWidth } from 'svelte/reactivity/window';

  interface Column {
    title: string;
    /** Aligned to the right. Give its cells the class `number` too. */
    number?: boolean;
    /** Not on phones. Give its cells the class `wide` too. */
    wide?: boolean;
    /** Its title is a button that calls `onsort` with this. */
    sort?: string;
  }
  interface Props {
    /** For screen readers: what the rows are. */
    label: string;
    columns: Column[];
    rows: Row[];
    key: (row: Row) => string | number;
    /** The cells of a row: `<td>`s. */
    row: Snippet<[Row]>;
    /** Instead of a table without rows. */
    empty?: Snippet;
    sorted?: string;
    onsort?: (by: string) => void;
  }
  let { label, columns, rows, key, row, empty, sorted, onsort }: Props = $props();

  /** Stays set, so that changing values do not flip the layout back and forth. */
  let overflowed = $state(false);
  /** On a phone, rows that do not fit become cards of labelled cells. */
  const cards = $derived(overflowed || columns.filter(({ wide }) => !wide).length > 3);

  function detectOverflow(box: HTMLElement) {
    void [rows, columns, innerWidth.current];
    if (box.scrollWidth > box.clientWidth) overflowed = true;
  }

  function labelCells({ cells }: HTMLTableRowElement) {
    columns.forEach(({ title }, at) => cells[at]?.setAttribute('data-label', title));
  }
</script>

{#if rows.length === 0 && empty}
  {@render empty()}
{:else}
  <!-- A wide table scrolls by itself, also by keyboard. -->
  <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
  <div class="scroll" role="group" aria-label={label} tabindex="0" {@attach detectOverflow}>
    <table class={{ cards }}>
      <thead>
        <tr>
          {#each columns as column, at (at)}
            <th
              scope="col"
              class={{ number: column.number, wide: column.wide }}
              aria-sort={column.sort && column.sort === sorted ? 'descending' : undefined}
            >
              {#if column.sort && onsort}
                <button type="button" onclick={() => onsort(column.sort ?? '')}>
                  {column.title}<span aria-hidden="true">{column.sort === sorted ? ' ▾' : ''}</span>
                </button>
              {:else}
                {column.title}
              {/if}
            </th>
          {/each}
        </tr>
      </thead>
      <tbody>
        {#each rows as item (key(item))}
          <tr {@attach labelCells}>{@render row(item)}</tr>
        {/each}
      </tbody>
    </table>
  </div>
{/if}

<style>
  .scroll {
    overflow-x: auto;
    position: relative;
  }
  .scroll:focus-visible {
    outline-offset: -2px;
  }
  table {
    width: 100%;
    border-collapse: collapse;
    font-variant-numeric: tabular-nums;
  }
  th,
  table :global(td) {
    padding: 0.5rem 1rem;
    text-align: left;
    vertical-align: baseline;
  }
  th {
    color: var(--soft);
    font-size: 0.87rem;
    font-weight: 550;
    white-space: nowrap;
    border-bottom: 1px solid var(--line);
  }
  tbody tr + tr {
    border-top: 1px solid var(--line);
  }
  tbody tr:hover {
    background: color-mix(in oklab, var(--surface), var(--raised) 50%);
  }
  th.number,
  table :global(td.number) {
    text-align: right;
    white-space: nowrap;
  }
  th button {
    padding: 0;
    font: inherit;
    color: inherit;
    background: none;
    border: 0;
    cursor: pointer;
    text-decoration: underline dotted;
    text-underline-offset: 0.25em;
  }
  th[aria-sort] button {
    color: var(--ink);
    text-decoration: none;
  }
  @media (max-width: 720px) {
    th,
    table :global(td) {
      padding: 0.5rem 0.6rem;
    }
    th:first-child,
    table :global(td:first-child) {
      min-width: 8.5rem;
      padding-left: 1rem;
    }
    th,
    th.number {
      white-space: normal;
    }
    .cards thead tr {
      display: flex;
      flex-wrap: wrap;
    }
    .cards th {
      border: 0;
    }
    .cards th:not(:has(button)) {
      display: none;
    }
    .cards tbody tr {
      display: grid;
      grid-template-columns: repeat(2, minmax(0, 1fr));
      gap: 0.4rem 0.75rem;
      padding: 0.75rem 1rem;
    }
    .cards tbody :global(td) {
      min-width: 0;
      padding: 0;
      text-align: left;
      white-space: normal;
      overflow-wrap: anywhere;
    }
    .cards :global(td:first-child) {
      grid-column: 1 / -1;
    }
    .cards :global(td::before) {
      content: attr(data-label);
      display: block;
      color: var(--soft);
      font:
        0.8rem system-ui,
        sans-serif;
    }
  }
</style>
