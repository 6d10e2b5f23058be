<script lang="ts">
  import { api, path } from '../lib/api';
  import { Attempt } from '../lib/attempt.svelte';
  import { language } from '../lib/i18n/index.svelte';
  import { live } from '../lib/live.svelte';
  import { load } from '../lib/load.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Dialog, Failure, Loaded, Page, Panel } from '../lib/ui';
  import AddNode from './cluster/AddNode.svelte';
  import DeedDialog from './cluster/DeedDialog.svelte';
  import MemberRow from './cluster/MemberRow.svelte';
  import Memory from './cluster/Memory.svelte';
  import type { Cluster, Deed, Member } from './cluster/members';

  const t = $derived(language.texts.cluster);
  /** Changes when a node comes, goes, leads or drains. */
  const shape = $derived(
    live.now?.nodes.map(({ name, up, leader, draining }) => [name, up, leader, draining]).join(';'),
  );
  const cluster = load((signal) => {
    void shape;
    return api.get<Cluster>('cluster', {}, signal);
  }, 2000);
  const listeners = load((signal) => {
    void shape;
    return api.get<{ listeners: { node: string; url?: string }[] }>('listeners', {}, signal);
  });
  const tlsUrl = ({ name }: Member) =>
    listeners.value?.listeners.find(({ node, url }) => node === name && url?.startsWith('mqtts:'))?.url;
  const lead = $derived.by(() => {
    const members = cluster.value?.members;
    if (!members) return;
    const voters = members.filter((member) => member.role === 'voter');
    const up = voters.filter((member) => member.state === 'up').length;
    return t.lead(members.length, voters.length, up - Math.floor(voters.length / 2) - 1);
  });
  let adding = $state(false);
  let chosen = $state.raw<{ deed: Deed; member: Member } | null>(null);
  const attempt = new Attempt();

  const undrain = (member: Member) =>
    attempt.run(async () => {
      await api.post(path`nodes/${member.name}/undrain`);
      cluster.reload();
      return t.undrained(member.name);
    });
</script>

<Page title={t.title} {lead}>
  {#snippet actions()}
    {#if session.may('admin')}<Button look="main" onclick={() => (adding = true)}>{t.add}</Button>{/if}
  {/snippet}
  {#if attempt.error}<Failure error={attempt.error} />{/if}
  <Loaded of={cluster}>
    {#snippet children(cluster)}
      {#if !cluster.leader}
        <Panel title={t.noLeader}><p>{t.noLeaderText}</p></Panel>
      {:else if cluster.alone}
        <p class="soft">{t.alone}</p>
      {/if}
      <ul class="members" aria-label={t.members}>
        {#each cluster.members as member (member.id)}
          <MemberRow
            {member}
            live={live.now?.nodes.find((node) => node.name === member.name)}
            tlsUrl={tlsUrl(member)}
            only={cluster.members.length === 1}
            choose={(deed) => (chosen = { deed, member })}
            undrain={() => undrain(member)}
          />
        {/each}
      </ul>
    {/snippet}
  </Loaded>
  <Memory nodes={live.now?.nodes ?? []} />
</Page>

<Dialog bind:open={adding} title={t.addTitle}><AddNode /></Dialog>
{#if chosen}
  <DeedDialog
    {...chosen}
    clients={live.now?.nodes.find((node) => node.name === chosen?.member.name)?.clients}
    close={() => {
      chosen = null;
      cluster.reload();
    }}
  />
{/if}

<style>
  .members {
    display: grid;
    gap: 0.75rem;
  }
</style>
