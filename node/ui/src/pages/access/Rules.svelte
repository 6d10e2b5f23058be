<script lang="ts">
  import { tick } from 'svelte';
  import { api } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Badge, Button, Empty, Failure, Field, Loaded, Panel, Words } from '../../lib/ui';
  import Check from './Check.svelte';

  /** More of them are edited as text only. */
  const MOST_ROWS = 200;

  const t = $derived(language.texts.access);
  interface RuleList {
    revision: number;
    rules: string[];
    warnings?: string[];
  }
  const saved = load((signal) => api.get<RuleList>('rules', {}, signal));
  interface Row {
    id: number;
    text: string;
  }
  let lastId = 0;
  let rows = $state<Row[]>([]);
  let text = $state('');
  let wantsText = $state(false);
  const asText = $derived(wantsText || rows.length > MOST_ROWS);
  const attempt = new Attempt();
  /** The rule that has decided a check. */
  let decided = $state<string | null>(null);

  const toRow = (text: string): Row => ({ id: (lastId += 1), text });
  /** As in files: without empty lines and comments. */
  const read = (text: string) => text.split('\n').filter((line) => !/^\s*(#|$)/.test(line));
  const rules = $derived(asText ? read(text) : rows.map((row) => row.text.trim()).filter(Boolean));
  const isChanged = $derived(JSON.stringify(rules) !== JSON.stringify(saved.value?.rules ?? []));
  /** The server counts rules from 1. */
  const wrong = $derived(
    Number(/^rule (\d+):/.exec(attempt.error instanceof Error ? attempt.error.message : '')?.[1]) || 0,
  );

  function show(rules: string[]) {
    rows = rules.map(toRow);
    text = rules.join('\n');
    attempt.error = null;
  }
  $effect(() => {
    if (saved.value) show(saved.value.rules);
  });
  function turn() {
    const now = rules;
    wantsText = !wantsText;
    show(now);
  }
  async function move(row: Row, by: number, button: HTMLElement) {
    const from = rows.indexOf(row);
    rows.splice(from, 1);
    rows.splice(from + by, 0, row);
    await tick();
    button.focus();
  }
  function save(event: SubmitEvent) {
    event.preventDefault();
    // Blank rows are not sent, and would shift the number in an error.
    if (!asText) rows = rows.filter((row) => row.text.trim());
    void attempt.run(async () => {
      saved.value = await api.put('rules', { rules, revision: saved.value?.revision });
      return t.rulesSaved;
    });
  }
</script>

<div class="columns">
  <Panel title={t.parts.rules}>
    {#snippet aside()}
      {#if rows.length <= MOST_ROWS}<Button look="bare" onclick={turn}>
          {asText ? t.asList : t.asText}
        </Button>{/if}
    {/snippet}
    <Loaded of={saved}>
      <form class="stack" onsubmit={save}>
        {#if asText}
          <Field label={t.rulesText} hint={t.ruleForm}>
            {#snippet children(field)}
              <textarea {...field} class="mono" rows="14" spellcheck="false" bind:value={text}></textarea>
            {/snippet}
          </Field>
        {:else}
          {#if rows.length === 0}<Empty title={t.noRules}><p>{t.noRulesHelp}</p></Empty>{/if}
          <ol>
            {#each rows as row, at (row.id)}
              <li class={{ wrong: wrong === at + 1 }}>
                <input
                  class="mono"
                  aria-label={t.rule(at + 1)}
                  aria-invalid={wrong === at + 1}
                  autocomplete="off"
                  spellcheck="false"
                  placeholder="allow user ann publish,subscribe home/ann/#"
                  bind:value={row.text}
                />
                <Button
                  look="bare"
                  aria-label={t.up(at + 1)}
                  aria-disabled={at === 0}
                  onclick={(event) => at > 0 && move(row, -1, event.currentTarget)}
                >
                  ↑
                </Button>
                <Button
                  look="bare"
                  aria-label={t.down(at + 1)}
                  aria-disabled={at === rows.length - 1}
                  onclick={(event) => at < rows.length - 1 && move(row, 1, event.currentTarget)}
                >
                  ↓
                </Button>
                <Button look="bare" aria-label={t.removeRule(at + 1)} onclick={() => rows.splice(at, 1)}>
                  ✕
                </Button>
                {#if decided === row.text}<Badge tone="accent">{t.decides}</Badge>{/if}
              </li>
            {/each}
          </ol>
          <div><Button onclick={() => rows.push(toRow(''))}>{t.addRule}</Button></div>
          <p class="soft form">{t.ruleForm}</p>
        {/if}
        {#if attempt.error}<Failure error={attempt.error} />{/if}
        {#each saved.value?.warnings ?? [] as warning, at (at)}
          <p class="warning" role="status"><Words text={warning} /></p>
        {/each}
        <div class="row">
          <Button type="submit" look="main" busy={attempt.busy} disabled={!isChanged}>{t.saveRules}</Button>
          {#if isChanged || attempt.error}<Button onclick={() => saved.reload()}>{t.discard}</Button>{/if}
        </div>
      </form>
    </Loaded>
  </Panel>
  <Check {isChanged} decides={(rule) => (decided = rule)} />
</div>

<style>
  ol {
    display: grid;
    gap: 0.4rem;
    list-style: none;
  }
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr) repeat(3, auto);
    align-items: center;
  }
  li :global(.button) {
    padding: 0.3rem 0.55rem;
  }
  li :global([aria-disabled='true']) {
    opacity: 0.4;
  }
  .wrong input {
    border-color: var(--bad);
    outline: 1px solid var(--bad);
  }
  .warning {
    color: var(--warn);
    overflow-wrap: anywhere;
  }
  .form {
    font-size: 0.9rem;
  }
</style>
