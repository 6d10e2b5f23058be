<script lang="ts">
  import { api } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { language } from '../../lib/i18n/index.svelte';
  import { Badge, Button, Failure, Field, Input, Panel } from '../../lib/ui';

  interface Props {
    /** There are rules that are not saved: they do not hold yet. */
    isChanged: boolean;
    decides: (rule: string | null) => void;
  }
  let { isChanged, decides }: Props = $props();
  const t = $derived(language.texts.access);
  let user = $state('');
  let client = $state('');
  let address = $state('');
  let action = $state<'publish' | 'subscribe' | 'consume'>('publish');
  let topic = $state('');
  const attempt = new Attempt();
  interface Answer {
    allowed: boolean;
    rule: string | null;
  }
  let answer = $state.raw<Answer | null>(null);

  function submit(event: SubmitEvent) {
    event.preventDefault();
    answer = null;
    decides(null);
    void attempt.run(async () => {
      const who = { client_id: client, user: user || undefined, address: address || undefined };
      answer = await api.post<Answer>('acl/check', { ...who, action, topic });
      decides(answer.rule);
    });
  }
</script>

<Panel title={t.check}>
  <form class="stack" onsubmit={submit} oninput={() => (answer = null)}>
    <div class="pair">
      <Input label={t.user} hint={t.nobodyHint} bind:value={user} />
      <Input label={t.client} bind:value={client} />
      <Input label={t.address} placeholder="192.0.2.7" bind:value={address} />
      <Field label={t.wants}>
        {#snippet children(field)}
          <select {...field} bind:value={action}>
            {#each ['publish', 'subscribe', 'consume'] as const as name (name)}
              <option value={name}>{t.actions[name]}</option>
            {/each}
          </select>
        {/snippet}
      </Field>
    </div>
    <Input
      label={action === 'publish' ? t.topic : t.filter}
      class="mono"
      required
      placeholder={action === 'publish' ? 'home/ann/lamp' : 'home/ann/#'}
      bind:value={topic}
    />
    <div><Button type="submit" busy={attempt.busy}>{t.ask}</Button></div>
    {#if attempt.error}<Failure error={attempt.error} />{/if}
    <div role="status">
      {#if answer}
        <p><Badge tone={answer.allowed ? 'good' : 'bad'}>{answer.allowed ? t.allowed : t.denied}</Badge></p>
        {#if answer.rule === null}
          <p>{t.noMatch}</p>
        {:else}
          <p>{t.becauseOf}</p>
          <code>{answer.rule}</code>
        {/if}
        {#if isChanged}<p class="soft">{t.savedOnly}</p>{/if}
      {/if}
    </div>
  </form>
</Panel>

<style>
  [role='status'] {
    display: grid;
    gap: 0.4rem;
    justify-items: start;
  }
</style>
