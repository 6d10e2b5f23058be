<script lang="ts">
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Empty, Page } from '../lib/ui';
  import Listeners from './configuration/Listeners.svelte';
  import Running from './configuration/Running.svelte';

  const t = $derived(language.texts.configuration);
  const common = $derived(language.texts.common);
  const running = $derived(route.parts[1] === 'running');
  const tabs = $derived([
    { title: t.listeners, href: href(['configuration']), current: !running },
    { title: t.running, href: href(['configuration', 'running']), current: running },
  ]);
</script>

<Page
  title={t.title}
  lead={running ? t.runningLead : t.listenersLead}
  tabs={session.may('operator') ? tabs : undefined}
>
  {#if !running}
    <Listeners />
  {:else if session.may('operator')}
    <Running />
  {:else}
    <Empty title={common.needsRole(common.roles.operator)} />
  {/if}
</Page>
