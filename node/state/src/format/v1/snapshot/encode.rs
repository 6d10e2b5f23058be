//! Writes format 1, in the order of records that release 0.2 has.

use std::io;

use serde::Serialize;

use super::kind;
use crate::Body;
use crate::format::fields::is_set;
use crate::format::snapshot::encode::{Encoder, key_pages};
use crate::format::snapshot::items::WorkQueueItem;
use crate::format::snapshot::{Globals, Parts, RetainedItem, TombstonePage};
use crate::queues::{MessageItem, QueueEncoder};

/// Writes all records but the last.
pub(in crate::format) fn encode(parts: &Parts, out: &mut Encoder<'_>) -> io::Result<()> {
    let globals = parts.globals();
    out.check(&globals)?;
    let mut writer = Writer { parts, globals: &globals, has_store: parts.cluster.has_store(), out };
    writer.cluster()?;
    let queues = parts.number_messages(|message| writer.message(&message))?;
    writer.retained()?;
    writer.claims(&queues)?;
    writer.backlogs(&queues)?;
    writer.settings()?;
    writer.sinks()?;
    writer.sink_extensions()?;
    writer.usage()
}

struct Writer<'a, 'w> {
    parts: &'a Parts,
    globals: &'a Globals,
    has_store: bool,
    out: &'a mut Encoder<'w>,
}

