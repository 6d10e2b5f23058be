<script lang="ts">
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { short } from '../../lib/payload';
  import { Dialog, Failure } from '../../lib/ui';
  import Whom from './Whom.svelte';
  import { count, kick } from './kick';
  import { targets, type Kind } from './targets';
  import type { Client } from './types';

  interface Props {
    open: boolean;
    client: Client;
    done: () => void;
  }
  let { open = $bindable(), client, done }: Props = $props();
  const t = $derived(language.texts.clients);
  const among = $derived(targets(client.id, client));
  let kind = $state<Kind>('client');
  let end = $state(false);
  // A client that is away has nothing but its session.
  const ends = $derived(end || !client.connected);
  const target = $derived(among.find((target) => target.kind === kind) ?? among[0]!);
  const value = $derived(target.value);
  const all = load(async () => (open && kind !== 'client' ? count({ kind, value }) : null));

  async function submit() {
    const clients = await kick(target, ends);
    done();
    if (target.kind !== 'client') return t.kickedAll(number(clients));
    return ends ? t.ended(short(client.id)) : t.kicked(short(client.id));
  }
</script>

<Dialog
  bind:open
  title={client.connected ? t.kickTitle : t.endTitle(short(client.id))}
  confirm={client.connected ? t.kick : t.endSession}
  danger={ends || kind !== 'client'}
  action={submit}
>
  {#if client.connected}
    <p>{t.kickText}</p>
    <Whom label={t.whom} {among} bind:kind />
    {#if all.error}<Failure error={all.error} />{/if}
    <p role="status" class={{ hidden: !all.value }}>
      {#if all.value}{t.kickCount(number(all.value.clients), all.value.more)}{/if}
    </p>
    <label class="row"><input type="checkbox" bind:checked={end} />{t.endToo}</label>
  {/if}
  {#if ends && kind === 'client'}<p>{t.endText(number(client.subscriptions), number(client.queued))}</p>{/if}
  {#if ends && kind !== 'client'}<p>{t.endAllText}</p>{/if}
</Dialog>
