<script lang="ts">
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { short } from '../../lib/payload';
  import { label, type Sparkplug } from '../../lib/sparkplug';
  import { Badge, Facts } from '../../lib/ui';

  const METRICS_MAX = 500;
  const VALUE_LENGTH_MAX = 2000;

  let { decoded }: { decoded: Sparkplug } = $props();
  const t = $derived(language.texts.messages.sparkplug);
  const metrics = $derived(decoded.metrics.slice(0, METRICS_MAX));
  const facts = $derived.by(() => {
    const rows: [string, string][] = [
      [t.timestamp, decoded.timestamp],
      [t.seq, decoded.seq],
      ['UUID', short(decoded.uuid)],
      [t.body, decoded.body],
    ];
    return rows.filter(([, value]) => value);
  });
</script>

{#if metrics.length > 0}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
  <ul aria-label={t.metrics} tabindex="0">
    {#each metrics as metric, at (at)}
      {const details = $derived([
        metric.type,
        metric.name && metric.alias && `#${metric.alias}`,
        metric.timestamp !== decoded.timestamp && metric.timestamp,
        short(metric.properties, VALUE_LENGTH_MAX),
      ])}
      <li>
        <strong class="mono">{short(label(metric), 200)}</strong>
        <span class="mono">{short(metric.value, VALUE_LENGTH_MAX)}</span>
        <span class="mono soft details">
          {details.filter(Boolean).join(' · ')}
          {#if metric.historical}<Badge>{t.historical}</Badge>{/if}
        </span>
      </li>
    {/each}
  </ul>
{/if}
{#if decoded.metrics.length > METRICS_MAX}<p class="soft">{t.firstMetrics(number(METRICS_MAX))}</p>{/if}
{#if metrics.some(({ name }) => !name)}<p class="soft">{t.noBirth}</p>{/if}
<Facts rows={facts} />

<style>
  ul {
    max-height: 24rem;
    margin: 0.5rem 0;
    padding: 0 0.75rem;
    overflow: auto;
    list-style: none;
    background: var(--raised);
    border-radius: var(--radius);
  }
  li {
    display: grid;
    grid-template-columns: minmax(0, 2fr) minmax(0, 3fr);
    gap: 0 1rem;
    padding: 0.4rem 0;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  strong {
    font-weight: 600;
  }
  .details {
    grid-column: 1 / -1;
    font-size: 0.8rem;
  }
</style>
