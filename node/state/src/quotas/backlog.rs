//! The backlog bytes of tenants and users: their queued and delayed messages, and a tenant's streams and work queues.
//!
//! Queued bytes are an estimate. `apply` adds each message that it stores, but cannot see what a consumer frees: a
//! million sessions may share one feed. So a node measures the queues in the background, and proposes the difference.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::tenant::{self, split_name};
use mqtt::{Message, Publication, QoS};

use super::{QuotaKey, QuotaRefusal, QuotaScope, Resource};
use crate::apply::publish::{PublishHandler, Source};
use crate::cow::CowMap;
use crate::limits::OWNERS_CHECKED_MAX;
use crate::queues::Queue;
use crate::routing::Routing;
use crate::routing::dedup::Candidate;
use crate::routing::shared::group::Group;
use crate::routing::sinks::Sink;
use crate::{Cluster, Delayed, Effect, Outcome, RoutingView, Size, State, UserTotals};

/// A connected consumer with no more than this in its queue keeps up, and gets messages even at the quota.
const IN_FLIGHT_BYTES: u64 = 16 << 10;
/// Wills and presence events cannot be refused. They are stored until a tenant holds this many times its quota.
const UNREFUSABLE_FACTOR: u64 = 2;

/// The replicated estimates of queued bytes, by scope: of every tenant, and of the users that have a backlog quota.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedBytes {
    pub by_name: [CowMap<u64>; 2],
    /// Counts the corrections.
    pub version: u64,
}

impl QueuedBytes {
    pub(crate) fn get(&self, key: QuotaKey<'_>) -> u64 {
        self.by_name[key.scope as usize].get(key.name).copied().unwrap_or(0)
    }

