<script lang="ts">
  import Button from './Button.svelte';
  import Dialog from './Dialog.svelte';

  /** A button that asks for confirmation before it acts. */
  interface Props {
    label: string;
    title: string;
    /** The consequences. */
    text: string;
    danger?: boolean;
    disabled?: boolean;
    action: () => Promise<string | void>;
  }
  let { label, title, text, danger = true, disabled = false, action }: Props = $props();
  let open = $state(false);
</script>

<Button {disabled} onclick={() => (open = true)}>{label}…</Button>
<Dialog bind:open {title} confirm={label} {danger} {action}><p>{text}</p></Dialog>
