<script lang="ts">
  import { untrack } from 'svelte';
  import { language } from '../../lib/i18n/index.svelte';
  import { Field } from '../../lib/ui';
  import { choices, type System } from './systems';

  interface Props {
    system: System;
    options: Record<string, string>;
    wrong: (option: string) => string | undefined;
  }
  let { system, options = $bindable(), wrong }: Props = $props();
  const t = $derived(language.texts.flows);
  const known = $derived(Object.keys({ ...system.options, ...system.more }));
  const others = $derived(Object.entries(options).filter(([name]) => !known.includes(name)));
  let lines = $state(untrack(() => others.map(([name, value]) => `${name} = ${value}`).join('\n')));
  const otherError = $derived(others.map(([name]) => wrong(name)).find(Boolean));
  const moreError = $derived(Object.keys(system.more ?? {}).some((name) => wrong(name)) || otherError);

  const set = (name: string, value: string) => (options = { ...options, [name]: value });
  /** A line each: `name = value`. */
  function setOthers() {
    const kept = Object.entries(options).filter(([name]) => known.includes(name));
    const typed = lines.split('\n').flatMap((line): [string, string][] => {
      const [name = '', ...value] = line.split('=');
      return name.trim() ? [[name.trim(), value.join('=').trim()]] : [];
    });
    options = Object.fromEntries([...kept, ...typed]);
  }
</script>

{#snippet fields(usual: Record<string, string>)}
  {#each Object.entries(usual) as [name, value] (name)}
    {const key = $derived(system.keys?.[name] ?? name)}
    {const [label = '', hint = ''] = $derived(t.options[key as keyof typeof t.options])}
    <Field {label} {hint} error={wrong(name)}>
      {#snippet children(field)}
        {#if choices[key]}
          <select
            {...field}
            value={options[name] ?? ''}
            onchange={(event) => set(name, event.currentTarget.value)}
          >
            <option value="">{t.usual(t.values[value as keyof typeof t.values] ?? value)}</option>
            {#each [...choices[key], ...(name === 'qos' && 'retain' in system.options ? ['message'] : [])] as choice (choice)}
              {#if choice !== value || options[name] === choice}
                <option value={choice}>{t.values[choice as keyof typeof t.values] ?? choice}</option>
              {/if}
            {/each}
          </select>
        {:else}
          <input
            {...field}
            class="mono"
            autocomplete="off"
            spellcheck="false"
            placeholder={value}
            value={options[name] ?? ''}
            oninput={(event) => set(name, event.currentTarget.value)}
          />
        {/if}
      {/snippet}
    </Field>
  {/each}
{/snippet}

<div class="options">{@render fields(system.options)}</div>
{#if system.more || others.length > 0}
  <details open={Boolean(moreError)}>
    <summary>{t.moreOptions}</summary>
    <div class="options">
      {@render fields(system.more ?? {})}
    </div>
    {#if system.own || others.length > 0}
      <Field label={t.own} hint={t.ownHint} error={otherError}>
        {#snippet children(field)}
          <textarea
            {...field}
            class="mono"
            rows="2"
            spellcheck="false"
            placeholder={system.own}
            bind:value={lines}
            oninput={setOthers}></textarea>
        {/snippet}
      </Field>
    {/if}
  </details>
{/if}

<style>
  .options {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 13rem), 1fr));
    align-items: start;
    gap: 0.75rem;
  }
  details .options {
    margin: 0.5rem 0 0.75rem;
  }
  textarea {
    min-height: 3.5rem;
  }
</style>
