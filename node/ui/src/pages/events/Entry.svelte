<script lang="ts">
  import { duration, number, time } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { short, visible } from '../../lib/payload';
  import { Badge } from '../../lib/ui';
  import { alarmLinks } from '../overview/alarmLinks';
  import Reason from './Reason.svelte';
  import { sentence } from './sentence';
  import type { LogEvent } from './types';

  let { event }: { event: LogEvent } = $props();
  const t = $derived(language.texts.events);
  const tones = { refusal: 'bad', denial: 'bad', drop: 'warn', alarm: 'warn', admin: 'quiet' } as const;
  const { kind, action, subject, first_ms, last_ms } = $derived(event);
  const parts = $derived(sentence(event));
  const hasText = $derived(!['{}', 'null', '""'].includes(event.text));
  const atMs = $derived(kind === 'alarm' ? first_ms : last_ms);
  const isClient = $derived(
    kind === 'drop' ? !/^\$(share|queue|stream|flow)\//.test(subject) : !action.endsWith('_throttled'),
  );
</script>

<li>
  <time datetime={new Date(atMs).toISOString()}>{time(atMs)}</time>
  <span><Badge tone={tones[kind]}>{t.kinds[kind] ?? kind}</Badge></span>
  <div>
    <p class="row">
      {#if subject && kind !== 'alarm'}
        {#if isClient}
          <a class="mono" href={href(['clients', subject])}>{short(subject)}</a>
        {:else}
          <code>{short(subject)}</code>
        {/if}
      {/if}
      {#if parts}
        <!-- prettier-ignore -->
        <span>{#each parts as { text, isValue }, at (at)}{#if isValue}<code><bdi>{short(text, 200)}</bdi></code>{:else}{text}{/if}{/each}</span>
      {:else}
        <strong>{t.actions[action] ?? action}</strong>
      {/if}
      {#if event.topics.length > 0}<code>{event.topics.map((topic) => short(topic)).join(', ')}</code>{/if}
      {#if kind === 'alarm'}
        {const lasted = $derived(duration((last_ms - first_ms) / 1000))}
        <Badge tone={event.active ? 'bad' : 'good'}>
          {event.active ? t.active(lasted) : t.cleared(lasted)}
        </Badge>
      {:else if event.count > 1}
        <Badge>×{number(event.count)}</Badge>
      {/if}
    </p>
    {#if !parts && hasText}<p><Reason text={event.text} /></p>{/if}
    {#if event.error}
      <p class="error">{parts ? '' : `${language.texts.common.failed}: `}<Reason text={event.error} /></p>
    {/if}
    <p class="row soft">
      {#each kind === 'alarm' ? alarmLinks(action, subject, event.nodes[0]) : [] as [label, href] (href)}
        <a {href}>{language.texts.overview.links[label]}</a>
      {/each}
      {#if event.user}<span>
          {kind === 'admin' ? t.caller : t.user} <code>{visible(event.user)}</code>
        </span>{/if}
      {#if event.address}<code>{event.address}</code>{/if}
      <span>{event.nodes.join(', ')}</span>
      {#if atMs - first_ms >= 1000}<span>{t.since(time(first_ms))}</span>{/if}
    </p>
    {#if parts && hasText}
      <details class="soft">
        <summary>{t.arguments}</summary>
        <code>{action} {visible(event.text)}</code>
      </details>
    {/if}
  </div>
</li>

<style>
  li {
    display: grid;
    grid-column: 1 / -1;
    grid-template-columns: subgrid;
    gap: 0 1rem;
    align-items: baseline;
    padding: 0.5rem 1rem;
  }
  li:not(:first-child) {
    border-top: 1px solid var(--line);
  }
  time {
    font-variant-numeric: tabular-nums;
  }
  div {
    overflow-wrap: anywhere;
  }
  .row {
    align-items: baseline;
    gap: 0 0.75rem;
  }
  .soft {
    font-size: 0.87rem;
  }
  .error {
    color: var(--bad);
  }
  @media (max-width: 720px) {
    li {
      display: flex;
      flex-wrap: wrap;
    }
    div {
      flex-basis: 100%;
    }
  }
</style>
