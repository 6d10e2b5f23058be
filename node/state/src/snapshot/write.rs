//! Freezes a state and writes it.

use std::io::{self, Write};
use std::sync::Arc;

use accounting::Owner;

use super::records::Records;
use super::{DelayedItem, End, MAGIC, Meta, PartItem, RetainedItem, VERSION, kind};
use crate::backlog::date::Date;
use crate::backlog::feeds::Feeds;
use crate::cow::CowMap;
use crate::queues::{MessageItem, Queue, QueueEncoder};
use crate::quotas::backlog::QueuedBytes;
use crate::retained::Kept;
use crate::retained::replay::Revision;
use crate::routing::Routing;
use crate::routing::dedup::FrozenDedup;
use crate::routing::routes::EpochIds;
use crate::routing::shared::MemberCounts;
use crate::sessions::Claimed;
use crate::sharing::GroupCursor;
use crate::work_queues::ids::IdSeed;
use crate::{
    Cluster, Delayed, FlowState, FrozenBacklogs, Incarnation, Needed, Places, State, Streams, WorkQueues,
};

/// Bans that are read at a time.
const BANS_PER_PAGE: usize = 1024;
const KEYS_PER_ITEM: usize = 4096;

/// The state as of one moment, unaffected by what is applied afterwards.
#[derive(Clone, Debug)]
pub struct Frozen {
    cluster: Cluster,
    routes: CowMap<Arc<EpochIds>>,
    retained: CowMap<Kept>,
    retained_revision: Revision,
    turns: CowMap<GroupCursor>,
    shared_members: CowMap<MemberCounts>,
    backlogs: CowMap<Arc<Queue>>,
    feeds: Feeds,
    claims: CowMap<Claimed>,
    logins: CowMap<Box<[u8]>>,
    last_incarnation: Incarnation,
    delayed: CowMap<Arc<Delayed>>,
    streams: Streams,
    places: Places,
    work_queues: WorkQueues,
    dedup: FrozenDedup,
    clean_subscriptions: CowMap<u32>,
    queued_bytes: QueuedBytes,
}

impl State {
    /// Clones some thousand `Arc`s, however large the state is.
    pub fn freeze(&self) -> Frozen {
        let Routing {
            routes,
            retained,
            shared,
            streams,
            work_queues,
            dedup,
            usage,
            index: _,
            quota: _,
            group_bytes: _,
        } = &self.routing;
        Frozen {
            cluster: self.cluster.clone(),
            routes: routes.table().clone(),
            retained: retained.messages().clone(),
            retained_revision: retained.revision(),
            turns: shared.turns().clone(),
            shared_members: shared.counts().clone(),
            backlogs: shared.backlogs().clone(),
            feeds: self.queues.feeds.clone(),
            claims: self.sessions.claims().clone(),
            logins: self.sessions.logins().all().clone(),
            last_incarnation: self.sessions.last_incarnation,
            delayed: self.delayed.all().clone(),
            streams: streams.clone(),
            places: self.sessions.places.clone(),
            work_queues: work_queues.clone(),
            dedup: dedup.freeze(),
            clean_subscriptions: self.sessions.clean_subscriptions().clone(),
            queued_bytes: usage.queued.clone(),
        }
    }
}

impl Frozen {
    /// The feature level that a node needs to read it.
    pub fn feature_level(&self) -> u32 {
        self.cluster.feature_level
    }

    /// The records of the message store that it refers to. They are not part of what [`Self::write`] writes.
    pub fn needed(&self) -> Needed {
        self.backlogs().survey().needed
    }

    pub fn backlogs(&self) -> FrozenBacklogs {
        let (claims, groups, feeds) = (self.claims.clone(), self.backlogs.clone(), self.feeds.clone());
        let (streams, work_queues) = (self.streams.clone(), self.work_queues.clone());
        FrozenBacklogs { claims, logins: self.logins.clone(), groups, feeds, streams, work_queues }
    }

