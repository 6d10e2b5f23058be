<script lang="ts">
  import { bytes as size } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import {
    SHOWN_BYTES,
    beginning,
    formats,
    hexDump,
    imageType,
    indentJson,
    toBase64,
    type Format,
  } from '../../lib/payload';
  import { save } from '../../lib/save';
  import { DECODED_BYTES, decode, type Birth } from '../../lib/sparkplug';
  import { Button } from '../../lib/ui';
  import Metrics from './Metrics.svelte';

  let { bytes, topic, birth }: { bytes: Uint8Array<ArrayBuffer>; topic: string; birth?: Birth } = $props();
  const t = $derived(language.texts.messages);
  const decoded = $derived(decode({ topic, payload: bytes, birth }));
  const possible = $derived<Format[]>(decoded ? ['sparkplug', ...formats(bytes)] : formats(bytes));
  let wanted = $state<Format>();
  const format = $derived(possible.find((format) => format === wanted) ?? possible[0]!);
  const text = $derived.by(() => {
    if (format === 'hex') return hexDump(bytes.subarray(0, SHOWN_BYTES / 4));
    const text = beginning(bytes, SHOWN_BYTES) ?? '';
    return format === 'json' ? (indentJson(text) ?? text) : text;
  });
  const shown = $derived(
    { sparkplug: DECODED_BYTES, json: SHOWN_BYTES, text: SHOWN_BYTES, hex: SHOWN_BYTES / 4, image: Infinity }[
      format
    ],
  );
</script>

{#if bytes.length === 0}
  <p class="soft">{t.noPayload}</p>
{:else}
  <div class="row">
    <div class="row" role="group" aria-label={t.format}>
      {#each possible as name (name)}
        <Button
          aria-pressed={name === format}
          look={name === format ? 'plain' : 'bare'}
          onclick={() => (wanted = name)}
        >
          {t.formats[name]}
        </Button>
      {/each}
    </div>
    <span class="soft size">{size(bytes.length)}</span>
    <Button look="bare" onclick={() => save(new Blob([bytes]), topic)}>{t.download}</Button>
  </div>
  {#if format === 'sparkplug' && decoded}
    <Metrics {decoded} />
  {:else if format === 'image'}
    <img src="data:{imageType(bytes)};base64,{toBase64(bytes)}" alt={t.image} />
  {:else}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
    <pre class={{ hex: format === 'hex' }} tabindex="0" aria-label={t.payload} role="region">{text}</pre>
  {/if}
  {#if bytes.length > shown}<p class="soft">{t.beginning(size(shown))}</p>{/if}
{/if}

<style>
  .size {
    margin-left: auto;
  }
  img {
    max-width: 100%;
    max-height: 24rem;
    margin-top: 0.5rem;
  }
  pre {
    max-height: 24rem;
    margin-top: 0.5rem;
    padding: 0.75rem;
    overflow: auto;
    white-space: pre-wrap;
    overflow-wrap: anywhere;
    unicode-bidi: isolate;
    background: var(--raised);
    border-radius: var(--radius);
  }
  .hex {
    white-space: pre;
  }
</style>
