<script lang="ts">
  import { home } from '../../lib/api';
  import { language } from '../../lib/i18n/index.svelte';
  import { live, type Alarm } from '../../lib/live.svelte';
  import { Badge, Words } from '../../lib/ui';
  import { alarmLinks } from './alarmLinks';

  let { alarms }: { alarms: Alarm[] } = $props();
  const t = $derived(language.texts.overview);
  const rank = ({ caused_by, severity }: Alarm) => (caused_by ? 2 : severity === 'critical' ? 0 : 1);
  const sorted = $derived([...alarms].sort((one, other) => rank(one) - rank(other)));
  const words = (alarm: Alarm) =>
    t.alarmWords[alarm.code]?.(alarm) ?? [
      alarm.text,
      t.advice[`${alarm.code}/${alarm.subject}`] ?? t.advice[alarm.code] ?? alarm.help,
    ];
  /** The node that served the dashboard may be the one that is down. */
  const manual = ({ docs }: Alarm) => `${live.elsewhere?.address ?? home}ui/${docs}`;
</script>

<section aria-label={t.alarms}>
  <ul>
    {#each sorted as alarm (`${alarm.code} ${alarm.node} ${alarm.text}`)}
      {@const [text, help] = words(alarm)}
      {@const causes = alarms.filter(({ code }) => code === alarm.caused_by)}
      <li class={alarm.severity}>
        <p>
          <strong><Words {text} /></strong>
          <Badge tone={alarm.severity === 'critical' ? 'bad' : 'warn'}>{t.severity[alarm.severity]}</Badge>
        </p>
        <p><Words text={help.charAt(0).toUpperCase() + help.slice(1)} /></p>
        <p class="row soft details">
          {#each alarmLinks(alarm.code, alarm.subject ?? '', alarm.node ?? undefined) as [label, href] (href)}
            <a class="target" {href}>{t.links[label]}</a>
          {/each}
          {#if causes.length > 0}<span>{t.causedBy(causes.map((cause) => words(cause)[0]))}</span>{/if}
          {#if alarm.nodes?.length}<span>{t.alarmNodes(alarm.nodes)}</span>{/if}
          {#if alarm.docs}<a href={manual(alarm)} target="_blank" hreflang="en">{t.manual}</a>{/if}
        </p>
      </li>
    {/each}
  </ul>
</section>

<style>
  ul {
    display: grid;
    gap: 0.5rem;
  }
  li {
    padding: 0.7rem 1rem;
    background: var(--surface);
    border: 1px solid var(--warn);
    border-radius: var(--radius);
    overflow-wrap: anywhere;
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
