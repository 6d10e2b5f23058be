<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { visible } from '../../lib/payload';
  import { inChinese } from './translate';

  /** A node's description of an event, which may quote a client. */
  let { text }: { text: string } = $props();
  const translated = $derived(language.code === 'zh' ? inChinese(text) : undefined);
</script>

<span lang={translated ? undefined : 'en'}>{visible(translated ?? text)}</span>
