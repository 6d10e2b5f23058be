<script lang="ts">
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Empty, Page } from '../lib/ui';
  import Expiries from './configuration/Expiries.svelte';
  import Listeners from './configuration/Listeners.svelte';
  import Running from './configuration/Running.svelte';

  const t = $derived(language.texts.configuration);
  const common = $derived(language.texts.common);
  const part = $derived(route.parts[1]);
  const tabs = $derived([
    { title: t.listeners, href: href(['configuration']), current: !part },
    { title: t.expiries.title, href: href(['configuration', 'expiries']), current: part === 'expiries' },
    ...(session.may('operator')
      ? [{ title: t.running, href: href(['configuration', 'running']), current: part === 'running' }]
      : []),
  ]);
  const lead = $derived(!part ? t.listenersLead : part === 'expiries' ? t.expiries.lead : t.runningLead);
</script>

<Page title={t.title} {lead} {tabs}>
  {#if !part}
    <Listeners />
  {:else if part === 'expiries'}
    <Expiries />
  {:else if session.may('operator')}
    <Running />
  {:else}
    <Empty title={common.needsRole(common.roles.operator)} />
  {/if}
</Page>
