<script lang="ts">
  import { bytes, duration, none, number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import type { LiveNode } from '../../lib/live.svelte';
  import { session } from '../../lib/session.svelte';
  import { Badge, Button } from '../../lib/ui';
  import type { Deed, Member } from './members';

  interface Props {
    member: Member;
    live?: LiveNode;
    /** The URL of its TLS listener, shown if it has no plaintext one. */
    tlsUrl?: string;
    /** The cluster has no other node. */
    only: boolean;
    choose: (deed: Deed) => void;
    undrain: () => void;
  }
  let { member, live, tlsUrl, only, choose, undrain }: Props = $props();
  const t = $derived(language.texts.cluster);
  const up = $derived(member.state === 'up');
  /** A new leader does not know how far a dead node got, and reports the whole log. */
  const lag = $derived(up || member.applied > 0 ? (live?.log_lag ?? member.lag) : 0);
  const facts = $derived([
    { name: t.address, value: member.mqtt_addr || tlsUrl || none, mono: true },
    { name: t.version, value: [member.version, member.commit].filter(Boolean).join('+') || none },
    { name: t.clients, value: number(live?.clients) },
    { name: t.disk, value: bytes(live?.disk_free_bytes) },
    {
      name: t.budget,
      value: live?.backlog_budget_bytes
        ? `${bytes(live.backlog_bytes)} / ${bytes(live.backlog_budget_bytes)}`
        : none,
    },
    { name: t.lag, value: lag > 0 ? t.entries(number(lag)) : up ? t.upToDate : none },
  ]);
</script>

<li>
  <div class="name">
    <h2>{member.name}</h2>
    <Badge tone={up ? 'good' : 'bad'}>{up ? t.up : t.down}</Badge>
    {#if member.leader}<Badge tone="accent">{t.leader}</Badge>{/if}
    {#if member.role === 'learner'}<Badge>{t.learner}</Badge>{/if}
    {#if member.draining}<Badge tone="warn">{t.draining}</Badge>{/if}
    {#if !up && member.heard_s_ago}<span class="soft">{t.heard(duration(member.heard_s_ago))}</span>{/if}
  </div>
  <dl>
    {#each facts as fact (fact.name)}
      <div>
        <dt>{fact.name}</dt>
        <dd class={{ mono: fact.mono }}>{fact.value}</dd>
      </div>
    {/each}
  </dl>
  {#if member.trouble}<p class="trouble" lang="en">{member.trouble}</p>{/if}
  {#if session.may('operator')}
    <div class="row">
      {#if up && member.draining}
        <Button onclick={undrain}>{t.undrain}</Button>
      {:else if up}
        <Button onclick={() => choose('drain')}>{t.drain}</Button>
      {/if}
      {#if up && !member.leader && member.role === 'voter'}
        <Button onclick={() => choose('lead')}>{t.makeLeader}</Button>
      {/if}
      {#if session.may('admin') && !only}
        <Button onclick={() => choose('remove')}>{t.remove}</Button>
      {/if}
    </div>
  {/if}
</li>

<style>
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 0.75rem;
    padding: 0.9rem 1rem;
    background: var(--surface);
    border: 1px solid var(--line);
    border-radius: var(--radius);
  }
  .name {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 0.4rem;
  }
  h2 {
    margin-right: 0.4rem;
    font-size: 1.15rem;
    overflow-wrap: anywhere;
  }
  dl {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(9rem, 1fr));
    gap: 0.5rem 1rem;
  }
  dt {
    font-size: 0.87rem;
  }
  .trouble {
    color: var(--bad);
    overflow-wrap: anywhere;
  }
</style>
