//! Encodes a frozen state.

use std::io::{self, Write};
use std::sync::Arc;

use auth::Banned;
use serde::Serialize;

use super::items::{Globals, Meta, RetainedItem, TombstonePage, WorkQueueItem, kind};
use super::records::Records;
use super::{MAGIC, VERSION};
use crate::backlog::feeds::Feeds;
use crate::cow::{CowMap, PREFETCHED_SESSIONS};
use crate::format::fields::{Extensible, Fields};
use crate::queues::{MessageItem, Queue, QueueEncoder};
use crate::release::V0_3;
use crate::retained::Kept;
use crate::retained::replay::Revision;
use crate::routing::dedup::FrozenDedup;
use crate::routing::routes::EpochIds;
use crate::routing::shared::MemberCounts;
use crate::routing::usage::QueuedBytes;
use crate::sessions::Claimed;
use crate::sharing::GroupCursor;
use crate::work_queues::keys::KeyHash;
use crate::{Ban, Cluster, Delayed, DelayedId, Incarnation, JobId, Places, Streams, WorkQueue, WorkQueues};

/// Bans that are read at a time.
const BANS_PER_PAGE: usize = 1024;
const KEYS_PER_ITEM: usize = 4096;

/// The parts of the state that a snapshot stores. The rest is derived from them on loading.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    pub cluster: Cluster,
    pub routes: CowMap<Arc<EpochIds>>,
    pub retained: CowMap<Kept>,
    pub retained_revision: Revision,
    pub turns: CowMap<GroupCursor>,
    pub shared_members: CowMap<MemberCounts>,
    pub backlogs: CowMap<Arc<Queue>>,
    pub feeds: Feeds,
    pub claims: CowMap<Claimed>,
    pub logins: CowMap<Box<[u8]>>,
    pub last_incarnation: Incarnation,
    pub delayed: CowMap<Arc<Delayed>>,
    pub streams: Streams,
    pub places: Places,
    pub work_queues: WorkQueues,
    pub dedup: FrozenDedup,
    pub sites: crate::Sites,
    pub clean_subscriptions: CowMap<u32>,
    pub queued_bytes: QueuedBytes,
}

impl Parts {
    pub(crate) fn encode(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut out = Encoder::new(to, self.cluster.feature_level)?;
        out.item(kind::META, (), &self.meta())?;
        out.item(kind::NODES, (), &self.cluster.nodes)?;
        self.encode_routes(&mut out)?;
        self.encode_consumers(&mut out)?;
        self.encode_settings(&mut out)?;
        self.encode_sinks(&mut out)?;
        out.items(kind::SITE, self.sites.iter())?;
        self.encode_rest(&mut out)?;
        out.item(kind::GLOBALS, (), &self.globals())?;
        out.finish()
    }

    fn encode_routes(&self, out: &mut Encoder<'_>) -> io::Result<()> {
        out.plain_items(kind::ROUTE, self.routes.sorted().map(|(filter, ids)| (filter, ids.as_slice())))?;
        out.plain_items(kind::SHARED_MEMBERS, self.shared_members.sorted())?;
        out.items(kind::TURN, self.turns.sorted())
    }

    /// Sessions and shared subscriptions, after the feeds and messages that their queues refer to.
    fn encode_consumers(&self, out: &mut Encoder<'_>) -> io::Result<()> {
        out.items(kind::FEED, self.feeds.all().sorted())?;
        let queues = self.number_messages(|message| out.item(kind::MESSAGE, (), &message))?;
        for shard in 0..CowMap::<()>::shards() {
            for claims in self.claims.sorted_shard(shard).chunks(PREFETCHED_SESSIONS) {
                Claimed::prefetch(claims.iter().map(|(_, claimed)| *claimed));
                claims.iter().try_for_each(|(client, claimed)| {
                    out.item(kind::CLAIM, (), &claimed.item(client, &queues))
                })?;
            }
        }
        out.plain_items(kind::LOGIN, self.logins.sorted())?;
        out.plain_items(kind::CLEAN_SUBSCRIPTIONS, self.clean_subscriptions.sorted())?;
        for (client, filter, place) in self.places.iter() {
            out.item(kind::PLACE, (client, filter), &place)?;
        }
        for (filter, queue) in self.backlogs.sorted() {
            out.item(kind::BACKLOG, filter, &queues.backlog(queue))?;
        }
        Ok(())
    }

