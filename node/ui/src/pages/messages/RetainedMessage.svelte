<script lang="ts">
  import { api, path } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { duration } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Button, Empty, Failure, Loaded, Panel } from '../../lib/ui';
  import StoredMessage from './StoredMessage.svelte';
  import Undo from './Undo.svelte';
  import { cleared } from './cleared.svelte';
  import type { RetainedMessage, RetainedPage } from './types';

  let { topic }: { topic: string } = $props();
  const t = $derived(language.texts.messages);
  const message = load(async (signal): Promise<RetainedMessage | null> => {
    // A topic is a filter too. A listing without the message is no error, as the message's own address would be.
    const query = { filter: topic, payloads: true };
    const page = await api.get<RetainedPage<RetainedMessage>>('retained', query, signal);
    return page.messages[0] ?? null;
  });
  const attempt = new Attempt();

  const remove = (found: RetainedMessage) =>
    attempt.run(async () => {
      await api.delete(path`retained/${found.topic}`);
      cleared.keep(topic, [found]);
      message.reload();
    });
</script>

<Panel title={t.retainedMessage}>
  {#snippet aside()}
    {const found = $derived(message.value)}
    {#if found}<Button busy={attempt.busy} onclick={() => remove(found)}>{t.remove}</Button>{/if}
  {/snippet}
  <Undo done={() => message.reload()} />
  {#if attempt.error}<Failure error={attempt.error} />{/if}
  <Loaded of={message}>
    {#snippet children(message)}
      {#if message}
        {const expiry = $derived(message.expires_in_s)}
        <StoredMessage {message} facts={expiry === null ? [] : [[t.expires, duration(expiry)]]} />
      {:else}
        <Empty title={t.noRetained} />
      {/if}
    {/snippet}
  </Loaded>
</Panel>
