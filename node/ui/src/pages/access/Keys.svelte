<script lang="ts">
  import { api, connection, path, type Role } from '../../lib/api';
  import { duration } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { paged } from '../../lib/paged.svelte';
  import { isService, session } from '../../lib/session.svelte';
  import { Badge, Button, Copy, Dialog, Empty, Field, Input, Listed, Panel, Table } from '../../lib/ui';

  interface Key {
    name: string;
    role: Role;
    topic?: string | null;
    tenant?: string | null;
    ends_in_s: number | null;
  }
  const t = $derived(language.texts.access);
  const common = $derived(language.texts.common);
  const found = paged<Key>('keys', (cursor, signal) => api.get('apikeys', { cursor }, signal));
  /** From the first key on, nobody does without one: not this page either. */
  const isFirst = $derived(Boolean(session.me?.open));

  let adding = $state(false);
  let name = $state('');
  let role = $state<Role>('viewer');
  let topic = $state('');
  let tenant = $state('');
  let days = $state(0);
  let secret = $state('');
  let showing = $state(false);
  let removing = $state(false);
  let chosen = $state('');

  /** While the page changes its own key, what it asks with the old one may be refused. That must not sign it out. */
  async function keepSignedIn(change: () => Promise<void>) {
    const { refused } = connection;
    connection.refused = () => {};
    try {
      await change();
    } finally {
      connection.refused = refused;
    }
  }
  async function add() {
    const wanted = {
      name,
      role: isFirst ? 'admin' : role,
      topic: isService(role) && topic !== '' && !isFirst ? topic : undefined,
      tenant: tenant !== '' && !isFirst ? tenant : undefined,
      for_s: days === 0 ? undefined : days * 86_400,
    };
    const signsIn = isFirst;
    await keepSignedIn(async () => {
      ({ secret } = await api.post<{ secret: string }>('apikeys', wanted));
      showing = true;
      if (signsIn) await session.signIn(secret);
    });
    found.reload();
  }
  async function remove() {
    const isOwn = chosen === session.me?.key;
    await keepSignedIn(async () => {
      await api.delete(path`apikeys/${chosen}`);
      if (!isOwn) return;
      // Without any keys, nobody needs one.
      session.signOut();
      await session.begin();
    });
    if (!isOwn) found.reload();
    return t.removed(chosen);
  }
  function start() {
    name = '';
    topic = '';
    tenant = '';
    days = 0;
    adding = true;
  }
</script>

<div><Button look="main" onclick={start}>{t.addKey}</Button></div>
<Panel flush>
  <Listed of={found}>
    {#snippet children(keys)}
      <Table
        label={t.parts.keys}
        columns={[
          { title: t.name },
          { title: t.may },
          { title: t.endsIn },
          { title: t.action, number: true },
        ]}
        rows={keys}
        key={(key) => key.name}
      >
        {#snippet row(key: Key)}
          <td class="mono">{key.name}</td>
          <td>
            <Badge>{common.roles[key.role]}</Badge>
            {#if key.tenant}<Badge tone="accent">{language.texts.tenants.tenant} {key.tenant}</Badge>{/if}
            {#if key.topic}<span class="mono">{key.topic}</span>{/if}
            <span class="soft wide">{t.roles[key.role]}</span>
          </td>
          <td>
            {key.ends_in_s === null ? t.never : key.ends_in_s === 0 ? t.expired : duration(key.ends_in_s)}
          </td>
          <td class="number">
            <Button
              look="bare"
              aria-label={t.removeIt(key.name)}
              onclick={() => {
                chosen = key.name;
                removing = true;
              }}
            >
              {t.remove}
            </Button>
          </td>
        {/snippet}
      </Table>
    {/snippet}
    {#snippet empty()}<Empty title={t.noKeys}><p>{t.noKeysHelp}</p></Empty>{/snippet}
  </Listed>
</Panel>

<Dialog bind:open={adding} title={t.addKey} confirm={t.makeKey} action={add}>
  {#if isFirst}<p>{t.firstKey}</p>{/if}
  <Input
    label={t.name}
    required
    maxlength={64}
    pattern="[A-Za-z0-9._@\-]+"
    placeholder="grafana"
    bind:value={name}
  />
  {#if !isFirst}
    <fieldset>
      <legend>{t.may}</legend>
      {#each ['viewer', 'operator', 'admin', 'publisher', 'groups', 'reviewer'] as const as name (name)}
        <label>
          <input type="radio" value={name} bind:group={role} />
          <span><strong>{common.roles[name]}</strong>: {t.roles[name]}</span>
        </label>
      {/each}
    </fieldset>
    {#if isService(role)}
      <Input label={t.keyTopic} hint={t.keyTopicHint} placeholder="chat/#" bind:value={topic} />
    {/if}
    <Input label={language.texts.tenants.tenant} hint={language.texts.tenants.keyHint} bind:value={tenant} />
  {/if}
  <Field label={t.validFor}>
    {#snippet children(field)}
      <select {...field} bind:value={days}>
        {#each [0, 1, 30, 90, 365] as days (days)}
          <option value={days}>{days === 0 ? t.untilRemoved : duration(days * 86_400)}</option>
        {/each}
      </select>
    {/snippet}
  </Field>
</Dialog>
<Dialog bind:open={showing} title={t.secretOf(name)}>
  <p>{t.secretText}</p>
  {#if secret === connection.key}<p>{t.signedIn}</p>{/if}
  <Copy text={secret} />
</Dialog>
<Dialog bind:open={removing} title={t.removeIt(chosen)} confirm={t.remove} danger action={remove}>
  <p>{chosen === session.me?.key ? t.removeOwnKey : t.removeKeyText}</p>
</Dialog>
