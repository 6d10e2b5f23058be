<script lang="ts">
  import { request } from '../../lib/api';
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Dialog, Failure, Field } from '../../lib/ui';

  interface Props {
    open: boolean;
    done: () => void;
  }
  let { open = $bindable(), done }: Props = $props();
  const t = $derived(language.texts.flows);
  let text = $state('');
  let prune = $state(false);
  interface Changes {
    set: string[];
    unchanged: number;
    removed: string[];
    discarded: number;
    reevaluated: number;
  }
  async function send(dry_run: boolean, signal?: AbortSignal): Promise<Changes> {
    const query = { prune, dry_run };
    return (await request('PUT', 'flows.toml', { query, body: text, signal })).json();
  }
  /** What the file would change. */
  const changes = load(async (signal) => (text ? send(true, signal) : null));

  $effect(() => {
    if (!open) text = '';
  });

  async function read(event: Event) {
    text = (await (event.currentTarget as HTMLInputElement).files?.[0]?.text()) ?? '';
  }
  async function submit() {
    const { set, removed } = await send(false);
    done();
    return t.imported(set.length, removed.length);
  }
</script>

<Dialog bind:open title={t.import} confirm={t.importNow} action={submit}>
  <p>{t.importText}</p>
  <Field label={t.importFile}>
    {#snippet children(field)}<input
        {...field}
        type="file"
        accept=".toml,text/plain"
        required
        onchange={read}
      />{/snippet}
  </Field>
  <label class="row"><input type="checkbox" bind:checked={prune} />{t.prune}</label>
  {#if changes.error}
    <Failure error={changes.error} />
  {:else if changes.value}
    {const { set, unchanged, removed, discarded, reevaluated } = $derived(changes.value)}
    <div role="status">
      <p>{t.wouldSet(set.length, unchanged)}</p>
      {#if set.length > 0}<p class="mono">{set.slice(0, 50).join(', ')}</p>{/if}
      {#if removed.length > 0}
        <p class="bad">{t.wouldRemove(removed.length)}</p>
        <p class="mono">{removed.slice(0, 50).join(', ')}</p>
      {/if}
      {#if discarded > 0}<p class="bad">{t.wouldDiscard(number(discarded))}</p>{/if}
      {#if reevaluated > 0}<p class="bad">{t.wouldReevaluate(number(reevaluated))}</p>{/if}
    </div>
  {/if}
</Dialog>

<style>
  .bad {
    color: var(--bad);
  }
</style>
