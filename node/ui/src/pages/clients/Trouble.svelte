<script lang="ts">
  import { untrack } from 'svelte';
  import { bytes, duration, number } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { short } from '../../lib/payload';
  import { session } from '../../lib/session.svelte';
  import Reason from '../events/Reason.svelte';
  import { causes } from './diagnose';
  import { refusedSubscriptions } from './refused';
  import type { Client } from './types';

  let { client }: { client: Client } = $props();
  const t = $derived(language.texts.clients);
  const found = $derived(causes(client));
  // Untracked, or each poll of the client would cancel a slow search.
  const refused = load(
    (signal) => untrack(() => refusedSubscriptions([client], client.id, Date.now(), signal)),
    5000,
  );
  const values = $derived({
    waiting: number(client.queued),
    size: bytes(client.queued_bytes),
    unsent: bytes(client.unsent_bytes),
    window: number(client.window),
    lost: number(client.dropped),
    left: client.expires_in_s === null ? null : duration(client.expires_in_s),
  });
</script>

{#if found.length > 0 || refused.value?.length}
  <ul aria-label={t.why}>
    {#each refused.value ?? [] as { kind, topics, text }, at (at)}
      <li class="bad">
        <strong>{t.refusedTitle}</strong>
        <code>{topics.map((topic) => short(topic)).join(', ')}</code>
        <p><Reason {text} /></p>
        <p>
          {t.refusedHelp}
          {#if kind === 'denial' && session.may('admin')}<a href={href(['access', 'rules'])}>
              {t.seeRules}
            </a>{/if}
        </p>
      </li>
    {/each}
    {#each found as cause (cause)}
      <li class={{ bad: cause === 'dropped', quiet: cause === 'catches_up' }}>
        <strong>{t.causes[cause].title}</strong>
        <p>{t.causes[cause].text(values)}</p>
        <p>{t.causes[cause].help}</p>
      </li>
    {/each}
    {#if session.may('operator')}
      <li class="more">
        {#if client.queued > 0}
          <a href={href(['clients', client.id], { tab: 'queue' })}>{t.seeQueue}</a>
        {/if}
        {#if session.tenant === null}<a href={href(['clients', client.id], { tab: 'trace' })}>
            {t.seeTrace}
          </a>{/if}
      </li>
    {/if}
  </ul>
{/if}

<style>
  ul {
    display: grid;
    gap: 0.5rem;
  }
  li {
    display: grid;
    gap: 0.15rem;
    padding: 0.8rem 1rem;
    background: var(--warn-tint);
    border-radius: var(--radius);
  }
  strong {
    color: var(--warn);
  }
  .bad {
    background: var(--bad-tint);
  }
  .bad strong {
    color: var(--bad);
  }
  .quiet {
    background: var(--raised);
  }
  .quiet strong {
    color: inherit;
  }
  .more {
    display: flex;
    flex-wrap: wrap;
    gap: 0.25rem 1.25rem;
    padding: 0.2rem 1rem;
    background: none;
  }
</style>
