<script lang="ts">
  import { untrack } from 'svelte';
  import { api, path } from '../../lib/api';
  import { number, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { short, visible } from '../../lib/payload';
  import { Button, Confirm, Dialog, Empty, Listed, Panel, Table } from '../../lib/ui';
  import JobMessage from './JobMessage.svelte';
  import { failureText } from './failure';
  import type { DeadLetter } from './types';

  interface Props {
    name: string;
    /** All of the queue's dead letters, which may be more than are listed. */
    count: number;
    mayPurge: boolean;
    changed: () => void;
  }
  let { name, count, mayPurge, changed }: Props = $props();
  const t = $derived(language.texts.queues);
  const shared = $derived(language.texts.streams);
  const words = $derived(language.texts.messages);
  const all = $derived(path`queues/${name}/dead-letters`);
  const found = paged<DeadLetter>('dead_letters', (cursor, signal) => api.get(all, { cursor }, signal));
  let chosen = $state.raw<DeadLetter | null>(null);
  let inspecting = $state(false);
  let purging = $state(false);

  // The list is not polled, but it must not claim to be empty while the count says otherwise, or the reverse.
  $effect(() => {
    const isEmpty = count === 0;
    untrack(() => {
      if (!found.busy && isEmpty !== (found.items.length === 0)) found.reload();
    });
  });

  function reload() {
    found.reload();
    changed();
  }
  // A request that fails may still have handled some dead letters.
  async function redrive(route: string) {
    const { redriven } = await api.post<{ redriven: number }>(`${route}/redrive`).finally(reload);
    return t.redriven(number(redriven));
  }
  async function purge(route: string) {
    const { purged } = await api.delete<{ purged: number }>(route).finally(reload);
    return t.purgedDead(number(purged));
  }
  function inspect(letter: DeadLetter) {
    chosen = letter;
    inspecting = true;
  }
  function confirmPurge() {
    inspecting = false;
    purging = true;
  }
</script>

<Panel title={t.deadCount(number(count))} flush>
  {#snippet aside()}
    <Button onclick={reload}>{words.reload}</Button>
    <Confirm
      label={t.redriveAll}
      title={t.redriveAllTitle}
      text={t.redriveText(number(count))}
      danger={false}
      disabled={count === 0}
      action={() => redrive(all)}
    />
    {#if mayPurge}
      <Confirm
        label={t.purgeAll}
        title={t.purgeAllTitle}
        text={t.purgeDeadText(number(count))}
        disabled={count === 0}
        action={() => purge(all)}
      />
    {/if}
  {/snippet}
  <Listed of={found}>
    {#snippet children(letters)}
      <Table
        label={t.deadLetters}
        columns={[
          { title: words.topic },
          { title: t.reason },
          { title: t.attempts, number: true, wide: true },
          { title: t.failedAt, number: true, wide: true },
          { title: 'ID', number: true, wide: true },
          { title: words.action, number: true },
        ]}
        rows={letters}
        key={(letter) => letter.id}
      >
        {#snippet row(letter: DeadLetter)}
          <td class="mono" title={visible(letter.topic)}>{short(letter.topic)}</td>
          <td>{short(failureText(letter), 200)}</td>
          <td class="number wide">{number(letter.attempts)}</td>
          <td class="number wide">{time(letter.failed_ms)}</td>
          <td class="number wide">{letter.id}</td>
          <td class="number">
            <Button look="bare" onclick={() => inspect(letter)}>{shared.inspect}</Button>
          </td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}<Empty title={t.noDead}><p>{t.noDeadHelp}</p></Empty>{/snippet}
  </Listed>
</Panel>

{#if chosen}
  {const letter = $derived(chosen)}
  {const route = $derived(`${all}/${letter.id}`)}
  <Dialog
    bind:open={inspecting}
    title={short(letter.topic, 120)}
    confirm={t.redrive}
    action={() => redrive(route)}
  >
    <JobMessage
      {route}
      facts={[
        [t.reason, failureText(letter)],
        [t.attempts, number(letter.attempts)],
        [t.jobId, String(letter.job_id)],
        [t.enqueuedAt, time(letter.enqueued_ms)],
        [t.failedAt, time(letter.failed_ms)],
      ]}
    />
    {#if mayPurge}<p><Button onclick={confirmPurge}>{shared.purge}…</Button></p>{/if}
  </Dialog>
  <Dialog
    bind:open={purging}
    title={t.purgeOneTitle(letter.id)}
    confirm={shared.purge}
    danger
    action={() => purge(route)}
  >
    <p>{t.purgeOneText(short(letter.topic, 120))}</p>
  </Dialog>
{/if}
