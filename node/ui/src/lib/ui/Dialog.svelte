<script lang="ts">
  import type { Snippet } from 'svelte';
  import { Attempt } from '../attempt.svelte';
  import { language } from '../i18n/index.svelte';
  import Button from './Button.svelte';
  import Failure from './Failure.svelte';

  interface Props {
    open: boolean;
    title: string;
    /** The word on the button that does it: "Drain n2", not "OK". Without it there is only "Close". */
    confirm?: string;
    danger?: boolean;
    /** Does it. The dialog stays open, and says why, if this throws. Returns what the page then says, if anything. */
    action?: () => Promise<string | void>;
    children: Snippet;
  }
  let { open = $bindable(), title, confirm, danger = false, action, children }: Props = $props();
  const t = $derived(language.texts.common);
  const id = $props.id();
  let dialog = $state<HTMLDialogElement>();
  const attempt = new Attempt();

  // The browser gives the focus back to the button that opened it, if it is closed while it is still there.
  $effect(() => {
    if (open && !dialog?.open) {
      attempt.error = null;
      dialog?.showModal();
    } else if (!open) {
      dialog?.close();
    }
  });

  // The `close` event is asynchronous. Waiting for it would lose a request to reopen the dialog meanwhile.
  function close(): void {
    dialog?.close();
    open = false;
  }

  function submit(event: SubmitEvent) {
    event.preventDefault();
    if (!action || attempt.busy) return;
    void attempt.run(async () => {
      const done = await action();
      close();
      return done;
    });
  }
</script>

<dialog bind:this={dialog} aria-labelledby={id} onclose={() => (open = dialog?.open ?? false)}>
  {#if open}
    <form onsubmit={submit}>
      <h2 {id}>{title}</h2>
      <div class="stack content">{@render children()}</div>
      {#if attempt.error}<Failure error={attempt.error} />{/if}
      <footer class="row">
        <Button onclick={close}>{confirm ? t.cancel : t.close}</Button>
        {#if confirm}
          <Button type="submit" look={danger ? 'danger' : 'main'} busy={attempt.busy}>{confirm}</Button>
        {/if}
      </footer>
    </form>
  {/if}
</dialog>

<style>
  dialog {
    width: min(34rem, calc(100vw - 2rem));
    max-height: calc(100dvh - 2rem);
    padding: 0;
    overflow: auto;
    color: var(--ink);
    background: var(--surface);
    border: 1px solid var(--line);
    border-radius: calc(var(--radius) * 1.5);
    box-shadow: 0 1rem 3rem rgb(0 0 0 / 35%);
  }
  dialog::backdrop {
    background: rgb(8 14 18 / 55%);
  }
  form {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 1rem;
    padding: 1.25rem;
  }
  h2 {
    font-size: 1.2rem;
    overflow-wrap: anywhere;
  }
  .content {
    overflow-wrap: anywhere;
  }
  footer {
    justify-content: flex-end;
  }
</style>
