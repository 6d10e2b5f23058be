<script lang="ts">
  import { short } from '../../lib/payload';
  import { session } from '../../lib/session.svelte';
  import LastValue from './LastValue.svelte';
  import RetainedMessage from './RetainedMessage.svelte';
  import Subscribers from './Subscribers.svelte';

  let { topic }: { topic: string } = $props();
  /** A filter is in the tree because somebody subscribes to it. No message has it as its topic. */
  const isFilter = $derived(/(^|\/)[+#](\/|$)/.test(topic));
</script>

<div class="stack">
  <h2 class="mono">{short(topic, 300)}</h2>
  <LastValue {topic} />
  <Subscribers {topic} {isFilter} />
  {#if !isFilter && session.may('operator')}<RetainedMessage {topic} />{/if}
</div>

<style>
  h2 {
    font-size: 1.05rem;
  }
</style>