    fn add(&mut self, key: QuotaKey<'_>, delta: i64) {
        let bytes = self.get(key).saturating_add_signed(delta);
        let table = &mut self.by_name[key.scope as usize];
        if bytes == 0 {
            table.remove(key.name);
        } else if let Some(known) = table.get_mut(key.name) {
            *known = bytes;
        } else {
            table.insert(key.name.into(), bytes);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (QuotaKey<'_>, u64)> {
        QuotaScope::ALL.into_iter().flat_map(|scope| {
            self.by_name[scope as usize].sorted().map(move |(name, bytes)| (QuotaKey { scope, name }, *bytes))
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.iter().all(|table| table.len() == 0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct BacklogUsage {
    pub queued: QueuedBytes,
    /// By scope. Derived from the delayed messages.
    delayed: [UserTotals; 2],
}

impl BacklogUsage {
    pub(crate) fn delayed_bytes(&self, key: QuotaKey<'_>) -> u64 {
        self.delayed[key.scope as usize].get(key.name) as u64
    }

    pub(crate) fn charge_delayed(&mut self, delayed: &Delayed) {
        for key in keys_of(delayed) {
            self.delayed[key.scope as usize].replace(key.name, 0, delayed.size_bytes());
        }
    }

    pub(crate) fn release_delayed(&mut self, delayed: &Delayed) {
        for key in keys_of(delayed) {
            self.delayed[key.scope as usize].replace(key.name, delayed.size_bytes(), 0);
        }
    }

    pub(super) fn correct(&mut self, version: u64, corrections: &[(QuotaScope, Arc<str>, i64)]) -> Outcome {
        if version != self.queued.version {
            return Outcome::Stale;
        }
        self.queued.version += 1;
        for (scope, name, delta) in corrections {
            self.queued.add(QuotaKey { scope: *scope, name }, *delta);
        }
        Outcome::Ok
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let queued: usize = self.queued.by_name.iter().map(CowMap::heap_bytes).sum();
        queued + self.delayed.iter().map(UserTotals::heap_bytes).sum::<usize>()
    }

    pub(crate) fn check_invariants(&self, delayed_bytes: usize) {
        let is_charged = self.delayed.iter().any(|totals| !totals.is_empty());
        debug_assert!(delayed_bytes > 0 || !is_charged, "a delayed message is released when it is removed");
    }
}

fn keys_of(delayed: &Delayed) -> impl Iterator<Item = QuotaKey<'_>> {
    let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_deref());
    QuotaKey::of_message(&delayed.message.topic, user)
}

fn tenant_of(sink: &Sink) -> Option<QuotaKey<'_>> {
    let (Sink::Stream(name) | Sink::Queue(name)) = sink;
    split_name(name).map(|(tenant, _)| QuotaKey::tenant(tenant))
}

impl Routing {
    pub(crate) fn backlog_bytes(&self, key: QuotaKey<'_>) -> u64 {
        let bytes = self.usage.queued.get(key) + self.usage.delayed_bytes(key);
        if key.scope == QuotaScope::User || !self.has_sinks() {
            return bytes;
        }
        let prefix = [tenant::PREFIX, key.name, "/"].concat();
        let streams = self.streams.with_prefix(&prefix).map(|stream| stream.size());
        let queues = self.work_queues.with_prefix(&prefix).map(|queue| queue.size() + queue.dead.size());
        bytes + streams.chain(queues).map(Size::on_disk).sum::<u64>()
    }

    /// The first of `keys` whose quota has no room for `bytes` more.
    fn check_backlog_room<'a>(
        &self,
        keys: impl IntoIterator<Item = QuotaKey<'a>>,
        bytes: u64,
        cluster: &Cluster,
    ) -> Result<(), QuotaRefusal> {
        for key in keys {
            let limit = cluster.settings.quota(key, Resource::BacklogBytes);
            if limit.is_some_and(|limit| self.backlog_bytes(key) + bytes > limit) {
                return Err(key.refusal(Resource::BacklogBytes));
            }
        }
        Ok(())
    }
}

/// What is left of a tenant's quota while one message at QoS 0 goes to its sinks, which all belong to the topic's tenant.
/// Computing the usage walks all sinks of the tenant, so it is done once per message.
#[derive(Default)]
pub(crate) struct SinkRoom(Option<u64>);

impl SinkRoom {
    /// Takes room for one copy. If there is none, the message is counted as refused.
    pub(crate) fn try_take(
        &mut self,
        sink: &Sink,
        size_bytes: usize,
        routing: &Routing,
        cluster: &Cluster,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(key) = tenant_of(sink) else { return true };
        let Some(limit) = cluster.settings.quota(key, Resource::BacklogBytes) else { return true };
        let room = self.0.get_or_insert_with(|| limit.saturating_sub(routing.backlog_bytes(key)));
        let Some(left) = room.checked_sub(Size::of(size_bytes).on_disk()) else {
            key.refusal(Resource::BacklogBytes).report(1, effects);
            return false;
        };
        *room = left;
        true
    }
}

/// How far a consumer is behind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lag {
    KeepsUp,
    /// It has this many bytes in memory. They may be gone in a moment, so only the measurement counts them.
    InMemory(u64),
    Stored,
}

impl Lag {
    fn of(queue: &Queue) -> Self {
        match queue.in_memory().on_disk() {
            _ if queue.is_following() => Self::Stored,
            ..=IN_FLIGHT_BYTES => Self::KeepsUp,
            bytes => Self::InMemory(bytes),
        }
    }
}

/// What a publish would add for one tenant or user that has a backlog quota.
#[derive(Default)]
struct Demand {
    limit: u64,
    /// Copies in feeds, and in streams and work queues.
    queued: u64,
    in_sinks: u64,
    /// The largest queue in memory, which the estimate may not include yet.
    in_memory_bytes: u64,
    /// The last feed that was counted: its consumers share one copy.
    feed: usize,
}

struct Demands<'a> {
    cluster: &'a Cluster,
    by_key: BTreeMap<(QuotaScope, Box<str>), Demand>,
    /// Numbers the feeds, from 1.
    feed: usize,
}

impl Demands<'_> {
    fn entry(&mut self, key: QuotaKey<'_>) -> Option<&mut Demand> {
        let limit = self.cluster.settings.quota(key, Resource::BacklogBytes)?;
        Some(self.by_key.entry((key.scope, key.name.into())).or_insert(Demand { limit, ..Demand::default() }))
    }

