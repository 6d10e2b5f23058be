<script lang="ts">
  import type { Snippet } from 'svelte';
  import { api, path } from '../../lib/api';
  import { language } from '../../lib/i18n/index.svelte';
  import { route } from '../../lib/route.svelte';
  import { Dialog, Field, Input } from '../../lib/ui';
  import { lines } from '../access/groups';

  interface Props {
    kind: 'streams' | 'queues';
    /** Without it, the dialog creates a stream or queue. */
    existing?: { name: string; filters: string[] };
    /** The rest of the configuration, which `children` edit. */
    settings: object;
    /** Like `settings`, but sent only if set. */
    options: object;
    close: () => void;
    children: Snippet;
  }
  let { kind, existing, settings, options, close, children: fields }: Props = $props();
  const t = $derived(language.texts.streams);
  const own = $derived(language.texts[kind]);
  let name = $state('');
  let typed = $state<string>();

  async function save() {
    // Filters may contain outer spaces and line breaks, which would not survive the text area.
    const filters = typed === undefined ? existing?.filters : lines(typed);
    const enabled = Object.entries(options).filter(([, value]) => value || value === 0);
    const config = { filters, ...settings, ...Object.fromEntries(enabled) };
    if (existing) {
      await api.put(path`${kind}/${existing.name}`, config);
      return t.saved;
    }
    await api.post(kind, { name, ...config });
    route.go([kind, name]);
  }
</script>

<Dialog
  bind:open={() => true, (open) => open || close()}
  title={existing ? t.editTitle(existing.name) : own.add}
  confirm={existing ? t.save : t.create}
  action={save}
>
  {#if !existing}<Input label={t.name} class="mono" required bind:value={name} />{/if}
  <Field label={t.filters} hint={own.filtersHint}>
    {#snippet children(field)}
      <textarea
        {...field}
        class="mono"
        rows="2"
        spellcheck="false"
        required
        bind:value={() => typed ?? existing?.filters.join('\n') ?? '', (text) => (typed = text)}></textarea>
    {/snippet}
  </Field>
  {@render fields()}
</Dialog>
