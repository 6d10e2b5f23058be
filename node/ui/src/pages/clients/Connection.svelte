<script lang="ts">
  import { bytes, duration, none, number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { visible } from '../../lib/payload';
  import { Badge, Panel } from '../../lib/ui';
  import type { Client } from './types';

  let { client }: { client: Client } = $props();
  const t = $derived(language.texts.clients);
  const FOREVER = 0xffff_ffff;
  const session = $derived.by(() => {
    if (!client.persistent) return t.endsWithConnection;
    if (client.expiry_s === FOREVER) return t.keptForever;
    if (client.expires_in_s !== null) return t.endsIn(duration(client.expires_in_s));
    return t.keptFor(duration(client.expiry_s));
  });
  const traffic = (messages?: number | null, size?: number | null) =>
    typeof messages === 'number' ? t.traffic(number(messages), bytes(size)) : none;
  const throttled = $derived.by(() => {
    if (!client.throttled) return none;
    const { resource, for_ms } = client.throttled;
    return t.waitingFor(t.resources[resource] ?? resource, duration(for_ms / 1000));
  });
  /** What is known about the connection of a client that is away is nothing. */
  const connection = $derived(
    client.connected
      ? [
          [t.since, duration(client.connected_for_s)],
          [t.node, client.node ?? none],
          [t.address, client.address ?? none],
          [t.user, client.username === null ? t.noUser : visible(client.username)],
          [t.protocol, client.protocol ? `MQTT ${client.protocol}` : none],
          [t.listener, client.listener ?? none],
          [t.keepAlive, client.keep_alive_s === 0 ? t.noKeepAlive : duration(client.keep_alive_s)],
        ]
      : [],
  );
  const messages = $derived([
    ...(client.connected
      ? [
          [t.fromClient, traffic(client.messages_received, client.bytes_received)],
          [t.toClient, traffic(client.messages_sent, client.bytes_sent)],
          [t.inFlight, t.of(number(client.in_flight), number(client.window))],
          [t.unsent, bytes(client.unsent_bytes)],
          [t.behind, client.slow_ms ? duration(client.slow_ms / 1000) : t.keepsUp],
          [t.throttled, throttled],
        ]
      : []),
    [t.waiting, number(client.queued)],
    [t.lost, number(client.dropped)],
    [t.subscriptions, number(client.subscriptions)],
    [t.session, session],
  ]);
</script>

<div class="panels">
  <Panel title={t.connection}>
    {#snippet aside()}
      <Badge tone={client.connected ? 'good' : 'quiet'}>{client.connected ? t.connected : t.away}</Badge>
    {/snippet}
    {#if client.connected}
      <dl class="facts">
        {#each connection as [name, value] (name)}<dt>{name}</dt>
          <dd>{value}</dd>{/each}
      </dl>
    {:else}
      <p class="soft">{t.awayText}</p>
    {/if}
  </Panel>
  <Panel title={t.messages}>
    <dl class="facts">
      {#each messages as [name, value] (name)}<dt>{name}</dt>
        <dd>{value}</dd>{/each}
    </dl>
  </Panel>
</div>

<style>
  .panels {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(22rem, 100%), 1fr));
    gap: 1rem;
  }
</style>