    fn encode_settings(&self, out: &mut Encoder<'_>) -> io::Result<()> {
        let settings = &self.cluster.settings;
        out.items(kind::TENANT, settings.tenants.declared.sorted())?;
        out.items(kind::USER_QUOTAS, settings.tenants.user_quotas.sorted())?;
        out.items(kind::USER, settings.users_for_snapshot())?;
        out.plain_items(kind::PREVIOUS_CREDENTIALS, settings.previous.sorted())?;
        out.plain_items(kind::FORMER_CREDENTIALS, settings.former.sorted())?;
        out.plain(kind::RULES, settings.rules())?;
        for entry in settings.tenant_rules().iter() {
            out.plain(kind::TENANT_RULES, entry)?;
        }
        out.items(kind::API_KEY, settings.api_keys.sorted())?;
        out.items(kind::FLOW, settings.flows.all().sorted())?;
        out.plain_items(kind::SCHEMA, settings.schemas().iter())?;
        out.items(kind::USER_GROUP, settings.groups.all().sorted())?;
        out.plain(kind::BEHIND_GROUPS, settings.groups.behind())?;
        self.bans().try_for_each(|(banned, ban)| out.item(kind::BAN, banned, &ban))
    }

    fn encode_sinks(&self, out: &mut Encoder<'_>) -> io::Result<()> {
        for (name, stream) in self.streams.iter() {
            out.item(kind::STREAM, name, stream)?;
            out.plain_items(kind::TOMBSTONES, TombstonePage::all_of(stream).map(|page| (name, page)))?;
        }
        for (name, queue) in self.work_queues.iter() {
            out.item(kind::WORK_QUEUE, name, &WorkQueueItem::new(queue))?;
            out.plain_items(kind::QUEUE_KEYS, key_pages(queue).map(|page| (name, page)))?;
        }
        out.items(kind::DEDUP_SINK, &self.dedup.sinks)?;
        self.dedup.ids.iter().try_for_each(|id| out.item(kind::DEDUP_ID, (), &id))
    }

    fn encode_rest(&self, out: &mut Encoder<'_>) -> io::Result<()> {
        for (_, kept) in self.retained.sorted() {
            out.item(kind::RETAINED, (), &RetainedItem::new(kept))?;
        }
        self.for_each_delayed(|id, delayed| out.item(kind::DELAYED, id, delayed))?;
        out.plain_items(kind::QUEUED_BYTES, self.queued_bytes_by_owner())?;
        out.items(kind::BIRTH_HISTORY, self.cluster.births.histories().map(|(key, it)| (key, &**it)))?;
        out.plain_items(kind::PART, self.chunks())
    }

    fn meta(&self) -> Meta {
        Meta {
            clock_ms: self.cluster.clock.now_ms,
            last_incarnation: self.last_incarnation,
            feature_level: self.cluster.feature_level,
            retained_revision: self.retained_revision,
        }
    }

    fn globals(&self) -> Globals {
        let Self { cluster, feeds, .. } = self;
        Globals {
            wall_clocks: cluster.clock.wall_clocks.clone(),
            feed_counters: feeds.counters,
            drains: cluster.drains.clone(),
            flows_revision: cluster.settings.flows.revision(),
            date_ahead_ms: cluster.clock.date_ahead_ms,
            outage_ms: cluster.clock.outage_ms,
            pressures: cluster.pressures.clone(),
            date: feeds.date,
            id_seed: feeds.id_seed,
            erasures: feeds.erasures,
            over_share: cluster.over_share.clone(),
            state_budgets: cluster.state_budgets.clone(),
            rebalance: cluster.rebalance.clone(),
            queued_bytes_version: self.queued_bytes.version,
            publish_rates: cluster.publish_rates.clone(),
            births_revision: cluster.births.revision,
            archive: cluster.archive.clone(),
            identity: cluster.identity.clone(),
            credit: cluster.credit,
            was_api_closed: cluster.was_api_closed,
            apply_locks: cluster.settings.apply_locks.clone(),
            default_policy: cluster.settings.default_policy.clone(),
            starved_users: cluster.settings.groups.starved.clone(),
            removed_users: cluster.settings.removed_users.clone(),
            retired_tenants: cluster.settings.tenants.retired.clone(),
            credential_cutoffs: cluster.settings.tenants.cutoffs.clone(),
            fencing_tokens: feeds.fencing_tokens,
            refused_runs: cluster.refused_runs.clone(),
            row_id_cutover: cluster.row_id_cutover,
            calendar: cluster.calendar.clone(),
            downtime_ms: cluster.clock.downtime_ms,
        }
    }

