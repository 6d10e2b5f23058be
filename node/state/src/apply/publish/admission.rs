//! Whether a publish has to be refused so that nothing acknowledged is dropped.

use std::sync::Arc;

use mqtt::{Publication, QoS, topic};

use super::destinations::{Destinations, MatchedSinks};
use crate::backlog::feeds::Feed;
use crate::context::Context;
use crate::limits::{GROUP_IN_MEMORY, OFFLINE_CHECKED_MAX, OWNERS_CHECKED_MAX, SESSION_IN_MEMORY, WhenFull};
use crate::queues::{Queue, QueueContext, Queues};
use crate::retained::retained_owner;
use crate::routing::index::Matches;
use crate::routing::shared::group::Group;
use crate::routing::subscribers::Subscribers;
use crate::sessions::session::Session;
use crate::subscription::Sub;
use crate::{Delayed, NodeId, QuotaKey, Refusal, RefusalCause, Resource, RoutingView, Size};

/// See [`State::precheck_publish`](crate::State::precheck_publish).
pub(crate) fn precheck(
    view: RoutingView<'_>,
    queues: &Queues,
    message: &Publication<'_>,
    user: Option<&Arc<str>>,
    skipped: &[Arc<str>],
    origin: NodeId,
) -> Result<(), Refusal> {
    if message.qos == QoS::AtMostOnce {
        return Ok(());
    }
    let RoutingView { cluster, routing, .. } = view;
    let cx = Context {
        limits: cluster.nodes.limits(origin),
        when_full: cluster.when_full(),
        ..Context::default()
    };
    let admission = Admission { view, queues, cx: &cx, message: *message, user };
    let has_quotas =
        cluster.settings.has_backlog_quotas() || (message.retain && cluster.settings.has_quotas());
    if !has_quotas && !routing.has_sinks() && admission.queue_check().is_none() {
        return Ok(());
    }
    let destinations = Destinations::new(routing.index.search(message.topic), view, *message, user, skipped);
    admission.check_capacity(&destinations)?;
    if topic::is_delayed(message.topic) {
        return Ok(());
    }
    admission.check_quotas(&destinations)
}

/// Decides about one message, and changes nothing.
pub(super) struct Admission<'a> {
    pub view: RoutingView<'a>,
    pub queues: &'a Queues,
    pub cx: &'a Context,
    pub message: Publication<'a>,
    pub user: Option<&'a Arc<str>>,
}

impl Admission<'_> {
    /// The checks of `apply`, in the order of [`RefusalCause`]. The first that fails decides the effects, so the order
    /// can change only with a feature level.
    ///
    /// A `delayed` message is acknowledged now and published regardless of quotas and the disk budget, so its
    /// destinations need room now.
    #[inline]
    pub(super) fn check(
        &self,
        destinations: &Destinations<'_, '_>,
        delayed: Option<&Delayed>,
    ) -> Result<(), Refusal> {
        if let Some(delayed) = delayed {
            self.check_delayed_quotas(delayed)?;
        }
        self.check_quotas(destinations)?;
        if delayed.is_none() {
            self.check_retained_limits()?;
        }
        if delayed.is_none() || self.view.cluster.restricts_storage() {
            self.check_capacity(destinations)?;
        }
        Ok(())
    }

    /// A delayed message counts against backlog quotas while it waits.
    fn check_delayed_quotas(&self, delayed: &Delayed) -> Result<(), Refusal> {
        let RoutingView { cluster, routing, .. } = self.view;
        for key in QuotaKey::of_message(self.message.topic, self.user.map(AsRef::as_ref)) {
            let limit = cluster.settings.quota(key, Resource::BacklogBytes);
            if limit.is_some_and(|limit| routing.backlog_bytes(key) + delayed.size_bytes() as u64 > limit) {
                return Err(key.refusal(Resource::BacklogBytes).into());
            }
        }
        Ok(())
    }

    /// The quotas on retained bytes, then those on backlog bytes.
    fn check_quotas(&self, destinations: &Destinations<'_, '_>) -> Result<(), Refusal> {
        let RoutingView { cluster, routing, .. } = self.view;
        if self.message.retain {
            routing.retained.check_quotas(&self.message, self.user.map(AsRef::as_ref), &cluster.settings)?;
        }
        Ok(destinations.demands.check(routing)?)
    }

    fn check_retained_limits(&self) -> Result<(), Refusal> {
        if !self.message.retain {
            return Ok(());
        }
        let owner = retained_owner(self.view.cluster, self.user, self.message.publisher);
        if self.view.routing.retained.has_room(
            &self.message,
            owner.as_ref(),
            &self.cx.limits,
            self.view.cluster,
        ) {
            return Ok(());
        }
        Err(Refusal { cause: RefusalCause::RetainedLimit, owner })
    }

    /// The limits and the disk budget of streams and work queues, then those of subscribers.
    fn check_capacity(&self, destinations: &Destinations<'_, '_>) -> Result<(), Refusal> {
        if self.message.qos == QoS::AtMostOnce {
            return Ok(());
        }
        self.check_sinks(&destinations.sinks)?;
        match self.queue_check() {
            Some(queue_check) => queue_check.check(&destinations.matches),
            None => Ok(()),
        }
    }

    fn check_sinks(&self, sinks: &MatchedSinks<'_>) -> Result<(), Refusal> {
        let RoutingView { cluster, routing, .. } = self.view;
        for sink in sinks.taking() {
            if routing.is_full(sink, self.message.size_bytes(), cluster)
                && !sinks.is_duplicate(sink, routing, cluster)
            {
                return Err(RefusalCause::SinkFull.with_owner(sink.owner()));
            }
        }
        Ok(())
    }

    /// `None`: no subscriber can cause a refusal now.
    fn queue_check(&self) -> Option<QueueCheck<'_>> {
        let cluster = self.view.cluster;
        let refuses_when_full = self.cx.when_full == WhenFull::Refuse;
        if !cluster.has_store() || !(refuses_when_full || cluster.restricts_storage()) {
            return None;
        }
        let qcx = QueueContext::new(cluster, self.queues, self.cx);
        let is_disk_full = cluster.is_store_full();
        let has_limits = refuses_when_full && qcx.limits.size() != Size::MAX;
        if !is_disk_full && !has_limits && !cluster.restricts_storage() {
            return None;
        }
        Some(QueueCheck {
            view: self.view,
            qcx,
            publisher: self.message.publisher,
            size_bytes: self.message.size_bytes(),
            is_disk_full,
            has_limits,
        })
    }
}

