<script lang="ts">
  import type { Query } from '../../lib/href';
  import { language } from '../../lib/i18n/index.svelte';
  import { live } from '../../lib/live.svelte';
  import { route } from '../../lib/route.svelte';
  import { session } from '../../lib/session.svelte';
  import { Field, Input } from '../../lib/ui';
  import Keys from './Keys.svelte';

  const t = $derived(language.texts.configuration);
  const node = $derived(route.query.get('node') ?? live.elsewhere?.name ?? session.me?.name ?? '');
  const find = $derived(route.query.get('find') ?? '');
  const all = $derived(route.query.has('all'));
  const names = $derived(live.now?.nodes.map(({ name }) => name) ?? [node]);

  function set(change: Query) {
    route.go(route.parts, { ...Object.fromEntries(route.query), ...change }, { replace: true });
  }
</script>

<div class="pair" role="search">
  <Field label={t.node}>
    {#snippet children(field)}
      <select {...field} bind:value={() => node, (node) => set({ node })}>
        {#each names as name (name)}<option>{name}</option>{/each}
      </select>
    {/snippet}
  </Field>
  <Input label={t.search} type="search" bind:value={() => find, (find) => set({ find })} />
</div>
<label class="row">
  <input
    type="checkbox"
    disabled={find !== ''}
    bind:checked={() => all || find !== '', (all) => set({ all: all ? 1 : undefined })}
  />
  {t.showDefaults}
</label>
<!-- Keyed, so that one node's values never appear under another's name. -->
{#key node}<Keys {node} {find} {all} />{/key}
