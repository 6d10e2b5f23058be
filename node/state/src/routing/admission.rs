//! Whether a publish has to be refused so that nothing acknowledged is dropped.

use std::sync::Arc;

use mqtt::{Publication, QoS};

use super::subscribers::Sub;
use crate::context::Context;
use crate::limits::{GROUP_IN_MEMORY, NodeLimits, OFFLINE_CHECKED_MAX, SESSION_IN_MEMORY, WhenFull};
use crate::queues::{Queue, QueueContext};
use crate::sessions::session::Session;
use crate::{NodeId, RoutingView, Size, State};

impl State {
    /// Whether a publish on the node `origin` would be refused now. For publishes that are acknowledged before they are
    /// applied. `skipped`: the queues of flows that reject it.
    pub fn refuses(&self, publication: &Publication<'_>, skipped: &[Arc<str>], origin: NodeId) -> bool {
        let limits: NodeLimits = self.cluster.nodes.limits(origin);
        let cx = Context { limits, when_full: self.cluster.when_full(), ..Context::default() };
        self.routing().refuses(publication, skipped, &QueueContext::new(&self.cluster, &self.queues, &cx))
    }
}

impl RoutingView<'_> {
    /// Whether a work queue or any consumer's queue is at its limits, or the message would have to be stored while a node's disk budget
    /// is exhausted.
    pub(super) fn refuses(self, message: &Publication<'_>, skipped: &[Arc<str>], qcx: &QueueContext) -> bool {
        if self.routing.has_sinks() && message.qos > QoS::AtMostOnce {
            let sinks = self.routing.index.search(message.topic).sinks_taking(message.publisher, skipped);
            if sinks.iter().any(|sink| self.routing.is_full(sink, message.size_bytes(), self.cluster)) {
                return true;
            }
        }
        if !qcx.has_store || qcx.limits.when_full != WhenFull::Refuse || message.qos == QoS::AtMostOnce {
            return false;
        }
        let (is_disk_full, has_limits) = (self.cluster.pressure().disk, qcx.limits.size() != Size::MAX);
        if !is_disk_full && !has_limits {
            return false;
        }
        let (found, bytes) = (self.routing.index.search(message.topic), message.size_bytes());
        let is_full = |queue: &Queue, is_connected: bool, in_memory: Size| {
            let is_stored =
                queue.is_following() || !is_connected || !queue.fits_in_memory(bytes, in_memory, qcx);
            (is_disk_full && is_stored) || (has_limits && queue.is_full(bytes, self.feeds, qcx))
        };
        let session_of = |(client, sub): (&Arc<str>, &Sub)| {
            let gets_it = sub.is_durable() && !sub.excludes(client, message.publisher);
            gets_it.then(|| self.sessions.session(client)).flatten()
        };
        let is_session_full = |session: &Session| {
            let is_connected = session.owner.is_some_and(|owner| self.cluster.nodes.is_up(owner));
            is_full(&session.queue, is_connected, SESSION_IN_MEMORY)
        };
        if is_disk_full && found.feeds(message.publisher).next().is_some() {
            return true;
        }
        let any_session = found.sessions().any(|all| {
            // Nodes agree on which sessions can be parked, but not on which of these are.
            let active = all.active().filter_map(session_of).filter(|session| !session.can_park());
            let first = all.iter().take(OFFLINE_CHECKED_MAX).filter_map(session_of);
            active.chain(first.filter(|session| session.can_park())).any(is_session_full)
        });
        let durable = found.groups().filter(|group| group.is_durable());
        let mut backlogs = durable.filter_map(|group| self.routing.shared.backlog(&group.full));
        any_session || backlogs.any(|queue| is_full(queue, true, GROUP_IN_MEMORY))
    }
}
