<script lang="ts">
  import { bytes, duration, none, time } from '../../lib/format';
  import { language } from '../../lib/i18n/index.svelte';
  import type { ArchiveStatus } from '../../lib/live.svelte';
  import { Facts, Panel } from '../../lib/ui';

  let { archive }: { archive: ArchiveStatus } = $props();
  const t = $derived(language.texts.overview.archive);
  const periods = $derived(archive.periods.map((it) => `${time(it.from_ms)} – ${time(it.until_ms)}`));
</script>

<Panel title={t.title}>
  <Facts
    rows={[
      [t.state, t.states[archive.state] ?? archive.state],
      [t.restorable, periods.join('\n') || none],
      [t.lag, duration(archive.lag_ms === null ? null : Math.ceil(archive.lag_ms / 1000))],
      [t.verified, time(archive.verified_at_ms)],
      [t.size, bytes(archive.bytes)],
    ]}
  />
</Panel>
