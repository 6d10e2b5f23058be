<script lang="ts">
  import { api, path } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { language } from '../../lib/i18n/index.svelte';
  import type { Qos } from '../../lib/mqtt/packets';
  import { paged } from '../../lib/paged.svelte';
  import { visible } from '../../lib/payload';
  import { session } from '../../lib/session.svelte';
  import { Button, Dialog, Empty, Failure, Input, Listed, Panel, QosField, Table } from '../../lib/ui';
  import type { Subscription } from './types';

  let { id }: { id: string } = $props();
  const t = $derived(language.texts.clients);
  const found = paged<Subscription>('subscriptions', (cursor, signal) =>
    api.get(path`clients/${id}/subscriptions`, { cursor }, signal),
  );
  let filter = $state('');
  let qos = $state<Qos>(1);
  let leaving = $state<string>();
  const attempt = new Attempt();

  /** The answer has the filter without placeholders. */
  type Made = { subscriptions: { filter: string; result: string }[] };

  function add(event: SubmitEvent) {
    event.preventDefault();
    const body = { subscriptions: [{ filter, qos }] };
    void attempt.run(async () => {
      const { subscriptions } = await api.post<Made>(path`clients/${id}/subscriptions`, body);
      const [made] = subscriptions;
      if (made?.result === 'refused') throw new Error(t.tooManySubscriptions);
      // The client's node makes it in a moment.
      if (made?.result === 'passed_on') setTimeout(() => found.reload(), 500);
      filter = '';
      found.reload();
      return t.subscribed(made?.filter ?? '');
    });
  }
  async function unsubscribe(filter: string) {
    await api.delete(path`clients/${id}/subscriptions`, { filter });
    found.reload();
    return t.unsubscribed(filter);
  }
  /** A shared subscription loses its queue with its last member, so leaving one needs confirmation. */
  function remove(filter: string) {
    if (filter.startsWith('$share/')) leaving = filter;
    else void attempt.run(() => unsubscribe(filter));
  }
  /** What a subscription asks for besides its QoS. */
  const options = (subscription: Subscription) =>
    [
      subscription.no_local ? t.noLocal : '',
      subscription.retain_as_published ? t.retainAsPublished : '',
      subscription.retain_handling === 2 ? t.noRetained : '',
    ]
      .filter(Boolean)
      .join(', ');
</script>

{#if session.may('operator')}
  <Panel title={t.subscribeIt}>
    <form onsubmit={add}>
      <Input
        label={t.filter}
        hint={t.subscribeHint}
        class="mono"
        required
        placeholder="news/#"
        bind:value={filter}
      />
      <QosField bind:value={qos} />
      <Button type="submit" busy={attempt.busy}>{t.subscribe}</Button>
    </form>
  </Panel>
{/if}
{#if attempt.error}<Failure error={attempt.error} />{/if}
<Panel flush>
  <Listed of={found}>
    {#snippet children(subscriptions)}
      <Table
        label={t.subscriptions}
        columns={[
          { title: t.filter },
          { title: 'QoS', number: true },
          { title: t.madeBy, wide: true },
          { title: t.options, wide: true },
          { title: t.action, number: true },
        ]}
        rows={subscriptions}
        key={(subscription) => subscription.filter}
      >
        {#snippet row(subscription: Subscription)}
          <td class="mono">{visible(subscription.filter)}</td>
          <td class="number">{subscription.qos}</td>
          <td class="wide">{t.makers[subscription.made_by ?? 'client']}</td>
          <td class="wide soft">{options(subscription)}</td>
          <td class="number">
            {#if session.may('operator')}
              <Button
                look="bare"
                disabled={attempt.busy}
                aria-label={t.removeFilter(subscription.filter)}
                onclick={() => remove(subscription.filter)}
              >
                {t.remove}
              </Button>
            {/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}<Empty title={t.noSubscriptions} />{/snippet}
  </Listed>
</Panel>

{#if leaving}
  {const shared = $derived(leaving)}
  <Dialog
    bind:open={() => true, (open) => open || (leaving = undefined)}
    title={t.removeFilter(visible(shared))}
    confirm={t.remove}
    danger
    action={() => unsubscribe(shared)}
  >
    <p>{t.removeSharedText}</p>
  </Dialog>
{/if}

<style>
  form {
    display: grid;
    grid-template-columns: minmax(0, 1fr) 5rem auto;
    align-items: start;
    gap: 0.75rem;
  }
  form > :global(:last-child) {
    margin-top: 1.75rem;
  }
</style>
