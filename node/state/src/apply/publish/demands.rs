//! What a message would add to the backlogs of the tenants and users that have a backlog quota.

use std::collections::BTreeMap;

use mqtt::{Publication, QoS, tenant};

use super::destinations::MatchedSinks;
use crate::limits::OWNERS_CHECKED_MAX;
use crate::queues::Queue;
use crate::routing::Routing;
use crate::routing::index::Matches;
use crate::routing::shared::group::Group;
use crate::routing::subscribers::Subscribers;
use crate::routing::usage::BacklogUsage;
use crate::{CONSUMER_PREFIX, QuotaKey, QuotaRefusal, QuotaScope, Resource, RoutingView, Size};

/// A connected consumer with no more than this in its queue keeps up, and gets messages even at the quota.
const IN_FLIGHT_BYTES: u64 = 16 << 10;
/// Wills and presence events cannot be refused. They are stored until a tenant holds this many times its quota.
const UNREFUSABLE_FACTOR: u64 = 2;

/// A tenant's flow may publish up to this many times the quota. Its own queue may have filled that, and must drain.
const OWN_FLOW_FACTOR: u64 = 2;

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

/// What a message would add for one tenant or user.
#[derive(Default)]
struct Demand {
    limit: u64,
    /// Copies in feeds.
    queued: u64,
    /// Copies in streams and work queues.
    in_sinks: u64,
    /// The largest queue in memory, which the estimate may not include yet.
    in_memory_bytes: u64,
    /// The last feed that was counted: its consumers share one copy.
    feed: usize,
}

/// The demands of one message. Admission checks them, and the commit charges them.
#[derive(Default)]
pub(super) struct Demands {
    /// The size of one copy on disk.
    copy_bytes: u64,
    by_key: BTreeMap<(QuotaScope, Box<str>), Demand>,
}

impl Demands {
    /// The work is bounded by [`OWNERS_CHECKED_MAX`] for each filter and shared subscription that matches.
    #[inline]
    pub(super) fn new(
        view: RoutingView<'_>,
        message: &Publication<'_>,
        matches: &Matches<'_>,
        sinks: &MatchedSinks<'_>,
    ) -> Self {
        if !view.cluster.settings.has_backlog_quotas() || message.qos == QoS::AtMostOnce {
            return Self::default();
        }
        let mut tally = Tally { view, by_key: BTreeMap::new(), feed: 0 };
        for (filter, subscribers) in matches.durable(message.publisher) {
            tally.add_filter(filter, subscribers, message.publisher);
        }
        for group in matches.groups().filter(|group| group.is_durable()) {
            tally.add_group(group);
        }
        tally.add_sinks(sinks);
        if let Some((own, _)) = message.publisher.strip_prefix(CONSUMER_PREFIX).and_then(tenant::split_name)
            && let Some(demand) = tally.by_key.get_mut(&(QuotaScope::Tenant, own.into()))
        {
            demand.limit = demand.limit.saturating_mul(OWN_FLOW_FACTOR);
        }
        Self { copy_bytes: Size::of(message.size_bytes()).on_disk(), by_key: tally.by_key }
    }

    fn iter(&self) -> impl Iterator<Item = (QuotaKey<'_>, &Demand)> {
        self.by_key.iter().map(|((scope, name), demand)| (QuotaKey { scope: *scope, name }, demand))
    }

    /// Fails with the first quota that has no room for its demand.
    pub(super) fn check(&self, routing: &Routing) -> Result<(), QuotaRefusal> {
        for (key, demand) in self.iter() {
            let used = routing.backlog_bytes(key).max(demand.in_memory_bytes);
            let copies = (demand.queued + demand.in_sinks).max(1);
            if used + self.copy_bytes * copies > demand.limit {
                return Err(key.refusal(Resource::BacklogBytes));
            }
        }
        Ok(())
    }

