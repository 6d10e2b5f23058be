//! Whether a publish has to be refused so that nothing acknowledged is dropped.

use std::sync::Arc;

use mqtt::{Publication, QoS};

use crate::backlog::feeds::Feed;
use crate::context::Context;
use crate::limits::{
    GROUP_IN_MEMORY, NodeLimits, OFFLINE_CHECKED_MAX, OWNERS_CHECKED_MAX, SESSION_IN_MEMORY, WhenFull,
};
use crate::queues::{Queue, QueueContext};
use crate::routing::dedup::Candidate;
use crate::routing::subscribers::Sub;
use crate::sessions::logins::user_of;
use crate::sessions::session::Session;
use crate::{NodeId, RoutingView, Size, State};

impl State {
    /// Whether a publish on the node `origin` would be refused now. For publishes that are acknowledged before they are
    /// applied. `skipped`: the queues of flows that reject it.
    pub fn refuses(
        &self,
        publication: &Publication<'_>,
        user: Option<&str>,
        skipped: &[Arc<str>],
        origin: NodeId,
    ) -> bool {
        let limits: NodeLimits = self.cluster.nodes.limits(origin);
        let cx = Context { limits, when_full: self.cluster.when_full(), ..Context::default() };
        self.routing().refuses(
            publication,
            user,
            skipped,
            &QueueContext::new(&self.cluster, &self.queues, &cx),
        )
    }
}

impl RoutingView<'_> {
    /// Whether a work queue or any consumer's queue is at its limits, or the message would be stored for an owner that
    /// the disk budget has no room for.
    pub(crate) fn refuses(
        self,
        message: &Publication<'_>,
        user: Option<&str>,
        skipped: &[Arc<str>],
        qcx: &QueueContext,
    ) -> bool {
        if self.routing.has_sinks() && message.qos > QoS::AtMostOnce {
            let sinks = self.routing.index.search(message.topic).sinks_taking(message.publisher, skipped);
            let (routing, candidate) = (self.routing, Candidate::new(*message, user, self.cluster));
            let mut full =
                sinks.iter().filter(|sink| routing.is_full(sink, message.size_bytes(), self.cluster));
            // A duplicate needs no room.
            let is_duplicate = |key| routing.dedup.contains(key, self.cluster);
            if full.any(|sink| !routing.dedup_key(sink, &candidate).is_some_and(is_duplicate)) {
                return true;
            }
        }
        if !qcx.has_store || message.qos == QoS::AtMostOnce {
            return false;
        }
        let is_disk_full = self.cluster.is_store_full();
        let has_limits = qcx.limits.when_full == WhenFull::Refuse && qcx.limits.size() != Size::MAX;
        if !is_disk_full && !has_limits && !self.cluster.restricts_storage() {
            return false;
        }
        let (found, bytes) = (self.routing.index.search(message.topic), message.size_bytes());
        let is_full = |feed: &Feed| is_disk_full || self.cluster.is_feed_over_share(feed.id);
        if found
            .durable_filters(message.publisher)
            .filter_map(|filter| self.feeds.followed(filter))
            .any(is_full)
        {
            return true;
        }
        let is_feed_full = |filter: &str| is_disk_full || self.feeds.all().get(filter).is_some_and(is_full);
        let is_stored = |queue: &Queue, is_connected: bool, in_memory: Size| {
            queue.is_following() || !is_connected || !queue.fits_in_memory(bytes, in_memory, qcx)
        };
        let is_at_limit = |queue: &Queue| has_limits && queue.is_full(bytes, self.feeds, qcx);
        let session_of = |(client, sub): (&Arc<str>, &Sub)| {
            let gets_it = sub.is_durable() && !sub.excludes(client, message.publisher);
            gets_it.then(|| self.sessions.session(client)).flatten()
        };
        let stores = |session: &Session| {
            let is_connected = session.owner().is_some_and(|owner| self.cluster.nodes.is_up(owner));
            is_stored(&session.queue, is_connected, SESSION_IN_MEMORY)
        };
        let any_session = found.sessions().any(|all| {
            let mut over_share =
                all.iter().take(OWNERS_CHECKED_MAX).filter(|(client, _)| self.is_over_share(client));
            if over_share.any(|subscriber| session_of(subscriber).is_some_and(stores)) {
                return true;
            }
            if !is_disk_full && !has_limits {
                return false;
            }
            // Nodes agree on which sessions can be parked, but not on which of these are.
            let active = all.active().filter_map(session_of).filter(|session| !session.can_park());
            let first = all.iter().take(OFFLINE_CHECKED_MAX).filter_map(session_of);
            let mut checked = active.chain(first.filter(|session| session.can_park()));
            checked.any(|session| (is_disk_full && stores(session)) || is_at_limit(&session.queue))
        });
        any_session
            || found.groups().filter(|group| group.is_durable()).any(|group| {
                let Some(queue) = self.routing.shared.backlog(&group.full) else { return false };
                let members = group.members();
                let is_over_share = || {
                    members.len() <= OWNERS_CHECKED_MAX
                        && members.iter().all(|member| self.is_over_share(&member.client))
                };
                is_at_limit(queue)
                    || (is_stored(queue, true, GROUP_IN_MEMORY)
                        && (is_feed_full(&group.full) || is_over_share()))
            })
    }

    fn is_over_share(self, client: &str) -> bool {
        self.cluster.restricts_storage()
            && self.cluster.is_client_over_share(user_of(self.sessions.logins().all(), client), client)
    }
}
