<script lang="ts">
  import { api } from '../../lib/api';
  import { language } from '../../lib/i18n/index.svelte';
  import { load } from '../../lib/load.svelte';
  import { Copy, Loaded, Words } from '../../lib/ui';

  interface Listener {
    name: string;
    address: string;
    url: string;
    require_client_cert: boolean;
    proxy_protocol: boolean;
  }

  const t = $derived(language.texts.overview);
  const list = load((signal) => api.get<{ listeners: Listener[] }>('listeners', {}, signal), 5000);
  /** URLs per listener. */
  const SHOWN = 3;
  const SCHEMES = ['mqtts', 'wss', 'mqtt', 'ws'] as const;
  const id = $props.id();

  const scheme = ({ url }: Listener) => SCHEMES.find((name) => url.startsWith(`${name}:`)) ?? 'mqtt';
  const isTls = (listener: Listener) => ['mqtts', 'wss'].includes(scheme(listener));
  const isLocal = ({ address }: Listener) => /^(127\.|\[::1\])/.test(address);
  const quote = (word: string) => (/^[\w:/.-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);
  /** Directly reachable listeners first, and among them TLS. */
  const order = (a: Listener, b: Listener) =>
    Number(a.proxy_protocol) - Number(b.proxy_protocol) ||
    SCHEMES.indexOf(scheme(a)) - SCHEMES.indexOf(scheme(b));

  const listeners = $derived([...(list.value?.listeners ?? [])].sort(order));
  const choices = $derived(
    listeners.filter((one) => one === listeners.find(({ name }) => name === one.name)),
  );
  const onNodes = ({ name }: Listener) => listeners.filter((one) => one.name === name).slice(0, SHOWN);
  let chosen = $state<string>();
  const selected = $derived(choices.find(({ name }) => name === chosen) ?? choices[0]);

  function options(listener: Listener): string {
    const ca = isTls(listener) ? ' --ca-file ca.pem' : '';
    const cert = listener.require_client_cert ? ' --cert-file client.pem --key-file client.key' : '';
    return `--url ${quote(listener.url)}${ca}${cert}`;
  }
</script>

<Loaded of={list}>
  {#if selected}
    <div class="listeners" role="radiogroup" aria-label={t.listener}>
      {#each choices as listener (listener.name)}
        <div>
          <label>
            <input
              type="radio"
              name={id}
              checked={listener === selected}
              onchange={() => (chosen = listener.name)}
            />
            {t.transports[scheme(listener)]} <span class="soft">({listener.name})</span>
          </label>
          {#each new Set(onNodes(listener).map(({ url }) => url)) as url (url)}<p class="mono">
              {url}
            </p>{/each}
        </div>
      {/each}
    </div>
    {#if onNodes(selected).every(isLocal)}<p class="soft"><Words text={t.local(selected.name)} /></p>{/if}
    {#if selected.proxy_protocol}
      <p>{t.proxied}</p>
    {:else}
      <p>{t.tryIt}</p>
      <Copy text="rookery mqtt sub {options(selected)} 'hello/#'" />
      <p>{t.thenPublish}</p>
      <Copy text="rookery mqtt pub {options(onNodes(selected).at(-1) ?? selected)} hello/world 'It works'" />
      <p class="soft">
        {#if isTls(selected)}<Words text={t.caFile} />{/if}
        {#if selected.require_client_cert}{t.clientCert}{/if}
        <Words text={t.credentials} />
      </p>
    {/if}
  {:else}
    <p>{t.noListeners}</p>
  {/if}
</Loaded>

<style>
  .listeners {
    display: flex;
    flex-wrap: wrap;
    gap: 0.75rem 2.5rem;
    overflow-wrap: anywhere;
  }
  input {
    margin: 0;
  }
  label {
    display: flex;
    align-items: center;
    gap: 0.4rem;
    min-height: 2rem;
    cursor: pointer;
  }
</style>