    /// The first tenant that is so far beyond its quota that not even wills and presence events are stored for it.
    pub(super) fn closed_tenant(&self, routing: &Routing) -> Option<QuotaKey<'_>> {
        let is_closed = |(key, demand): &(QuotaKey<'_>, &Demand)| {
            key.scope == QuotaScope::Tenant
                && routing.backlog_bytes(*key) >= demand.limit.saturating_mul(UNREFUSABLE_FACTOR)
        };
        self.iter().find(is_closed).map(|(key, _)| key)
    }

    /// Adds the copies in feeds to the estimates. Streams and work queues count their own.
    pub(super) fn charge(&self, usage: &mut BacklogUsage) {
        for (key, demand) in self.iter().filter(|(_, demand)| demand.queued > 0) {
            let bytes = self.copy_bytes * demand.queued;
            usage.queued.add(key, i64::try_from(bytes).unwrap_or(i64::MAX));
        }
    }
}

/// Attributes the destinations of a message to tenants and users.
struct Tally<'a> {
    view: RoutingView<'a>,
    by_key: BTreeMap<(QuotaScope, Box<str>), Demand>,
    /// Numbers the feeds, from 1.
    feed: usize,
}

impl Tally<'_> {
    fn add_filter(&mut self, filter: &str, subscribers: &Subscribers, publisher: &str) {
        let view = self.view;
        self.feed += 1;
        for (client, sub) in subscribers.iter().take(OWNERS_CHECKED_MAX) {
            if sub.is_durable() && !sub.excludes(client, publisher) {
                let lag = session_lag(view, client).unwrap_or(Lag::Stored);
                keys_of_client(view, client).for_each(|key| self.add(key, lag));
            }
        }
        if subscribers.len() > OWNERS_CHECKED_MAX
            && view.feeds.followed(filter).is_some()
            && let Some(tenant) = tenant::of_topic(filter)
        {
            self.add(QuotaKey::tenant(tenant), Lag::Stored);
        }
    }

    /// A shared subscription belongs to the tenant and the user that all of its members have in common.
    fn add_group(&mut self, group: &Group) {
        let view = self.view;
        self.feed += 1;
        let members = || group.members().iter().take(OWNERS_CHECKED_MAX).map(|member| &*member.client);
        let Some(first) = members().next() else { return };
        let members_lag = members().filter_map(|client| session_lag(view, client)).min();
        let is_unserved = members_lag.is_none()
            && group.members().len() <= OWNERS_CHECKED_MAX
            && group.epochs().next().is_none();
        let queue_lag = view.routing.shared.backlog(&group.full).map(Lag::of);
        let lag = if is_unserved { Some(Lag::Stored) } else { queue_lag.max(members_lag) };
        for key in keys_of_client(view, first) {
            if members().all(|client| keys_of_client(view, client).any(|other| other == key)) {
                self.add(key, lag.unwrap_or(Lag::KeepsUp));
            }
        }
    }

    fn add_sinks(&mut self, sinks: &MatchedSinks<'_>) {
        for sink in sinks.taking() {
            if !sinks.is_duplicate(sink, self.view.routing, self.view.cluster)
                && let Some(tenant) = sink.tenant()
                && let Some(demand) = self.entry(QuotaKey::tenant(tenant))
            {
                demand.in_sinks += 1;
            }
        }
    }

    fn add(&mut self, key: QuotaKey<'_>, lag: Lag) {
        if lag == Lag::KeepsUp {
            return;
        }
        let feed = self.feed;
        let Some(demand) = self.entry(key) else { return };
        if let Lag::InMemory(bytes) = lag {
            demand.in_memory_bytes = demand.in_memory_bytes.max(bytes);
        } else if demand.feed != feed {
            demand.feed = feed;
            demand.queued += 1;
        }
    }

    /// `None`: the key has no backlog quota.
    fn entry(&mut self, key: QuotaKey<'_>) -> Option<&mut Demand> {
        let limit = self.view.cluster.settings.quota(key, Resource::BacklogBytes)?;
        Some(self.by_key.entry((key.scope, key.name.into())).or_insert(Demand { limit, ..Demand::default() }))
    }
}

/// `None`: the session is offline.
fn session_lag(view: RoutingView<'_>, client: &str) -> Option<Lag> {
    let session = view.sessions.session(client)?;
    let owner = session.owner()?;
    view.cluster.nodes.is_up(owner).then(|| Lag::of(&session.queue))
}

fn keys_of_client<'a>(view: RoutingView<'a>, client: &'a str) -> impl Iterator<Item = QuotaKey<'a>> {
    QuotaKey::of_client(client, view.sessions.logins().user(client))
}
