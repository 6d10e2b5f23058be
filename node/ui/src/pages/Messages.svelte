<script lang="ts">
  import { href } from '../lib/href';
  import { language } from '../lib/i18n/index.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { Button, Empty, Input, Page, Panel } from '../lib/ui';
  import Found from './messages/Found.svelte';
  import Levels from './messages/Levels.svelte';
  import Topic from './messages/Topic.svelte';
  import Watch from './messages/Watch.svelte';
  import { tabs } from './messages/tabs';

  const t = $derived(language.texts.messages);
  const topic = $derived(route.query.get('topic'));
  const word = $derived(route.query.get('find') ?? '');
  let typed = $state(route.query.get('find') ?? '');

  const open = (topic: string | undefined) => route.go(['messages'], { find: word, topic });
  function search(event: SubmitEvent) {
    event.preventDefault();
    const text = typed.trim();
    // A whole topic can be looked up although nobody knows it yet.
    route.go(['messages'], { find: text, topic: text.includes('/') || session.tenant ? text : undefined });
  }
</script>

<Page title={t.title} lead={t.topicsLead} tabs={tabs('topics')}>
  {#if session.mayInCluster('operator')}<Watch selected={topic} />{/if}
  <form class="search" role="search" onsubmit={search}>
    <Input label={t.findTopic} type="search" placeholder={t.findExample} bind:value={typed} />
    <Button type="submit">{t.search}</Button>
  </form>
  {#if session.tenant}
    <!-- The topic tree spans all tenants. -->
    {#key topic}<Topic topic={topic ?? '#'} />{/key}
  {:else}
    <div class={['columns', { chosen: topic !== null }]}>
      <div class="tree">
        <Panel title={word ? t.found(word) : t.allTopics}>
          {#snippet aside()}{#if word}<a href={href(['messages'])}>{t.allTopics}</a>{/if}{/snippet}
          {#if word}
            {#key word}<Found {word} chosen={topic} {open} />{/key}
          {:else}
            <Levels chosen={topic} {open} />
          {/if}
        </Panel>
      </div>
      <div>
        {#if topic !== null}
          <p class="back"><Button look="bare" onclick={() => open(undefined)}>← {t.allTopics}</Button></p>
          {#key topic}<Topic {topic} />{/key}
        {:else}
          <Panel flush><Empty title={t.chooseTopic}><p>{t.chooseTopicHelp}</p></Empty></Panel>
        {/if}
      </div>
    </div>
  {/if}
</Page>

<style>
  .columns {
    grid-template-columns: minmax(16rem, 2fr) minmax(0, 3fr);
  }
  .back {
    display: none;
  }
  @media (max-width: 900px) {
    .columns {
      grid-template-columns: minmax(0, 1fr);
    }
    .chosen .tree,
    .columns:not(.chosen) > :last-child {
      display: none;
    }
    .back {
      display: block;
    }
  }
</style>