    fn add(&mut self, key: QuotaKey<'_>, lag: Lag) {
        let feed = self.feed;
        let Some(demand) = (lag != Lag::KeepsUp).then(|| self.entry(key)).flatten() else { return };
        match lag {
            Lag::InMemory(bytes) => demand.in_memory_bytes = demand.in_memory_bytes.max(bytes),
            _ => demand.queued += u64::from(std::mem::replace(&mut demand.feed, feed) != feed),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (QuotaKey<'_>, &Demand)> {
        self.by_key.iter().map(|((scope, name), demand)| (QuotaKey { scope: *scope, name }, demand))
    }
}

impl<'a> RoutingView<'a> {
    /// Refuses a retained message that its user's or its tenant's quota has no room for, and a message that would add
    /// to the backlog of a tenant or a user beyond its quota.
    pub(crate) fn check_quotas(
        self,
        message: &Publication<'_>,
        user: Option<&str>,
        skipped: &[Arc<str>],
    ) -> Result<(), QuotaRefusal> {
        if message.retain {
            self.routing.retained.check_quotas(message, user, &self.cluster.settings)?;
        }
        if !self.cluster.settings.has_backlog_quotas() {
            return Ok(());
        }
        let bytes = Size::of(message.size_bytes()).on_disk();
        for (key, demand) in self.demands(message, user, skipped).iter() {
            let used = self.routing.backlog_bytes(key).max(demand.in_memory_bytes);
            if used + bytes * (demand.queued + demand.in_sinks).max(1) > demand.limit {
                return Err(key.refusal(Resource::BacklogBytes));
            }
        }
        Ok(())
    }

    /// Its work is bounded by [`OWNERS_CHECKED_MAX`] for each filter and shared subscription that matches.
    fn demands(self, message: &Publication<'_>, user: Option<&str>, skipped: &[Arc<str>]) -> Demands<'a> {
        let mut demands = Demands { cluster: self.cluster, by_key: BTreeMap::new(), feed: 0 };
        if message.qos == QoS::AtMostOnce {
            return demands;
        }
        let found = self.routing.index.search(message.topic);
        for filter in found.durable_filters(message.publisher) {
            let Some(all) = self.routing.index.sessions(filter) else { continue };
            demands.feed += 1;
            for (client, sub) in all.iter().take(OWNERS_CHECKED_MAX) {
                if sub.is_durable() && !sub.excludes(client, message.publisher) {
                    let lag = self.session_lag(client).unwrap_or(Lag::Stored);
                    self.keys_of_client(client).for_each(|key| demands.add(key, lag));
                }
            }
            if all.len() > OWNERS_CHECKED_MAX
                && self.feeds.followed(filter).is_some()
                && let Some(tenant) = tenant::of_topic(filter)
            {
                demands.add(QuotaKey::tenant(tenant), Lag::Stored);
            }
        }
        for group in found.groups().filter(|group| group.is_durable()) {
            demands.feed += 1;
            self.add_group(group, &mut demands);
        }
        let candidate = Candidate::new(*message, user, self.cluster);
        for sink in found.sinks_taking(message.publisher, skipped) {
            let key = self.routing.dedup_key(&sink, &candidate);
            if !key.is_some_and(|key| self.routing.dedup.contains(key, self.cluster))
                && let Some(demand) = tenant_of(&sink).and_then(|key| demands.entry(key))
            {
                demand.in_sinks += 1;
            }
        }
        demands
    }

    /// A shared subscription belongs to the tenant and the user that all of its members have in common.
    fn add_group(self, group: &Group, demands: &mut Demands<'_>) {
        let members = || group.members().iter().take(OWNERS_CHECKED_MAX).map(|member| &*member.client);
        let Some(first) = members().next() else { return };
        let of_members = members().filter_map(|client| self.session_lag(client)).min();
        let is_unserved = of_members.is_none()
            && group.members().len() <= OWNERS_CHECKED_MAX
            && group.epochs().next().is_none();
        let of_queue = self.routing.shared.backlog(&group.full).map(Lag::of);
        let lag = if is_unserved { Some(Lag::Stored) } else { of_queue.max(of_members) };
        for key in self.keys_of_client(first) {
            if members().all(|client| self.keys_of_client(client).any(|other| other == key)) {
                demands.add(key, lag.unwrap_or(Lag::KeepsUp));
            }
        }
    }

    /// `None`: the session is offline.
    fn session_lag(self, client: &str) -> Option<Lag> {
        let session = self.sessions.session(client)?;
        session.owner().filter(|owner| self.cluster.nodes.is_up(*owner)).map(|_| Lag::of(&session.queue))
    }

    fn keys_of_client<'c>(self, client: &'c str) -> impl Iterator<Item = QuotaKey<'c>>
    where
        'a: 'c,
    {
        QuotaKey::of_client(client, self.sessions.logins().user(client))
    }
}

impl State {
    /// As the check in `apply`, for publishes that are acknowledged before they are applied.
    ///
    /// # Errors
    /// The quota that has no room for the message.
    pub fn check_quotas(
        &self,
        publication: &Publication<'_>,
        user: Option<&str>,
        skipped: &[Arc<str>],
    ) -> Result<(), QuotaRefusal> {
        self.routing().check_quotas(publication, user, skipped)
    }
}

impl PublishHandler<'_> {
    fn view(&self) -> RoutingView<'_> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        RoutingView { cluster, routing, sessions, feeds: &queues.feeds }
    }