    /// # Errors
    /// Those of `to`.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&MAGIC)?;
        to.write_all(&VERSION.to_le_bytes())?;
        let mut records = Records::new(to, kind::META);
        let clock = &self.cluster.clock;
        let meta = Meta {
            clock_ms: clock.now_ms,
            last_incarnation: self.last_incarnation,
            feature_level: self.cluster.feature_level,
            retained_revision: self.retained_revision,
        };
        records.item(kind::META, &meta)?;
        records.item(kind::NODES, &self.cluster.nodes)?;
        records.item(kind::WALL_CLOCKS, &clock.wall_clocks)?;
        for (filter, epochs) in self.routes.sorted() {
            records.item(kind::ROUTE, &(filter, epochs.as_slice()))?;
        }
        for (filter, counts) in self.shared_members.sorted() {
            records.item(kind::SHARED_MEMBERS, &(filter, counts))?;
        }
        // Nodes of earlier releases have to read the snapshot until the level is raised.
        let has_store = self.cluster.has_store();
        if has_store {
            records.item(kind::FEEDS, &self.feeds.counters)?;
            self.feeds.all().sorted().try_for_each(|feed| records.item(kind::FEED, &feed))?;
            self.cluster.pressures.iter().try_for_each(|pressure| records.item(kind::PRESSURE, &pressure))?;
            self.cluster.over_share.iter().try_for_each(|over| records.item(kind::OVER_SHARE, &over))?;
        }
        let mut queues = QueueEncoder::default();
        let of_sessions = self.claims.sorted().filter_map(|(_, claimed)| Some(&claimed.session()?.queue));
        for queue in of_sessions.chain(self.backlogs.sorted().map(|(_, queue)| &**queue)) {
            queues.messages(queue, |item| match has_store {
                true => match &item.reader {
                    Some(tag) => records.item(kind::READER_MESSAGE, &(&item, tag)),
                    None => records.item(kind::TIMED_MESSAGE, &item),
                },
                false => records.item(kind::MESSAGE, &MessageItem::try_from(item)?),
            })?;
        }
        for (_, Kept { message, revision, owner }) in self.retained.sorted() {
            let item = RetainedItem { message: Arc::clone(message), revision: *revision };
            match owner.as_deref() {
                None => records.item(kind::RETAINED, &item)?,
                Some(Owner::User(user)) => records.item(kind::OWNED_RETAINED, &(item, Some(user)))?,
                Some(_) => records.item(kind::OWNED_RETAINED, &(item, None::<&str>))?,
            }
        }
        for (client, claimed) in self.claims.sorted() {
            let item = claimed.item(client, &queues);
            if has_store {
                let overflow = claimed.session().and_then(|session| queues.overflow(&session.queue));
                records.item(kind::CLAIM_WITH_OVERFLOW, &(item, overflow))?;
            } else {
                records.item(kind::CLAIM, &item)?;
            }
        }
        for (client, login) in self.logins.sorted() {
            records.item(kind::LOGIN, &(client, login))?;
        }
        if clock.date_ahead_ms > 0 {
            records.item(kind::DATE, &clock.date_ahead_ms)?;
        }
        if clock.outage_ms > 0 {
            records.item(kind::OUTAGE, &clock.outage_ms)?;
        }
        for (filter, turn) in self.turns.sorted() {
            records.item(kind::TURN, &(filter, *turn))?;
        }
        for (filter, queue) in self.backlogs.sorted() {
            let item = (filter, queues.backlog(queue));
            if has_store {
                records.item(kind::BACKLOG_WITH_OVERFLOW, &(item, queues.overflow(queue)))?;
            } else {
                records.item(kind::BACKLOG, &item)?;
            }
        }
        for (epoch_id, parts) in &self.cluster.chunks {
            for part in parts {
                records.item(kind::PART, &PartItem { epoch_id: *epoch_id, bytes: part.clone() })?;
            }
        }
        self.write_settings(&mut records)?;
        self.cluster.rebalance.iter().try_for_each(|rebalance| records.item(kind::REBALANCE, rebalance))?;
        for drain in &self.cluster.drains {
            records.item(kind::DRAIN, &drain)?;
        }
        for (id, delayed) in self.delayed.sorted() {
            let id = id.parse().map_err(io::Error::other)?;
            records.item(kind::DELAYED, &DelayedItem { id, delayed: Arc::clone(delayed) })?;
        }
        if self.feeds.date != Date::default() {
            records.item(kind::TIMESTAMPS, &self.feeds.date)?;
        }
        self.streams.iter().try_for_each(|stream| records.item(kind::STREAM, &stream))?;
        self.places.iter().try_for_each(|place| records.item(kind::PLACE, &place))?;
        self.work_queues.iter().try_for_each(|queue| records.item(kind::WORK_QUEUE, &queue))?;
        for (name, queue) in self.work_queues.iter().filter(|(_, queue)| queue.flow != FlowState::default()) {
            records.item(kind::FLOW_STATE, &(name, &queue.flow))?;
        }
        if self.feeds.erasures > 0 {
            records.item(kind::ERASURES, &self.feeds.erasures)?;
        }
        if self.feeds.id_seed != IdSeed::default() {
            records.item(kind::ID_SEED, &self.feeds.id_seed)?;
        }
        for (name, queue) in self.work_queues.iter().filter(|(_, queue)| !queue.ids.is_empty()) {
            records.item(kind::ID_RANGES, &(name, &queue.ids))?;
        }
        for (name, stream) in self.streams.iter().filter(|(_, stream)| !stream.holes.is_empty()) {
            records.item(kind::STREAM_HOLES, &(name, &stream.holes))?;
        }
        for (name, queue) in self.work_queues.iter().filter(|(_, queue)| !queue.holes.is_empty()) {
            records.item(kind::QUEUE_HOLES, &(name, &queue.holes))?;
        }
        for (name, queue) in self.work_queues.iter().filter(|(_, queue)| !queue.dead.expired.is_empty()) {
            records.item(kind::EXPIRED_LETTERS, &(name, &queue.dead.expired))?;
        }
        self.write_sink_options(&mut records)?;
        self.write_stream_erasures(&mut records)?;
        self.dedup.sinks.iter().try_for_each(|sink| records.item(kind::DEDUP_SINK, &sink))?;
        self.dedup.ids.iter().try_for_each(|id| records.item(kind::DEDUP_ID, &id))?;
        self.cluster.state_budgets.iter().try_for_each(|budget| records.item(kind::STATE_BUDGET, &budget))?;
        self.write_usage(&mut records)?;
        if self.cluster.births.revision > 0 {
            records.item(kind::BIRTH_REVISION, &self.cluster.births.revision)?;
        }
        self.cluster
            .births
            .histories()
            .try_for_each(|history| records.item(kind::BIRTH_HISTORY, &history))?;
        let items = records.items;
        records.item(kind::END, &End { items })?;
        records.flush()
    }

    fn write_usage(&self, records: &mut Records<'_>) -> io::Result<()> {
        self.clean_subscriptions
            .sorted()
            .try_for_each(|count| records.item(kind::CLEAN_SUBSCRIPTIONS, &count))?;
        if self.queued_bytes.version > 0 {
            records.item(kind::QUEUED_VERSION, &self.queued_bytes.version)?;
        }
        for (key, bytes) in self.queued_bytes.iter() {
            records.item(kind::QUEUED_BYTES, &(key.scope, key.name, bytes))?;
        }
        self.cluster.publish_rates.iter().try_for_each(|rates| records.item(kind::PUBLISH_RATES, &rates))
    }

    fn write_sink_options(&self, records: &mut Records<'_>) -> io::Result<()> {
        for (name, stream) in self.streams.iter().filter(|(_, stream)| stream.options != Default::default()) {
            records.item(kind::STREAM_OPTIONS, &(name, stream.options))?;
        }
        for (name, queue) in self.work_queues.iter() {
            let Some(extension) = queue.extension() else { continue };
            records.item(kind::QUEUE_EXTENSION, &(name, extension))?;
            let mut keys = queue.keys.iter_from(0).peekable();
            while keys.peek().is_some() {
                records
                    .item(kind::QUEUE_KEYS, &(name, keys.by_ref().take(KEYS_PER_ITEM).collect::<Vec<_>>()))?;
            }
        }
        Ok(())
    }

    fn write_stream_erasures(&self, records: &mut Records<'_>) -> io::Result<()> {
        for (name, stream) in self.streams.iter().filter(|(_, stream)| stream.erasures.version > 0) {
            records.item(kind::STREAM_ERASURES, &(name, &stream.erasures))?;
            for page in stream.holes.tombstones.encoded() {
                records.item(kind::TOMBSTONES, &(name, page))?;
            }
            for page in stream.erasures.pending.encoded() {
                records.item(kind::PENDING_TOMBSTONES, &(name, page))?;
            }
        }
        Ok(())
    }

    fn write_settings(&self, records: &mut Records<'_>) -> io::Result<()> {
        let settings = &self.cluster.settings;
        for tenant in settings.tenants.declared.sorted() {
            records.item(kind::TENANT, &tenant)?;
        }
        for quotas in settings.tenants.user_quotas.sorted() {
            records.item(kind::USER_QUOTAS, &quotas)?;
        }
        for user in settings.users_for_snapshot() {
            records.item(kind::USER, &user)?;
        }
        if settings.rules().1 > 0 {
            records.item(kind::RULES, &settings.rules())?;
        }
        for (name, key) in settings.api_keys.sorted() {
            match (&key.scope, &key.tenant) {
                (None, None) => records.item(kind::API_KEY, &(name, key))?,
                (Some(scope), None) => records.item(kind::SCOPED_API_KEY, &(name, key, scope))?,
                (scope, Some(tenant)) => records.item(kind::TENANT_API_KEY, &(name, key, scope, tenant))?,
            }
        }
        let flows = &settings.flows;
        if flows.revision() > 0 {
            records.item(kind::FLOWS, &flows.revision())?;
        }
        for flow in flows.all().sorted() {
            records.item(kind::FLOW, &flow)?;
        }
        for schema in settings.schemas().iter() {
            records.item(kind::SCHEMA, &schema)?;
        }
        for group in settings.groups.all().sorted() {
            records.item(kind::USER_GROUP, &group)?;
        }
        if !settings.groups.behind().is_empty() {
            records.item(kind::BEHIND_GROUPS, settings.groups.behind())?;
        }
        let mut after = None;
        loop {
            let page = settings.bans(after.as_ref(), BANS_PER_PAGE);
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            for ban in page {
                records.item(kind::BAN, &ban)?;
            }
        }
    }
}
