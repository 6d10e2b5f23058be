<script lang="ts">
  import type { Snippet } from 'svelte';
  import { language } from '../i18n/index.svelte';

  interface Props {
    title: string;
    /** One sentence, if the title does not say it all. */
    lead?: string;
    /** The page above this one. */
    back?: { title: string; href: string };
    /** Pages beside this one: { title, href, current }. */
    tabs?: { title: string; href: string; current: boolean }[];
    /** Buttons for the whole page. */
    actions?: Snippet;
    children: Snippet;
  }
  let { title, lead, back, tabs, actions, children }: Props = $props();
  const t = $derived(language.texts.common);
</script>

<svelte:head><title>{title} – Rookery</title></svelte:head>

<div class="stack">
  <header>
    <div class="title">
      {#if back}<a href={back.href}>← {back.title}</a>{/if}
      <h1 tabindex="-1">{title}</h1>
      {#if lead}<p class="soft">{lead}</p>{/if}
    </div>
    {#if actions}<div class="row">{@render actions()}</div>{/if}
  </header>
  {#if tabs}
    <nav aria-label={t.parts}>
      {#each tabs as tab (tab.href)}
        <a href={tab.href} aria-current={tab.current ? 'page' : undefined}>{tab.title}</a>
      {/each}
    </nav>
  {/if}
  {@render children()}
</div>

<style>
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: flex-end;
    justify-content: space-between;
    gap: 0.75rem 1.5rem;
  }
  .title {
    min-width: 0;
    max-width: 46rem;
  }
  h1 {
    font-size: 1.6rem;
    overflow-wrap: anywhere;
    outline: none;
  }
  nav {
    display: flex;
    flex-wrap: wrap;
    gap: 0 1.25rem;
    border-bottom: 1px solid var(--line);
  }
  nav a {
    padding: 0.4rem 0.1rem;
    color: var(--soft);
    font-weight: 550;
    text-decoration: none;
    white-space: nowrap;
    border-bottom: 3px solid transparent;
  }
  nav a:hover {
    color: var(--ink);
  }
  nav a:focus-visible {
    outline-offset: -2px;
  }
  nav a[aria-current] {
    color: var(--ink);
    border-color: var(--accent);
  }
</style>
