<script lang="ts">
  import type { Snippet } from 'svelte';
  import { home } from '../api';
  import { href } from '../href';
  import { language } from '../i18n/index.svelte';
  import { live } from '../live.svelte';
  import { notices } from '../notices.svelte';
  import { menu } from '../pages';
  import { route } from '../route.svelte';
  import { session } from '../session.svelte';
  import { Badge, Button } from '../ui';
  import Logo from './Logo.svelte';
  import Settings from './Settings.svelte';

  let { children }: { children: Snippet } = $props();
  const t = $derived(language.texts.common);
  const alarms = $derived(live.now?.alarms.filter((alarm) => !alarm.caused_by).length ?? 0);
  const caller = $derived(session.me?.user ?? session.me?.key);
  let expanded = $state(false);
  let main = $state<HTMLElement>();

  function skip(event: MouseEvent) {
    event.preventDefault();
    main?.focus();
  }
</script>

<div class="frame">
  <a class="skip" href="#content" onclick={skip}>{t.skip}</a>
  <header>
    <a class="brand" href="#/"><Logo />Rookery</a>
    <div class="toggle">
      <Button aria-expanded={expanded} aria-controls="menu" onclick={() => (expanded = !expanded)}>
        {t.menu}
        {#if alarms > 0}<Badge tone="bad">{t.alarms(alarms)}</Badge>{/if}
      </Button>
    </div>
    <nav id="menu" class={{ expanded }} aria-label={t.pages}>
      {#each menu() as { name, parts } (name)}
        {const current = $derived((route.parts[0] ?? '') === (parts[0] ?? ''))}
        <a href={href(parts)} onclick={() => (expanded = false)} aria-current={current ? 'page' : undefined}>
          {language.texts[name].title}
          {#if name === 'overview' && alarms > 0}
            <Badge tone="bad">{alarms}<span class="hidden"> {t.alarms(alarms)}</span></Badge>
          {/if}
        </a>
      {/each}
    </nav>
  </header>
  <main id="content" tabindex="-1" bind:this={main}>
    <div role="status">
      {#if live.lost}
        <p class="warning trouble">{t.lost}</p>
      {:else if live.elsewhere}
        <p class="warning trouble">
          {t.elsewhere(live.home ?? new URL(home).host, live.elsewhere.name)}
          <a href={live.elsewhere.address + location.hash}>{t.openThere(live.elsewhere.name)}</a>
        </p>
      {/if}
    </div>
    {@render children()}
  </main>
  <footer>
    <Settings />
    <p class="who">
      {#if caller && session.role}
        <span>{t.signedInAs(caller, t.roles[session.role])}</span>
        {#if session.tenant}<Badge>{session.tenant}</Badge>{/if}
        <Button look="bare" onclick={() => session.signOut()}>{t.signOut}</Button>
      {:else}
        <span>{t.openAccess}</span>
      {/if}
    </p>
    {#if session.me?.version}<p class="soft">Rookery {session.me.version}</p>{/if}
  </footer>
  <div class="notices" role="status">
    <ul>
      {#each notices.list as notice (notice.id)}
        <li>
          {notice.text}
          <button type="button" aria-label={t.close} onclick={() => notices.remove(notice.id)}>×</button>
        </li>
      {/each}
    </ul>
  </div>
</div>

<style>
  .frame {
    display: grid;
    grid-template: 'header main' 1fr 'footer main' auto / 13.5rem minmax(0, 1fr);
    min-height: 100dvh;
  }
  .skip {
    position: absolute;
    top: -4rem;
    left: 0.5rem;
    z-index: 3;
    padding: 0.5rem 1rem;
    background: var(--surface);
  }
  .skip:focus {
    top: 0.5rem;
  }
  header,
  footer {
    padding: 1rem 0.75rem;
  }
  header {
    grid-area: header;
    position: sticky;
    top: 0;
    align-self: start;
  }
  .brand {
    display: flex;
    align-items: center;
    gap: 0.6rem;
    padding: 0 0.5rem;
    color: var(--ink);
    font-size: 1.15rem;
    font-weight: 700;
    text-decoration: none;
  }
  .toggle {
    display: none;
  }
  nav {
    display: grid;
    gap: 0.1rem;
    margin-top: 1.25rem;
  }
  nav a {
    display: flex;
    align-items: center;
    justify-content: space-between;
    gap: 0.5rem;
    padding: 0.4rem 0.75rem;
    color: var(--soft);
    font-weight: 550;
    text-decoration: none;
    border-radius: var(--radius);
  }
  nav a:hover {
    color: var(--ink);
    background: var(--raised);
  }
  nav a[aria-current] {
    color: var(--accent);
    background: var(--tint);
  }
  main {
    grid-area: main;
    width: 100%;
    max-width: 84rem;
    padding: 1.25rem 1.75rem 3rem 1rem;
    outline: none;
  }
  .trouble {
    margin-bottom: 1rem;
  }
  .trouble a {
    color: inherit;
  }
  footer {
    grid-area: footer;
    position: sticky;
    bottom: 0;
    display: grid;
    gap: 0.5rem;
    font-size: 0.87rem;
  }
  footer p {
    padding: 0 0.25rem;
    overflow-wrap: anywhere;
  }
  .who {
    color: var(--soft);
  }
  .notices {
    position: fixed;
    right: 1rem;
    bottom: 1rem;
    z-index: 2;
    max-width: min(26rem, calc(100vw - 2rem));
  }
  .notices ul {
    display: grid;
    gap: 0.5rem;
  }
  .notices li {
    display: flex;
    align-items: baseline;
    justify-content: space-between;
    gap: 0.75rem;
    padding: 0.6rem 1rem;
    color: var(--ground);
    background: var(--ink);
    border-radius: var(--radius);
    overflow-wrap: anywhere;
  }
  .notices button {
    padding: 0 0.25rem;
    font: inherit;
    color: inherit;
    background: none;
    border: 0;
    cursor: pointer;
  }
  @media (max-width: 720px) {
    .frame {
      grid-template: 'header' auto 'main' 1fr 'footer' auto / minmax(0, 1fr);
    }
    header {
      z-index: 1;
      display: grid;
      grid-template-columns: 1fr auto;
      padding: 0.4rem 1rem;
      background: var(--ground);
      border-bottom: 1px solid var(--line);
    }
    .brand {
      padding: 0;
    }
    .toggle {
      display: block;
    }
    nav {
      grid-column: 1 / -1;
      grid-template-columns: 1fr 1fr;
      margin-top: 0.5rem;
    }
    nav:not(.expanded) {
      display: none;
    }
    nav a {
      padding: 0.75rem;
    }
    main {
      padding: 1rem;
    }
    footer {
      position: static;
      padding: 1rem;
      border-top: 1px solid var(--line);
    }
  }
</style>
