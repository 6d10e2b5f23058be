<script lang="ts">
  import { untrack } from 'svelte';
  import { ApiError, api, path } from '../../lib/api';
  import { Attempt } from '../../lib/attempt.svelte';
  import { number } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { route } from '../../lib/route.svelte';
  import { session } from '../../lib/session.svelte';
  import { Button, Failure, Field, Input, Panel } from '../../lib/ui';
  import Samples from './Samples.svelte';
  import Statement from './Statement.svelte';
  import System from './System.svelte';
  import { first, isSame, sourceOf, tidy, type Definition, type Details } from './definition';
  import { sources, targets } from './systems';
  import { pause, trial, written, type Sample } from './trial';

  interface Props {
    /** Without them, the flow is new. */
    details?: Details;
    reload?: () => void;
  }
  let { details, reload }: Props = $props();
  const t = $derived(language.texts.flows);
  const common = $derived(language.texts.common);

  type Draft = Definition & { with: Record<string, string>; from_with: Record<string, string> };
  const copy = (definition: Definition): Draft => ({
    with: {},
    from_with: {},
    ...structuredClone(definition),
  });
  /** What the draft began with. */
  let base = $state.raw(untrack(() => details));
  let draft = $state(copy(untrack(() => details?.definition) ?? first));
  let name = $state('');
  const attempt = new Attempt();
  const isChanged = $derived(!isSame(draft, base?.definition ?? first));
  const reevaluated = $derived(draft.sql === base?.definition.sql ? 0 : (details?.status?.waiting ?? 0));

  // Others may change it meanwhile. What somebody types here is not thrown away.
  const isOvertaken = $derived(Boolean(details && base && details.revision > base.revision));
  $effect(() => {
    if (!isOvertaken) return;
    untrack(() => {
      const theirs = details!.definition;
      if (!isChanged) draft = copy(theirs);
      else if (!isSame(theirs, base!.definition)) return;
      base = details;
    });
  });

  const source = untrack(() => sourceOf(draft.sql));
  let samples = $state<Sample[]>([
    {
      topic: source.replace(/[+#]/g, '1'),
      payload: source.startsWith('$events/') ? '{}' : '{"temp": 31.5}',
      client: '',
      user: '',
    },
  ]);
  const tested = load(async (signal) => {
    const definition = tidy(draft);
    const texts = samples.map(written);
    await pause();
    return trial(definition, texts, signal);
  });

  const mistake = $derived(
    [attempt.error, tested.error].find(
      (error): error is ApiError => error instanceof ApiError && Boolean(error.place.field),
    ),
  );
  /** What the server has against a part of the flow. */
  function wrong(field: string): string | undefined {
    if (mistake?.place.field !== field) return;
    return mistake.message.replace(`${field}: `, '');
  }
  $effect(() => {
    // It was about what was there before.
    void JSON.stringify([tidy(draft), name]);
    untrack(() => (attempt.error = null));
  });

  function save(event: SubmitEvent) {
    event.preventDefault();
    void attempt.run(async () => {
      const definition = { ...tidy(draft), paused: details?.definition.paused };
      const address = path`flows/${details?.name ?? name}`;
      base = await api.put<Details>(address, definition, { revision: base?.revision ?? 0 });
      draft = copy(base.definition);
      reload?.();
      if (!details) route.go(['flows', base.name]);
      return [t.saved(base.name), ...(base.warnings ?? [])].join(' ');
    });
  }
  function discard() {
    base = details ?? base;
    draft = copy(base?.definition ?? first);
  }
</script>

<div class="columns">
  <Panel title={t.definition}>
    <form class="stack" onsubmit={save}>
      {#if !details}
        <Input
          label={t.name}
          hint={t.nameHint}
          error={wrong('name')}
          class="mono"
          required
          placeholder="alerts"
          bind:value={name}
        />
      {/if}
      <Statement
        bind:sql={draft.sql}
        examples={!details}
        error={wrong('sql')}
        at={mistake?.place.field === 'sql' ? mistake.place.at : undefined}
        warnings={tested.error ? [] : (tested.value?.warnings ?? [])}
      />
      <System
        label={t.to}
        systems={targets}
        bind:url={draft.to}
        bind:options={draft.with}
        error={wrong('to')}
        wrong={(option) => wrong(`with.${option}`)}
      />
      <details
        open={Boolean(wrong('from') || wrong('guarantee') || wrong('order_by') || wrong('dead_letters'))}
      >
        <summary>{t.more}</summary>
        <div class="stack">
          <System
            label={t.from}
            systems={sources}
            none={t.here}
            bind:url={() => draft.from ?? '', (url) => (draft.from = url)}
            bind:options={draft.from_with}
            error={wrong('from')}
            wrong={(option) => wrong(`from_with.${option}`)}
          />
          {#if !draft.from}
            <Field
              label={t.guarantee}
              hint={t.guaranteeHints[draft.guarantee ?? 'node']}
              error={wrong('guarantee')}
            >
              {#snippet children(field)}
                <select
                  {...field}
                  bind:value={() => draft.guarantee ?? 'node', (value) => (draft.guarantee = value)}
                >
                  {#each ['node', 'cluster'] as const as value (value)}
                    <option {value}>{t.guarantees[value]}</option>
                  {/each}
                </select>
              {/snippet}
            </Field>
          {/if}
          <Input
            label={t.orderBy}
            hint={t.orderByHint}
            error={wrong('order_by')}
            class="mono"
            placeholder={'${topic}'}
            bind:value={draft.order_by}
          />
          <Input
            label={t.deadLetters}
            hint={t.deadLettersHint}
            error={wrong('dead_letters')}
            class="mono"
            placeholder={`$flows/${details?.name ?? (name || 'NAME')}/dead`}
            bind:value={draft.dead_letters}
          />
        </div>
      </details>
      {#if isOvertaken}<p class="warn" role="status">{t.overtaken}</p>{/if}
      {#if reevaluated > 0}<p class="warn" role="status">{t.wouldReevaluate(number(reevaluated))}</p>{/if}
      {#if attempt.error && !mistake}<Failure error={attempt.error} />{/if}
      <div class="row">
        {#if session.may('admin')}
          <Button type="submit" look="main" busy={attempt.busy} disabled={Boolean(details) && !isChanged}>
            {details ? t.save : t.create}
          </Button>
        {/if}
        {#if details && isChanged}<Button onclick={discard}>{t.discard}</Button>{/if}
        {#if !session.may('admin')}<span class="soft">{common.needsRole(common.roles.admin)}</span>{/if}
        {#if mistake}<span class="bad" role="status">{t.notYet}</span>{/if}
      </div>
    </form>
  </Panel>
  <Samples {draft} {tested} bind:samples />
</div>

<style>
  details .stack {
    margin-top: 0.5rem;
  }
  .bad {
    color: var(--bad);
  }
  .warn {
    padding: 0.6rem 0.8rem;
    color: var(--warn);
    background: var(--warn-tint);
    border-radius: var(--radius);
  }
</style>
