<script lang="ts">
  import { onDestroy } from 'svelte';
  import { bytes, number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { session } from '../../lib/session.svelte';
  import { Badge, Button, Input, Panel } from '../../lib/ui';
  import MqttFailure from './MqttFailure.svelte';
  import { tester } from './tester.svelte';
  import { LEVELS_MAX, TOPIC_LENGTH_MAX } from './traffic';
  import { BYTES_PER_S_MAX, MESSAGES_PER_S_MAX, watcher } from './watcher.svelte';

  let { selected }: { selected: string | null } = $props();
  const t = $derived(language.texts.messages);
  const view = $derived(watcher.view);
  const off = $derived(watcher.state === 'off');
  // 0x9E is how the node refuses a filter that would take messages from their consumers.
  const isConsuming = $derived(watcher.trouble?.code === 0x9e);
  let filter = $state('#');
  let showLogin = $state(false);
  const warnings = $derived(
    [
      watcher.halted === 'overload' && t.live.overload(number(MESSAGES_PER_S_MAX), bytes(BYTES_PER_S_MAX)),
      watcher.halted === 'hidden' && t.live.hidden,
      watcher.interrupted && t.live.interrupted,
      watcher.dropped > 0 && t.live.dropped(number(watcher.dropped)),
      view.traffic.untracked > 0 &&
        t.live.untracked(number(view.traffic.untracked), number(LEVELS_MAX), number(TOPIC_LENGTH_MAX)),
    ].filter(Boolean),
  );

  $effect(() => view.traffic.select(selected));
  $effect(() => {
    if (watcher.trouble?.kind === 'refused' && !isConsuming) showLogin = true;
  });
  onDestroy(() => watcher.reset());

  function toggle(event: SubmitEvent) {
    event.preventDefault();
    if (!off) watcher.stop();
    else watcher.start(filter);
  }
</script>

<Panel title={t.live.title}>
  {#snippet aside()}
    {#if watcher.state === 'on'}
      <span class="soft"> {t.live.topics(number(view.traffic.topics))}</span><span class="soft">
        {t.live.perSecond(number(view.traffic.messages.perSecond))}
      </span>
    {/if}
    <Badge tone={watcher.state === 'on' ? 'good' : 'quiet'}>{t.states[watcher.state]}</Badge>
  {/snippet}
  <form class="stack" onsubmit={toggle}>
    <div class="search">
      <Input
        label={t.live.filter}
        class="mono"
        required
        readonly={!off}
        error={isConsuming ? t.live.consuming : undefined}
        bind:value={filter}
      />
      <Button type="submit" look={off ? 'main' : 'plain'}>{off ? t.live.start : t.live.stop}</Button>
    </div>
    {#if watcher.trouble && !isConsuming}<MqttFailure error={watcher.trouble} />{/if}
    {#each warnings as warning, at (at)}<p class="warning" role="status">{warning}</p>{/each}
    {#if off}
      <details bind:open={showLogin}>
        <summary>{t.live.credentials}</summary>
        <div class="pair">
          <Input label={t.username} bind:value={tester.username} />
          <Input label={t.password} type="password" bind:value={tester.password} />
        </div>
        <p class="soft">
          {session.mayInCluster('admin') ? t.live.adminHint : `${t.loginHint} ${t.live.aclHint}`}
        </p>
      </details>
    {/if}
  </form>
</Panel>

<style>
  form {
    gap: 0.5rem;
  }
  .pair {
    margin-bottom: 0.25rem;
  }
</style>