    /// See [`RoutingView::check_quotas`]. The error is the outcome of the command.
    #[inline]
    pub(crate) fn check_quotas(&mut self, message: &Message, user: Option<&str>) -> Result<(), Outcome> {
        if !self.cluster.settings.has_quotas() {
            return Ok(());
        }
        let checked = self.view().check_quotas(&message.borrow(), user, self.skipped);
        checked.map_err(|refusal| Outcome::OverQuota(refusal.report(1, &mut self.cx.effects)))
    }

    /// A delayed message needs room while it waits. It is acknowledged now, so its consumers need room now too.
    pub(crate) fn check_delayed_quotas(&mut self, delayed: &Delayed) -> Result<(), Outcome> {
        let bytes = delayed.size_bytes() as u64;
        let room = self.routing.check_backlog_room(keys_of(delayed), bytes, self.cluster);
        room.map_err(|refusal| Outcome::OverQuota(refusal.report(1, &mut self.cx.effects)))?;
        self.check_quotas(&delayed.message, delayed.sender.as_ref().and_then(|sender| sender.user.as_deref()))
    }

    /// Charges a message that is about to be published. Returns a replacement at QoS 0, which no session stores, for a
    /// will or a presence event whose tenant is far beyond its quota.
    pub(crate) fn charge_backlogs(
        &mut self,
        message: &Message,
        user: Option<&str>,
        source: Source,
    ) -> Option<Arc<Message>> {
        let Demands { by_key, .. } = self.view().demands(&message.borrow(), user, self.skipped);
        let demands = Demands { cluster: self.cluster, by_key, feed: 0 };
        let is_closed = |(key, demand): &(QuotaKey<'_>, &Demand)| {
            source == Source::Broker
                && key.scope == QuotaScope::Tenant
                && self.routing.backlog_bytes(*key) >= demand.limit.saturating_mul(UNREFUSABLE_FACTOR)
        };
        if let Some((key, _)) = demands.iter().find(is_closed) {
            key.refusal(Resource::BacklogBytes).report(1, &mut self.cx.effects);
            return Some(Arc::new(Message { qos: QoS::AtMostOnce, ..message.clone() }));
        }
        let bytes = Size::of(message.size_bytes()).on_disk();
        for (key, demand) in demands.iter().filter(|(_, demand)| demand.queued > 0) {
            self.routing.usage.queued.add(key, i64::try_from(bytes * demand.queued).unwrap_or(i64::MAX));
        }
        None
    }
}
