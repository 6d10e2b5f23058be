<script lang="ts">
  import { api, path } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { duration } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { short, visible } from '../../lib/payload';
  import { Button, Dialog, Empty, Failure, Field, Input, Listed, Panel, Table } from '../../lib/ui';
  import UserQuotasDialog from '../tenants/UserQuotasDialog.svelte';
  import FirstUser from './FirstUser.svelte';
  import From from './From.svelte';
  import { ALLOW_ALL, ALLOW_USERS, checkFirstUser, withRules, type FirstUser as First } from './firstUser';
  import { before } from './names';

  interface User {
    name: string;
    password: string | null;
    scram: boolean;
    /** How long the previous password remains valid. */
    grace_s?: number;
  }
  const t = $derived(language.texts.access);
  let from = $state('');
  const found = paged<User>('users', (cursor, signal) =>
    api.get('users', { cursor: cursor ?? before(from) }, signal),
  );
  const isFirst = $derived(found.items.length === 0 && from === '');

  let open = $state(false);
  /** Whose password is set; `null`: a new user. */
  let chosen = $state.raw<string | null>(null);
  let name = $state('');
  let password = $state('');
  let graceS = $state(0);
  let isShown = $state(false);
  let removing = $state(false);
  let quotasOf = $state<string | null>(null);
  let first = $state.raw<First | null>(null);
  let rule = $state('');
  let keepAccess = $state(false);
  const checking = new Attempt();

  /** The dialog opens only once the impact is known, so that it cannot be submitted without the warning. */
  async function add() {
    first = await checkFirstUser();
    [rule, keepAccess] = [first?.hasRules === false ? ALLOW_USERS : '', false];
    edit(null);
  }
  function edit(user: string | null) {
    [chosen, name, password, isShown, graceS] = [user, user ?? '', '', false, 0];
    open = true;
  }
  async function save() {
    const rules = chosen === null ? [rule.trim(), keepAccess ? ALLOW_ALL : ''].filter(Boolean) : [];
    await withRules(rules, () => api.put(path`users/${name}`, { password, grace_s: graceS || undefined }));
    password = '';
    found.reload();
    return chosen === null ? t.userAdded(short(name)) : t.passwordSet(short(name));
  }
  async function remove() {
    await api.delete(path`users/${name}`);
    found.reload();
    return t.removed(short(name));
  }
</script>

<div class="search">
  <From label={t.namesFrom} bind:value={from} />
  <Button look="main" busy={checking.busy} onclick={() => checking.run(add)}>{t.addUser}</Button>
</div>
{#if checking.error}<Failure error={checking.error} />{/if}
<Panel flush>
  <Listed of={found}>
    {#snippet children(users)}
      <Table
        label={t.parts.users}
        columns={[{ title: t.name }, { title: t.logsInWith, wide: true }, { title: t.action, number: true }]}
        rows={users}
        key={(user) => user.name}
      >
        {#snippet row(user: User)}
          <td>
            <span class="mono" title={visible(user.name)}>{short(user.name)}</span>
            {#if user.grace_s}<p class="soft">{t.graceLeft(duration(user.grace_s))}</p>{/if}
          </td>
          <td class="wide soft">
            {[user.password ? t.password : '', user.scram ? 'SCRAM-SHA-256' : ''].filter(Boolean).join(', ')}
          </td>
          <td class="number actions">
            <Button
              look="bare"
              aria-label={language.texts.tenants.quotasOf(user.name)}
              onclick={() => (quotasOf = user.name)}
            >
              {language.texts.tenants.quotas}
            </Button>
            <Button look="bare" aria-label={t.newPasswordOf(user.name)} onclick={() => edit(user.name)}>
              {t.newPassword}
            </Button>
            <Button
              look="bare"
              aria-label={t.removeIt(user.name)}
              onclick={() => {
                name = user.name;
                removing = true;
              }}
            >
              {t.remove}
            </Button>
          </td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}
      <Empty title={isFirst ? t.noUsers : t.noneFound}>
        {#if isFirst}<p>{t.noUsersHelp}</p>{/if}
      </Empty>
    {/snippet}
  </Listed>
</Panel>

<Dialog
  bind:open
  title={chosen === null ? t.addUser : t.newPasswordOf(short(chosen))}
  confirm={chosen === null ? t.addUser : t.newPassword}
  action={save}
>
  {#if chosen === null}
    <Input label={t.name} hint={first ? undefined : t.userHint} required bind:value={name} />
  {/if}
  <Input
    label={t.password}
    type={isShown ? 'text' : 'password'}
    required
    autocomplete="new-password"
    bind:value={password}
  />
  <label class="row"><input type="checkbox" bind:checked={isShown} />{t.showPassword}</label>
  {#if chosen !== null}
    <Field label={t.grace} hint={graceS ? t.graceText : t.passwordText}>
      {#snippet children(field)}
        <select {...field} bind:value={graceS}>
          {#each [0, 1, 24, 7 * 24, 30 * 24] as hours (hours)}
            <option value={hours * 3600}>{hours ? duration(hours * 3600) : t.noGrace}</option>
          {/each}
        </select>
      {/snippet}
    </Field>
  {/if}
  {#if first && chosen === null}<FirstUser {first} bind:rule bind:keepAccess />{/if}
</Dialog>
{#if quotasOf !== null}<UserQuotasDialog name={quotasOf} close={() => (quotasOf = null)} />{/if}
<Dialog bind:open={removing} title={t.removeIt(short(name))} confirm={t.remove} danger action={remove}>
  <p>{t.removeUserText}</p>
</Dialog>

<style>
  @media (max-width: 720px) {
    .actions :global(.button) {
      display: block;
      margin-left: auto;
    }
  }
</style>
