<script lang="ts">
  import { Attempt } from '../../lib/attempt.svelte';
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { Button, Failure } from '../../lib/ui';
  import { cleared } from './cleared.svelte';

  /** Called when the messages are there again. */
  let { done }: { done: () => void } = $props();
  const t = $derived(language.texts.messages);
  const attempt = new Attempt();

  async function undo() {
    const all = cleared.messages.length;
    const back = await cleared.bringBack();
    done();
    return back === all ? t.allBack(number(back)) : t.someBack(number(back), number(all));
  }
</script>

<div role="status" class={{ hidden: cleared.messages.length === 0 }}>
  {#if cleared.messages.length > 0}
    <div class="row undo">
      <span>{t.cleared(cleared.messages.length, number(cleared.messages.length))}</span>
      <Button busy={attempt.busy} onclick={() => attempt.run(undo)}>{t.bringBack}</Button>
      <Button look="bare" disabled={attempt.busy} onclick={() => cleared.forget()}>{t.forget}</Button>
    </div>
  {/if}
</div>
{#if attempt.error}<Failure error={attempt.error} />{/if}

<style>
  .undo {
    padding: 0.6rem 1rem;
    background: var(--tint);
    border-radius: var(--radius);
  }
</style>