    /// Passes each queued message to `write` once, and returns the encoder for the queues that refer to them.
    fn number_messages(
        &self,
        mut write: impl FnMut(MessageItem) -> io::Result<()>,
    ) -> io::Result<QueueEncoder> {
        let has_entries = |claimed: &Claimed| {
            claimed.session().is_some_and(|session| session.queue.entries().next().is_some())
        };
        let claims =
            (0..CowMap::<()>::shards()).flat_map(|shard| self.claims.sorted_where(shard, has_entries));
        let of_sessions = claims.filter_map(|(_, claimed)| Some(&claimed.session()?.queue));
        let of_groups = self.backlogs.sorted().map(|(_, queue)| &**queue);
        let mut encoder = QueueEncoder::default();
        for queue in of_sessions.chain(of_groups) {
            encoder.messages(queue, &mut write)?;
        }
        Ok(encoder)
    }

    fn for_each_delayed(
        &self,
        mut write: impl FnMut(DelayedId, &Delayed) -> io::Result<()>,
    ) -> io::Result<()> {
        self.delayed
            .sorted()
            .try_for_each(|(id, delayed)| write(id.parse().map_err(io::Error::other)?, delayed))
    }

    fn bans(&self) -> impl Iterator<Item = (Banned, Ban)> {
        let mut after = None;
        let pages = std::iter::from_fn(move || {
            let page = self.cluster.settings.bans(after.as_ref(), BANS_PER_PAGE);
            after = Some(page.last()?.0.clone());
            Some(page)
        });
        pages.flatten()
    }

    fn queued_bytes_by_owner(&self) -> impl Iterator<Item = impl Serialize> {
        self.queued_bytes.iter().map(|(key, bytes)| (key.scope, key.name, bytes))
    }

    fn chunks(&self) -> impl Iterator<Item = impl Serialize> {
        /// Copies the chunk in bulk; a slice is serialized byte by byte.
        #[derive(Serialize)]
        struct Chunk(#[serde(with = "mqtt::raw")] bytes::Bytes);

        let by_epoch = self.cluster.chunks.iter();
        by_epoch
            .flat_map(|(epoch_id, chunks)| chunks.iter().map(move |chunk| (epoch_id, Chunk(chunk.clone()))))
    }
}

fn key_pages(queue: &WorkQueue) -> impl Iterator<Item = Vec<(JobId, KeyHash)>> {
    let mut keys = queue.keys.iter_from(0);
    let pages = std::iter::repeat_with(move || keys.by_ref().take(KEYS_PER_ITEM).collect::<Vec<_>>());
    pages.take_while(|page| !page.is_empty())
}

/// Writes the items of a cluster at a feature level.
pub(super) struct Encoder<'a> {
    records: Records<'a>,
    level: u32,
}

impl<'a> Encoder<'a> {
    /// Writes the header.
    pub(super) fn new(to: &'a mut dyn Write, level: u32) -> io::Result<Self> {
        to.write_all(&MAGIC)?;
        to.write_all(&VERSION.to_le_bytes())?;
        Ok(Self { records: Records::new(to), level })
    }

    /// Fails if `value` has a field that the cluster's level does not allow. Writing it would stop older nodes, and
    /// dropping it would let replicas diverge.
    #[inline]
    fn check<T: Extensible>(&self, value: &T) -> io::Result<()> {
        let needed = value.fields_level();
        // Every node that reads this format knows the fields up to 0.3.
        if needed <= self.level.max(V0_3) {
            return Ok(());
        }
        let (name, level) = (T::NAME, self.level);
        Err(io::Error::other(format!(
            "{name} has a field of feature level {needed}, but the cluster is at {level}"
        )))
    }

    /// Writes `key` and `value` as the body, and then the fields of `value`.
    pub(super) fn item<T: Serialize + Extensible>(
        &mut self,
        kind: u8,
        key: impl Serialize,
        value: &T,
    ) -> io::Result<()> {
        self.check(value)?;
        self.records.item(kind, &(key, value, value.fields()))
    }

    fn items<'v, T: Serialize + Extensible + 'v>(
        &mut self,
        kind: u8,
        entries: impl IntoIterator<Item = (impl Serialize, &'v T)>,
    ) -> io::Result<()> {
        entries.into_iter().try_for_each(|(key, value)| self.item(kind, key, value))
    }

    /// Writes an item that has no fields in this release.
    fn plain(&mut self, kind: u8, body: impl Serialize) -> io::Result<()> {
        self.records.item(kind, &(body, Fields::default()))
    }

    fn plain_items(&mut self, kind: u8, bodies: impl IntoIterator<Item = impl Serialize>) -> io::Result<()> {
        bodies.into_iter().try_for_each(|body| self.plain(kind, body))
    }

    fn finish(mut self) -> io::Result<()> {
        self.plain(kind::END, self.records.items)?;
        self.records.flush()
    }
}