impl Writer<'_, '_> {
    fn cluster(&mut self) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        out.item(kind::META, (), &parts.meta())?;
        out.item(kind::NODES, (), &parts.cluster.nodes)?;
        out.plain(kind::WALL_CLOCKS, &globals.wall_clocks)?;
        out.plain_items(kind::ROUTE, parts.routes.sorted().map(|(filter, ids)| (filter, ids.as_slice())))?;
        out.plain_items(kind::SHARED_MEMBERS, parts.shared_members.sorted())?;
        if self.has_store {
            out.plain(kind::FEEDS, globals.feed_counters)?;
            out.items(kind::FEED, parts.feeds.all().sorted())?;
            out.plain_items(kind::PRESSURE, &globals.pressures)?;
            out.plain_items(kind::OVER_SHARE, &globals.over_share)?;
        }
        Ok(())
    }

    fn message(&mut self, item: &MessageItem) -> io::Result<()> {
        self.out.check(item)?;
        if !self.has_store {
            let Body::Inline(message) = &item.body else {
                return Err(io::Error::other("a stored message below the store's feature level"));
            };
            return self.out.plain(kind::MESSAGE, (item.is_shared, message));
        }
        match &item.reader {
            None => self.out.plain(kind::TIMED_MESSAGE, item),
            Some(tag) => self.out.plain(kind::READER_MESSAGE, (item, tag)),
        }
    }

    fn retained(&mut self) -> io::Result<()> {
        for (_, kept) in self.parts.retained.sorted() {
            let item = RetainedItem::new(kept);
            self.out.check(&item)?;
            match &item.owner {
                None => self.out.plain(kind::RETAINED, &item)?,
                Some(owner) => self.out.plain(kind::OWNED_RETAINED, (&item, owner))?,
            }
        }
        Ok(())
    }

    fn claims(&mut self, queues: &QueueEncoder) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        for (client, claimed) in parts.claims.sorted() {
            let item = claimed.item(client, queues);
            out.check(&item)?;
            if self.has_store {
                out.plain(kind::CLAIM_WITH_OVERFLOW, &item)?;
            } else {
                out.plain(kind::CLAIM, (item.client, item.incarnation, item.owner, item.will, item.session))?;
            }
        }
        out.plain_items(kind::LOGIN, parts.logins.sorted())?;
        optional(out, kind::DATE, (), &globals.date_ahead_ms)?;
        optional(out, kind::OUTAGE, (), &globals.outage_ms)
    }

    fn backlogs(&mut self, queues: &QueueEncoder) -> io::Result<()> {
        let Self { parts, out, .. } = self;
        out.items(kind::TURN, parts.turns.sorted())?;
        for (filter, queue) in parts.backlogs.sorted() {
            let item = queues.backlog(queue);
            out.check(&item)?;
            if self.has_store {
                out.plain(kind::BACKLOG_WITH_OVERFLOW, (filter, &item))?;
            } else {
                out.plain(kind::BACKLOG, (filter, item.dropped, &item.waiting))?;
            }
        }
        out.plain_items(kind::PART, parts.chunks())
    }

    fn settings(&mut self) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        let settings = &parts.cluster.settings;
        out.items(kind::TENANT, settings.tenants.declared.sorted())?;
        out.items(kind::USER_QUOTAS, settings.tenants.user_quotas.sorted())?;
        out.items(kind::USER, settings.users_for_snapshot())?;
        let (rules, revision) = settings.rules();
        optional(out, kind::RULES, rules, &revision)?;
        for (name, key) in settings.api_keys.sorted() {
            out.check(key)?;
            match (&key.scope, &key.tenant) {
                (None, None) => out.plain(kind::API_KEY, (name, key))?,
                (Some(scope), None) => out.plain(kind::SCOPED_API_KEY, (name, key, scope))?,
                (scope, Some(tenant)) => out.plain(kind::TENANT_API_KEY, (name, key, scope, tenant))?,
            }
        }
        optional(out, kind::FLOWS, (), &globals.flows_revision)?;
        out.items(kind::FLOW, settings.flows.all().sorted())?;
        out.plain_items(kind::SCHEMA, settings.schemas().iter())?;
        out.items(kind::USER_GROUP, settings.groups.all().sorted())?;
        optional(out, kind::BEHIND_GROUPS, (), settings.groups.behind())?;
        parts.bans().try_for_each(|(banned, ban)| out.item(kind::BAN, banned, &ban))?;
        out.plain_items(kind::REBALANCE, &globals.rebalance)?;
        out.plain_items(kind::DRAIN, &globals.drains)
    }

    fn sinks(&mut self) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        parts.for_each_delayed(|id, delayed| out.item(kind::DELAYED, id, delayed))?;
        optional(out, kind::TIMESTAMPS, (), &globals.date)?;
        out.items(kind::STREAM, parts.streams.iter())?;
        for (client, filter, place) in parts.places.iter() {
            out.item(kind::PLACE, (client, filter), &place)?;
        }
        for (name, queue) in parts.work_queues.iter() {
            out.item(kind::WORK_QUEUE, name, &WorkQueueItem::new(queue))?;
        }
        Ok(())
    }

    /// The side records of streams and work queues.
    fn sink_extensions(&mut self) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        let streams = || parts.streams.iter();
        let queues = || parts.work_queues.iter();
        queues().try_for_each(|(name, queue)| optional(out, kind::FLOW_STATE, name, &queue.flow))?;
        optional(out, kind::ERASURES, (), &globals.erasures)?;
        optional(out, kind::ID_SEED, (), &globals.id_seed)?;
        queues().try_for_each(|(name, queue)| optional(out, kind::ID_RANGES, name, &queue.ids))?;
        streams().try_for_each(|(name, stream)| optional(out, kind::STREAM_HOLES, name, &stream.holes))?;
        queues().try_for_each(|(name, queue)| optional(out, kind::QUEUE_HOLES, name, &queue.holes))?;
        queues()
            .try_for_each(|(name, queue)| optional(out, kind::EXPIRED_LETTERS, name, &queue.dead.expired))?;
        streams()
            .try_for_each(|(name, stream)| optional(out, kind::STREAM_OPTIONS, name, &stream.options))?;
        for (name, queue) in queues() {
            optional(out, kind::QUEUE_EXTENSION, name, &(queue.options, queue.schedule_item()))?;
            out.plain_items(kind::QUEUE_KEYS, key_pages(queue).map(|page| (name, page)))?;
        }
        for (name, stream) in streams().filter(|(_, stream)| stream.erasures.version > 0) {
            out.plain(kind::STREAM_ERASURES, (name, &stream.erasures))?;
            for TombstonePage { is_pending, encoded } in TombstonePage::all_of(stream) {
                let kind = if is_pending { kind::PENDING_TOMBSTONES } else { kind::TOMBSTONES };
                out.plain(kind, (name, encoded))?;
            }
        }
        out.items(kind::DEDUP_SINK, &parts.dedup.sinks)?;
        parts.dedup.ids.iter().try_for_each(|id| out.item(kind::DEDUP_ID, (), &id))
    }

    fn usage(&mut self) -> io::Result<()> {
        let Self { parts, globals, out, .. } = self;
        out.plain_items(kind::STATE_BUDGET, &globals.state_budgets)?;
        out.plain_items(kind::CLEAN_SUBSCRIPTIONS, parts.clean_subscriptions.sorted())?;
        optional(out, kind::QUEUED_VERSION, (), &globals.queued_bytes_version)?;
        out.plain_items(kind::QUEUED_BYTES, parts.queued_bytes_by_owner())?;
        out.plain_items(kind::PUBLISH_RATES, &globals.publish_rates)?;
        optional(out, kind::BIRTH_REVISION, (), &globals.births_revision)?;
        out.items(kind::BIRTH_HISTORY, parts.cluster.births.histories().map(|(key, it)| (key, &**it)))
    }
}

/// Writes `key` and `value`, unless `value` is the default.
fn optional<T>(out: &mut Encoder<'_>, kind: u8, key: impl Serialize, value: &T) -> io::Result<()>
where
    T: Default + PartialEq + Serialize,
{
    if is_set(value) { out.plain(kind, (key, value)) } else { Ok(()) }
}
