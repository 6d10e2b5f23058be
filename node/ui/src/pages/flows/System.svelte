<script lang="ts">
  import { language } from '../../lib/i18n/index.svelte';
  import { Field, Input } from '../../lib/ui';
  import Options from './Options.svelte';
  import { begin, join, kindOf, split, sslmodes, type Parts, type System } from './systems';

  interface Props {
    label: string;
    systems: Record<string, System>;
    /** Given if there may be none; this is then the choice. */
    none?: string;
    url: string;
    options: Record<string, string>;
    /** What is wrong with the URL; with an option. */
    error?: string;
    wrong: (option: string) => string | undefined;
  }
  let { label, systems, none, url = $bindable(), options = $bindable(), error, wrong }: Props = $props();
  const t = $derived(language.texts.flows);
  const kind = $derived(url === '' ? '' : kindOf(url, systems));
  const system = $derived(kind ? systems[kind] : undefined);
  const parts = $derived(system?.form === 'server' ? split(url) : null);

  function choose(kind: string) {
    url = kind === '' ? '' : begin(systems[kind]!);
    options = {};
  }
  function set(change: Partial<Parts>) {
    if (parts) url = join({ ...parts, ...change });
  }
  const typed = (event: Event) => (event.currentTarget as HTMLInputElement).value.trim();
</script>

<Field {label} hint={kind ? t.systemHints[kind as keyof typeof t.systemHints] : undefined}>
  {#snippet children(field)}
    <select {...field} value={kind} onchange={(event) => choose(event.currentTarget.value)}>
      {#if none !== undefined}<option value="">{none}</option>{/if}
      {#each Object.keys(systems) as name (name)}
        <option value={name}>{t.systems[name as keyof typeof t.systems]}</option>
      {/each}
      {#if kind === undefined}<option value={undefined}>{t.address}</option>{/if}
    </select>
  {/snippet}
</Field>
{#if url !== ''}
  {#if parts && system}
    {const schemes = $derived(Object.entries(system.schemes))}
    <Input
      label={kind === 'kafka' ? t.servers : t.server}
      {error}
      class="mono"
      placeholder={kind === 'kafka' ? 'kafka-1:9092,kafka-2:9092' : `${kind}.example.org`}
      value={parts.host}
      oninput={(event) => set({ host: typed(event).replace(/^.*\/\/|[/@?#\s]/g, '') })}
    />
    <div class="pair">
      {#if system.path && (system.path !== 'path' || parts.scheme.startsWith('ws'))}
        <Input
          label={t.paths[system.path]}
          class="mono"
          value={parts.path}
          oninput={(event) => set({ path: typed(event).replace(/[?#\s]/g, '') })}
        />
      {/if}
      {#if system.sslmode}
        <Field label={t.connection}>
          {#snippet children(field)}
            <select
              {...field}
              value={parts.sslmode}
              onchange={(event) => set({ sslmode: event.currentTarget.value })}
            >
              {#each sslmodes as mode (mode)}
                <option value={mode}>{t.sslmodes[mode as keyof typeof t.sslmodes]}</option>
              {/each}
            </select>
          {/snippet}
        </Field>
      {:else if schemes.length > 1}
        <Field label={t.connection}>
          {#snippet children(field)}
            <select
              {...field}
              value={parts.scheme}
              onchange={(event) => {
                const scheme = event.currentTarget.value;
                set({ scheme, path: system.path === 'path' && !scheme.startsWith('ws') ? '' : parts.path });
              }}
            >
              {#each schemes as [scheme, way] (scheme)}<option value={scheme}>{t.ways[way]}</option>{/each}
            </select>
          {/snippet}
        </Field>
      {/if}
      <Input label={t.user} value={parts.user} oninput={(event) => set({ user: typed(event) })} />
      <Input
        label={t.secret}
        class="mono"
        placeholder="db-password"
        value={parts.secret}
        oninput={(event) => set({ secret: typed(event).replace(/[^\w.-]/g, '') })}
      />
    </div>
    {#if parts.secret}<p class="soft">{t.secretHint(parts.secret)}</p>{/if}
  {:else if system?.form === 'name'}
    <Input
      label={kind === 'file' ? t.file : t.topic}
      {error}
      class="mono"
      placeholder={kind === 'file' ? 'alerts.jsonl' : 'alerts/${clientid}'}
      value={url.slice(url.indexOf(':') + 1)}
      oninput={(event) => (url = `${kind}:${typed(event)}`)}
    />
  {:else}
    <Input
      label={t.address}
      {error}
      class="mono"
      placeholder="https://example.org/hook"
      value={url}
      oninput={(event) => (url = typed(event) || 'https://')}
    />
  {/if}
  {#if system}
    {#key kind}<Options {system} bind:options {wrong} />{/key}
  {/if}
{/if}

<style>
  .pair {
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 11rem), 1fr));
  }
  p {
    font-size: 0.9rem;
    overflow-wrap: anywhere;
  }
</style>
