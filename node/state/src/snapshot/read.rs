//! Reads a state back.

use std::io::{self, Read};
use std::sync::Arc;

use auth::{Banned, Rules, User};
use serde::Deserialize;

use super::{
    DelayedItem, End, MAGIC, Meta, PartItem, RECORD_BYTES, RECORD_BYTES_MAX, RetainedItem, VERSION, claims,
    kind,
};
use crate::cluster::nodes::EpochId;
use crate::queues::{BacklogItem, MessageItem, QueueDecoder};
use crate::routing::shared::MemberCounts;
use crate::routing::sinks::Sink;
use crate::sessions::snapshot::ClaimLinker;
use crate::sharing::GroupCursor;
use crate::{ApiKey, Ban, Cluster, Drain, Flow, QueueMemory, State, Stream, UserGroup, WorkQueue};

impl State {
    /// Reads what [`Frozen::write`] wrote, and nothing beyond.
    ///
    /// # Errors
    /// Those of `from`; `InvalidData` if the bytes are damaged, not a snapshot, or of a newer format.
    pub fn read(from: &mut dyn Read, queue_memory: Arc<QueueMemory>) -> io::Result<Self> {
        check_head(from)?;
        let mut loader = Loader { state: Self::new(queue_memory), ..Loader::default() };
        loader.read(from)?;
        Ok(loader.state)
    }
}

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Reads and checks the header.
pub(super) fn check_head(from: &mut dyn Read) -> io::Result<()> {
    let mut head = [0; 12];
    from.read_exact(&mut head)?;
    if head[..8] != MAGIC {
        return Err(damaged("not a state snapshot"));
    }
    let version = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
    if version != VERSION {
        let text = format!("the snapshot has format version {version}, this node supports {VERSION}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(())
}

/// A kind and its items.
pub(super) type Record = (u8, Vec<u8>);

pub(super) fn record(from: &mut dyn Read) -> io::Result<Record> {
    let mut head = [0; 9];
    from.read_exact(&mut head)?;
    let len = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
    let crc = u32::from_le_bytes([head[5], head[6], head[7], head[8]]);
    if len > RECORD_BYTES_MAX {
        return Err(damaged("invalid snapshot record length"));
    }
    // Grows with the data that arrives, not with what a damaged length claims.
    let mut body = Vec::with_capacity((len as usize).min(2 * RECORD_BYTES));
    from.take(u64::from(len)).read_to_end(&mut body)?;
    if body.len() < len as usize {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the snapshot is truncated"));
    }
    if crc32c::crc32c_append(crc32c::crc32c(&head[..5]), &body) != crc {
        return Err(damaged("snapshot record checksum mismatch"));
    }
    Ok((head[0], body))
}

pub(super) fn unknown(kind: u8) -> io::Error {
    let text = format!("the snapshot has records of kind {kind}, unknown to this node");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Builds a state from records.
#[derive(Default)]
struct Loader {
    state: State,
    queues: QueueDecoder,
    /// The nodes were read; what refers to them follows.
    has_nodes: bool,
    items: u64,
}

impl Loader {
    /// Reads records up to the last.
    fn read(&mut self, from: &mut dyn Read) -> io::Result<()> {
        loop {
            let mut current = record(from)?;
            if claims::is_claim(current.0) {
                self.items += claims::load(&mut self.state, &mut self.queues, &mut current, from)?;
            }
            let (kind, mut rest) = (current.0, current.1.as_slice());
            while !rest.is_empty() {
                self.item(kind, &mut rest)?;
                self.items += 1;
            }
            if kind == kind::END {
                return Ok(());
            }
        }
    }

    fn item(&mut self, kind: u8, bytes: &mut &[u8]) -> io::Result<()> {
        let State { cluster, routing, sessions, queues, delayed, .. } = &mut self.state;
        match kind {
            kind::META => {
                let meta: Meta = take(bytes)?;
                cluster.clock.now_ms = meta.clock_ms;
                sessions.last_incarnation = meta.last_incarnation;
                cluster.feature_level = meta.feature_level;
                queues.set_clock(cluster);
                routing.retained.restore(meta.retained_revision);
            }
            kind::NODES => {
                let nodes = take(bytes)?;
                if std::mem::replace(&mut self.has_nodes, true) {
                    return Err(damaged("duplicate node list in the snapshot"));
                }
                cluster.nodes = nodes;
            }
            kind::WALL_CLOCKS => cluster.clock.wall_clocks = take(bytes)?,
            kind::ROUTE => {
                let (filter, epochs): (Box<str>, Vec<EpochId>) = take(bytes)?;
                for epoch_id in epochs {
                    check_epoch_id(cluster, epoch_id)?;
                    routing.add_route(&mut cluster.nodes, epoch_id, &filter);
                }
            }
            kind::FEEDS => queues.feeds.counters = take(bytes)?,
            kind::FEED => {
                let (filter, feed) = take(bytes)?;
                if !queues.feeds.restore(filter, feed) {
                    return Err(damaged("duplicate feed in the snapshot"));
                }
            }
            kind::PRESSURE => {
                let (epoch_id, pressure) = take(bytes)?;
                check_epoch_id(cluster, epoch_id)?;
                cluster.set_pressure(epoch_id, pressure);
            }
            kind::OVER_SHARE => {
                let (epoch_id, over_share) = take(bytes)?;
                check_epoch_id(cluster, epoch_id)?;
                cluster.set_over_share(epoch_id, &over_share);
            }
            kind::MESSAGE => {
                self.queues.message(take::<MessageItem>(bytes)?.into(), queues, cluster.clock_ms())
            }
            kind::TIMED_MESSAGE => self.queues.message(take(bytes)?, queues, cluster.clock_ms()),
            kind::READER_MESSAGE => {
                let mut item: crate::queues::TimedMessageItem = take(bytes)?;
                item.reader = Some(take(bytes)?);
                self.queues.message(item, queues, cluster.clock_ms());
            }
            kind::RETAINED => {
                let item: RetainedItem = take(bytes)?;
                routing.retained.insert(&item.message, item.revision, None);
            }
            kind::OWNED_RETAINED => {
                let (item, user): (RetainedItem, Option<Arc<str>>) = take(bytes)?;
                let owner = accounting::Owner::of_publisher(user.as_ref(), &item.message.publisher);
                routing.retained.insert(&item.message, item.revision, Some(owner));
            }
            kind::LOGIN => {
                let (client, mut login): (&str, &[u8]) = take(bytes)?;
                ClaimLinker { routing, sessions }.login(client, &take(&mut login)?)?;
            }
            kind::DATE => cluster.clock.date_ahead_ms = take(bytes)?,
            kind::OUTAGE => cluster.clock.outage_ms = take(bytes)?,
            kind::TURN => {
                let (filter, turn): (Arc<str>, GroupCursor) = take(bytes)?;
                routing.shared.set_turn(&filter, turn);
            }
            kind::SHARED_MEMBERS => {
                let (filter, counts): (Box<str>, MemberCounts) = take(bytes)?;
                for (epoch_id, members) in counts {
                    routing.shared.count_members(&mut routing.index, &filter, epoch_id, members);
                }
            }
            kind::BACKLOG | kind::BACKLOG_WITH_OVERFLOW => {
                let (filter, item): (Arc<str>, BacklogItem) = take(bytes)?;
                let mut queue = self.queues.backlog(item)?;
                if kind == kind::BACKLOG_WITH_OVERFLOW {
                    self.queues.overflow(&mut queue, take(bytes)?, queues)?;
                }
                routing.shared.set_backlog(&routing.index, filter, queue);
            }
            kind::PART => {
                let part: PartItem = take(bytes)?;
                check_epoch_id(cluster, part.epoch_id)?;
                cluster.chunks.entry(part.epoch_id).or_default().push(part.bytes);
            }
            kind::USER => {
                let (name, user): (Arc<str>, User) = take(bytes)?;
                cluster.settings.set_user(name, user);
            }
            kind::RULES => {
                let (rules, revision): (Rules, u64) = take(bytes)?;
                cluster.settings.set_rules(rules, revision);
            }
            kind::BAN => {
                let (banned, ban): (Banned, Ban) = take(bytes)?;
                cluster.settings.ban(&banned, ban);
            }
            kind::TENANT => {
                let (name, config): (Arc<str>, crate::TenantConfig) = take(bytes)?;
                cluster.settings.tenants.replace_tenant(&name, Some(config));
            }
            kind::USER_QUOTAS => {
                let (user, quotas): (Arc<str>, crate::Quotas) = take(bytes)?;
                cluster.settings.tenants.replace_user(&user, Some(quotas));
                sessions.track_user(&user, true);
            }
            kind::CLEAN_SUBSCRIPTIONS => {
                let (client, count): (&str, u32) = take(bytes)?;
                sessions.set_clean_subscriptions(client, count);
            }
            kind::QUEUED_VERSION => routing.usage.queued.version = take(bytes)?,
            kind::QUEUED_BYTES => {
                let (scope, name, queued): (crate::QuotaScope, Arc<str>, u64) = take(bytes)?;
                routing.usage.queued.by_name[scope as usize].insert(name, queued);
            }
            kind::PUBLISH_RATES => {
                let (epoch_id, rates) = take(bytes)?;
                check_epoch_id(cluster, epoch_id)?;
                cluster.publish_rates.insert(epoch_id, rates);
            }
            kind::API_KEY => {
                let (name, key): (Arc<str>, ApiKey) = take(bytes)?;
                cluster.settings.api_keys.insert(name, key);
            }
            kind::TENANT_API_KEY => {
                let (name, key, scope, tenant): (Arc<str>, ApiKey, _, _) = take(bytes)?;
                cluster.settings.api_keys.insert(name, ApiKey { scope, tenant: Some(tenant), ..key });
            }
            kind::SCOPED_API_KEY => {
                let (name, key, scope): (Arc<str>, ApiKey, auth::TopicScope) = take(bytes)?;
                cluster.settings.api_keys.insert(name, ApiKey { scope: Some(scope), ..key });
            }
            kind::BIRTH_REVISION => cluster.births.revision = take(bytes)?,
            kind::BIRTH_HISTORY => {
                let (key, history) = take(bytes)?;
                cluster.births.restore(key, history);
            }
            kind::FLOWS => cluster.settings.flows.restore_revision(take(bytes)?),
            kind::FLOW => {
                let (name, flow): (Arc<str>, Flow) = take(bytes)?;
                cluster.settings.flows.put(name, flow);
            }
            kind::SCHEMA => {
                let (name, descriptor_set) = take(bytes)?;
                cluster.settings.put_schema(name, descriptor_set);
            }
            kind::USER_GROUP => {
                let (name, group): (Arc<str>, UserGroup) = take(bytes)?;
                cluster.settings.groups.restore(&name, group);
            }
            kind::BEHIND_GROUPS => cluster.settings.groups.restore_behind(take(bytes)?),
            kind::DRAIN => {
                let (epoch_id, drain): (EpochId, Drain) = take(bytes)?;
                check_epoch_id(cluster, epoch_id)?;
                cluster.drains.insert(epoch_id, drain);
            }
            kind::DELAYED => {
                let item: DelayedItem = take(bytes)?;
                delayed.insert(item.id, &item.delayed);
                routing.usage.charge_delayed(&item.delayed);
            }
            kind::TIMESTAMPS => queues.feeds.date = take(bytes)?,
            kind::STREAM => {
                let (name, stream): (Arc<str>, Stream) = take(bytes)?;
                routing.index.add_sink(&stream.config.filters, &Sink::Stream(Arc::clone(&name)));
                routing.streams.all_mut().insert(name, stream);
            }
            kind::PLACE => {
                let (client, filter, place): (Arc<str>, Box<str>, _) = take(bytes)?;
                sessions.places.set(&client, &filter, place);
            }
            kind::WORK_QUEUE => {
                let (name, mut queue): (Arc<str>, WorkQueue) = take(bytes)?;
                queue.restore();
                routing.index.add_sink(&queue.config.filters, &Sink::Queue(Arc::clone(&name)));
                routing.work_queues.insert(name, queue);
            }
            kind::FLOW_STATE => {
                let (name, flow): (Arc<str>, _) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                queue.ok_or_else(|| damaged("the snapshot has flow state without a queue"))?.flow = flow;
            }
            kind::ERASURES => queues.feeds.erasures = take(bytes)?,
            kind::ID_SEED => queues.feeds.id_seed = take(bytes)?,
            kind::ID_RANGES => {
                let (name, ids): (Arc<str>, _) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                queue.ok_or_else(|| damaged("the snapshot has id ranges without a queue"))?.ids = ids;
            }
            kind::STREAM_HOLES => {
                let (name, holes): (Arc<str>, _) = take(bytes)?;
                let stream = routing.streams.all_mut().get_mut(&name);
                stream.ok_or_else(|| damaged("the snapshot has holes without a stream"))?.holes = holes;
            }
            kind::STREAM_ERASURES => {
                let (name, erasures): (Arc<str>, _) = take(bytes)?;
                let restored = routing.streams.update(&name, |stream| stream.erasures = erasures);
                restored.ok_or_else(|| damaged("the snapshot has erasures without a stream"))?;
            }
            kind::TOMBSTONES | kind::PENDING_TOMBSTONES => {
                let (name, page): (Arc<str>, Vec<u8>) = take(bytes)?;
                let restore = |stream: &mut Stream| match kind {
                    kind::TOMBSTONES => stream.holes.tombstones.restore(&page),
                    _ => stream.erasures.pending.restore(&page),
                };
                if routing.streams.update(&name, restore) != Some(true) {
                    return Err(damaged("the snapshot has invalid tombstones"));
                }
            }
            kind::EXPIRED_LETTERS => {
                let (name, expired): (Arc<str>, _) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                queue.ok_or_else(|| damaged("the snapshot has holes without a queue"))?.dead.expired =
                    expired;
            }
            kind::QUEUE_HOLES => {
                let (name, holes): (Arc<str>, _) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                queue.ok_or_else(|| damaged("the snapshot has holes without a queue"))?.holes = holes;
            }
            kind::STREAM_OPTIONS => {
                let (name, options): (Arc<str>, _) = take(bytes)?;
                let stream = routing.streams.all_mut().get_mut(&name);
                stream.ok_or_else(|| damaged("the snapshot has options without a stream"))?.options = options;
            }
            kind::QUEUE_EXTENSION => {
                let (name, extension): (Arc<str>, _) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                queue
                    .ok_or_else(|| damaged("the snapshot has options without a queue"))?
                    .restore_extension(extension);
            }
            kind::QUEUE_KEYS => {
                let (name, keys): (Arc<str>, Vec<_>) = take(bytes)?;
                let queue = routing.work_queues.get_mut(&name);
                let queue = queue.ok_or_else(|| damaged("the snapshot has keys without a queue"))?;
                keys.into_iter().for_each(|(job, key)| queue.restore_key(job, key));
            }
            kind::DEDUP_SINK => routing.dedup.restore_sink(take(bytes)?),
            kind::DEDUP_ID => routing.dedup.restore_id(take(bytes)?),
            kind::REBALANCE => cluster.rebalance = Some(take(bytes)?),
            kind::STATE_BUDGET => {
                let (node, budget) = take(bytes)?;
                cluster.state_budgets.insert(node, budget);
            }
            kind::END => {
                let end: End = take(bytes)?;
                if end.items != self.items {
                    return Err(damaged("the snapshot is missing records"));
                }
            }
            other => return Err(unknown(other)),
        }
        Ok(())
    }
}

fn check_epoch_id(cluster: &Cluster, epoch_id: EpochId) -> io::Result<()> {
    match cluster.nodes.record(epoch_id) {
        Some(_) => Ok(()),
        None => Err(damaged("the snapshot refers to an unknown node epoch")),
    }
}

/// Decodes the item at the start of `bytes`, and advances past it.
pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> io::Result<T> {
    let (item, rest) =
        postcard::take_from_bytes(bytes).map_err(|e| damaged(&format!("corrupt snapshot record: {e}")))?;
    *bytes = rest;
    Ok(item)
}
