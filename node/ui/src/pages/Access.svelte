<script lang="ts">
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Empty, Page, Panel } from '../lib/ui';
  import Bans from './access/Bans.svelte';
  import Groups from './access/Groups.svelte';
  import Keys from './access/Keys.svelte';
  import Rules from './access/Rules.svelte';
  import Users from './access/Users.svelte';

  const t = $derived(language.texts.access);
  const common = $derived(language.texts.common);
  const all = { users: Users, rules: Rules, groups: Groups, bans: Bans, keys: Keys };
  type Part = keyof typeof all;
  const parts = $derived(
    (Object.keys(all) as Part[]).filter((part) =>
      part === 'keys' ? session.mayInCluster('admin') : session.may(part === 'groups' ? 'operator' : 'admin'),
    ),
  );
  const shown = $derived(parts.find((part) => part === route.parts[1]) ?? parts[0]);
  const tabs = $derived(
    parts.map((part) => ({ title: t.parts[part], href: href(['access', part]), current: part === shown })),
  );
</script>

<Page title={t.title} lead={shown && t.leads[shown]} {tabs}>
  {#if shown}
    {const Shown = $derived(all[shown])}
    <Shown />
  {:else}
    <Panel flush><Empty title={common.needsRole(common.roles.operator)} /></Panel>
  {/if}
</Page>