/// Checks the queues of sessions and shared subscriptions against their limits and the disk budget.
struct QueueCheck<'a> {
    view: RoutingView<'a>,
    qcx: QueueContext,
    publisher: &'a str,
    size_bytes: usize,
    is_disk_full: bool,
    /// The queues have limits, and refuse messages beyond them.
    has_limits: bool,
}

impl QueueCheck<'_> {
    fn check(&self, matches: &Matches<'_>) -> Result<(), Refusal> {
        for (filter, _) in matches.durable(self.publisher) {
            if self.view.feeds.followed(filter).is_some_and(|feed| self.is_out_of_disk(feed)) {
                return Err(RefusalCause::DiskBudget.into());
            }
        }
        for subscribers in matches.sessions() {
            self.check_disk_shares(subscribers)?;
            self.check_sessions(subscribers)?;
        }
        for group in matches.groups().filter(|group| group.is_durable()) {
            self.check_group(group)?;
        }
        Ok(())
    }

    fn check_disk_shares(&self, subscribers: &Subscribers) -> Result<(), Refusal> {
        for (client, sub) in subscribers.iter().take(OWNERS_CHECKED_MAX) {
            if self.is_over_share(client)
                && self.recipient(client, sub).is_some_and(|session| self.is_stored_for(session))
            {
                return Err(RefusalCause::DiskBudget.with_owner(self.view.sessions.quota_owner(client)));
            }
        }
        Ok(())
    }

    fn check_sessions(&self, subscribers: &Subscribers) -> Result<(), Refusal> {
        if !self.is_disk_full && !self.has_limits {
            return Ok(());
        }
        // Nodes agree on which sessions can be parked, but not on which of these are.
        for (client, sub) in subscribers.active() {
            if let Some(session) = self.recipient(client, sub)
                && !session.can_park()
            {
                self.check_session(client, session)?;
            }
        }
        for (client, sub) in subscribers.iter().take(OFFLINE_CHECKED_MAX) {
            if let Some(session) = self.recipient(client, sub)
                && session.can_park()
            {
                self.check_session(client, session)?;
            }
        }
        Ok(())
    }

    fn check_session(&self, client: &Arc<str>, session: &Session) -> Result<(), Refusal> {
        if self.is_disk_full && self.is_stored_for(session) {
            return Err(RefusalCause::DiskBudget.into());
        }
        if self.is_at_limit(&session.queue) {
            return Err(RefusalCause::QueueFull.with_owner(self.view.sessions.quota_owner(client)));
        }
        Ok(())
    }

    fn check_group(&self, group: &Group) -> Result<(), Refusal> {
        let Some(queue) = self.view.routing.shared.backlog(&group.full) else { return Ok(()) };
        if self.overflows(queue, GROUP_IN_MEMORY) && self.is_group_out_of_disk(group) {
            return Err(RefusalCause::DiskBudget.into());
        }
        if self.is_at_limit(queue) {
            return Err(RefusalCause::QueueFull.into());
        }
        Ok(())
    }

    /// The subscriber's session, if it queues the message.
    fn recipient(&self, client: &str, sub: &Sub) -> Option<&Session> {
        if !sub.is_durable() || sub.excludes(client, self.publisher) {
            return None;
        }
        self.view.sessions.session(client)
    }

    /// Whether the session would get the message through the store.
    fn is_stored_for(&self, session: &Session) -> bool {
        let is_connected = session.owner().is_some_and(|owner| self.view.cluster.nodes.is_up(owner));
        !is_connected || self.overflows(&session.queue, SESSION_IN_MEMORY)
    }

    fn overflows(&self, queue: &Queue, in_memory_max: Size) -> bool {
        queue.is_following() || !queue.fits_in_memory(self.size_bytes, in_memory_max, &self.qcx)
    }

    fn is_at_limit(&self, queue: &Queue) -> bool {
        self.has_limits && queue.is_full(self.size_bytes, self.view.feeds, &self.qcx)
    }

    fn is_out_of_disk(&self, feed: &Feed) -> bool {
        self.is_disk_full || self.view.cluster.is_feed_over_share(feed.id)
    }

    fn is_group_out_of_disk(&self, group: &Group) -> bool {
        let members = group.members();
        self.is_disk_full
            || self.view.feeds.all().get(&group.full).is_some_and(|feed| self.is_out_of_disk(feed))
            || (members.len() <= OWNERS_CHECKED_MAX
                && members.iter().all(|member| self.is_over_share(&member.client)))
    }

    fn is_over_share(&self, client: &str) -> bool {
        let RoutingView { cluster, sessions, .. } = self.view;
        cluster.restricts_storage() && cluster.is_client_over_share(sessions.logins().user(client), client)
    }
}
