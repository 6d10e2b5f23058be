<script lang="ts">
  import { home } from '../../lib/api';
  import { bytes, duration, none, number, time } from '../../lib/format';
  import { href } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { live, type LiveNode, type Snapshot } from '../../lib/live.svelte';
  import { sum } from './values';

  interface Figure {
    value: string;
    detail: string;
    warn?: boolean;
  }
  let { now }: { now: Snapshot } = $props();
  const t = $derived(language.texts.overview.figures);
  const expiries = $derived(language.texts.configuration.expiries);

  function budget(): Figure {
    const share = (node: LiveNode) => (node.backlog_bytes ?? 0) / (node.backlog_budget_bytes ?? 1);
    // Every node stores every message, so the fullest one sets the limit.
    const [node] = now.nodes.filter((node) => node.backlog_budget_bytes).sort((a, b) => share(b) - share(a));
    if (!node) return { value: none, detail: '' };
    return {
      value: `${number(100 * share(node))}%`,
      detail: t.used(bytes(node.backlog_bytes), bytes(node.backlog_budget_bytes), node.name),
      warn: now.alarms.some(({ code }) => code === 'backlog_budget'),
    };
  }

  function backup(): Figure {
    const archivedMs = now.archive?.periods.at(-1)?.until_ms ?? 0;
    const lastMs = Math.max(archivedMs, now.last_backup_ms ?? 0);
    if (lastMs === 0) return { value: t.nothing, detail: t.noBackup };
    return {
      value: t.ago(duration(Math.max(0, now.at_ms - lastMs) / 1000)),
      detail: lastMs === archivedMs ? t.archived : time(lastMs),
      warn: now.archive?.state === 'failing',
    };
  }

  function expiry(): Figure {
    if (!now.next_expiry) return { value: t.nothing, detail: t.noExpiry };
    const { expires_at_s, alarm_at_s, kind } = now.next_expiry;
    const nowS = now.at_ms / 1000;
    return {
      value: expires_at_s > nowS ? duration(expires_at_s - nowS) : expiries.expired,
      detail: expiries.kinds[kind] ?? kind,
      warn: nowS >= alarm_at_s,
    };
  }
</script>

{#snippet figure(title: string, link: string, { value, detail, warn }: Figure)}
  <a href={link} target={link.startsWith('#') ? undefined : '_blank'} class={{ warn }}>
    <span>{title}</span>
    <strong>{value}</strong>
    <small class="soft">{detail}</small>
  </a>
{/snippet}

<section aria-label={t.title}>
  {@render figure(t.online, href(['clients']), {
    value: number(sum(now.nodes, 'clients')),
    detail: t.sessions(number(now.cluster.sessions)),
  })}
  {@render figure(t.budget, href(['cluster']), budget())}
  {@render figure(t.backup, `${live.elsewhere?.address ?? home}ui/docs/how-to/backup.md`, backup())}
  {@render figure(t.expiry, href(['configuration', 'expiries']), expiry())}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: repeat(4, minmax(0, 1fr));
    gap: 1rem;
  }
  a {
    display: grid;
    align-content: start;
    padding: 0.7rem 1rem;
    text-decoration: none;
    background: var(--surface);
    border: 1px solid var(--line);
    border-radius: var(--radius);
    overflow-wrap: anywhere;
  }
  a:hover span {
    text-decoration: underline;
  }
  strong {
    color: var(--ink);
    font-size: 1.35rem;
    font-variant-numeric: tabular-nums;
  }
  .warn {
    border-color: var(--warn);
  }
  .warn strong {
    color: var(--warn);
  }
  @media (max-width: 1000px) {
    section {
      grid-template-columns: repeat(2, minmax(0, 1fr));
      gap: 0.5rem;
    }
    strong {
      font-size: 1.15rem;
    }
  }
</style>
