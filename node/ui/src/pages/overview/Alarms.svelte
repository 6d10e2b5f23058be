<script lang="ts">
  import { home } from '../../lib/api';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { live, type Alarm } from '../../lib/live.svelte';
  import { visible } from '../../lib/payload';
  import { Badge, Words } from '../../lib/ui';
  import { alarmLinks } from './alarmLinks';

  interface Props {
    alarms: Alarm[];
    /** Bounds the height: several alarms take a line each, and the rest are on the page of alarms. */
    brief?: boolean;
  }
  let { alarms, brief = false }: Props = $props();
  const BRIEF_MAX = 3;
  const t = $derived(language.texts.overview);
  const rank = ({ caused_by, severity }: Alarm) => (caused_by ? 2 : severity === 'critical' ? 0 : 1);
  const sorted = $derived([...alarms].sort((one, other) => rank(one) - rank(other)));
  const shown = $derived(brief ? sorted.slice(0, BRIEF_MAX) : sorted);
  const collapses = $derived(brief && alarms.length > 2);
  const words = (alarm: Alarm) =>
    t.alarmWords[alarm.code]?.(alarm) ?? [
      alarm.text,
      t.advice[`${alarm.code}/${alarm.subject}`] ?? t.advice[alarm.code] ?? alarm.help,
    ];
  /** The node that served the dashboard may be the one that is down. */
  const manual = ({ docs }: Alarm) => `${live.elsewhere?.address ?? home}ui/${docs}`;
</script>

{#snippet headline(alarm: Alarm)}
  <strong><Words text={visible(words(alarm)[0])} /></strong>
  <Badge tone={alarm.severity === 'critical' ? 'bad' : 'warn'}>{t.severity[alarm.severity]}</Badge>
{/snippet}

{#snippet advice(alarm: Alarm)}
  {const help = $derived(words(alarm)[1])}
  {const causes = $derived(alarms.filter(({ code }) => code === alarm.caused_by))}
  <p><Words text={help.charAt(0).toUpperCase() + help.slice(1)} /></p>
  <p class="row soft details">
    {#each alarmLinks(alarm.code, alarm.subject ?? '', alarm.node ?? undefined) as [label, href] (href)}
      <a class="target" {href}>{t.links[label]}</a>
    {/each}
    {#if causes.length > 0}<span>{t.causedBy(causes.map((cause) => words(cause)[0]))}</span>{/if}
    {#if alarm.nodes?.length}<span>{t.alarmNodes(alarm.nodes)}</span>{/if}
    {#if alarm.docs}<a href={manual(alarm)} target="_blank" hreflang="en">{t.manual}</a>{/if}
  </p>
{/snippet}

<section aria-label={t.alarms}>
  <ul class={{ collapses }}>
    <!-- Not keyed by the text, whose figures change: that would close an expanded alarm. -->
    {#each shown as alarm, at (`${at} ${alarm.code} ${alarm.node} ${alarm.subject}`)}
      <li class={alarm.severity}>
        {#if collapses}
          <details open={at === 0}>
            <summary><span>{@render headline(alarm)}</span></summary>
            {@render advice(alarm)}
          </details>
        {:else}
          <p>{@render headline(alarm)}</p>
          {@render advice(alarm)}
        {/if}
      </li>
    {/each}
  </ul>
  {#if shown.length < alarms.length}
    <p class="all">
      <a href={href(['events', 'alarms'])}>{language.texts.events.allAlarms(alarms.length)}</a>
    </p>
  {/if}
</section>

<style>
  ul {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 0.5rem;
  }
  li {
    padding: 0.7rem 1rem;
    background: var(--surface);
    border: 1px solid var(--warn);
    border-radius: var(--radius);
    overflow-wrap: anywhere;
  }
  .collapses {
    gap: 0.25rem;
  }
  .collapses li {
    padding-block: 0.35rem;
  }
  summary {
    cursor: pointer;
  }
  details:not([open]) summary {
    white-space: nowrap;
  }
  details:not([open]) summary > span {
    display: inline-flex;
    align-items: baseline;
    gap: 0.5rem;
    max-width: calc(100% - 1.25rem);
  }
  details:not([open]) strong {
    overflow: hidden;
    text-overflow: ellipsis;
  }
  .all {
    margin-top: 0.35rem;
  }
  .details {
    gap: 0 1.5rem;
    font-size: 0.87rem;
  }
  .target {
    font-weight: 600;
  }
  .critical {
    border-color: var(--bad);
  }
</style>
