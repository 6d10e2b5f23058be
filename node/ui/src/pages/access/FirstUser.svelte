<script lang="ts">
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { Input } from '../../lib/ui';
  import { ALLOW_ALL, type FirstUser } from './firstUser';

  interface Props {
    first: FirstUser;
    rule: string;
    keepAccess: boolean;
  }
  let { first, rule = $bindable(), keepAccess = $bindable() }: Props = $props();
  const t = $derived(language.texts.access);
  const { clients, restricts, unanswered } = $derived(first.impact);
  const isPartial = $derived(unanswered.length > 0);
  const count = $derived(`${isPartial ? '≥ ' : ''}${number(clients)}`);
</script>

{#if restricts || isPartial}
  <div class={['impact', { warn: clients > 0 || isPartial }]} role="status">
    <strong>{first.hasRules || keepAccess ? t.affected(count) : t.cutOff(count)}</strong>
    <p>{t.firstUser}</p>
    {#if isPartial}<p>{language.texts.common.unanswered(unanswered.join(', '))}</p>{/if}
  </div>
  <label>
    <input type="checkbox" bind:checked={keepAccess} />
    <span>{t.keepAccess} <code>{ALLOW_ALL}</code></span>
  </label>
{/if}
{#if !first.hasRules}
  <Input label={t.firstRule} hint={t.firstRuleHint} class="mono" bind:value={rule} />
{/if}

<style>
  .impact {
    padding: 0.8rem 1rem;
    background: var(--raised);
    border-radius: var(--radius);
  }
  .warn {
    background: var(--warn-tint);
  }
  label {
    display: grid;
    grid-template-columns: auto 1fr;
    gap: 0.5rem;
    align-items: center;
  }
  code {
    white-space: nowrap;
  }
</style>
