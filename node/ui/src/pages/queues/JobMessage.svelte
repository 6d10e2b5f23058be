<script lang="ts">
  import { api } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import { Loaded } from '../../lib/ui';
  import StoredMessage from '../messages/StoredMessage.svelte';
  import type { Stored } from '../messages/types';

  let { route, facts }: { route: string; facts: [string, string][] } = $props();
  const whole = load((signal) => api.get<Stored>(route, {}, signal));
</script>

<div>
  <Loaded of={whole}>
    {#snippet children(message)}<StoredMessage {message} {facts} />{/snippet}
  </Loaded>
</div>
