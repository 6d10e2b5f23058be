//! Switches sessions between their queue in memory and the feeds, and applies an [`Advance`].

use std::sync::Arc;

use super::shared::Dispatcher;
use super::subscribe::SubscriptionHandler;
use crate::backlog::Advance;
use crate::context::Context;
use crate::queues::{QueueContext, Queues, Spill};
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{Cluster, ConsumerId};

pub(crate) struct BacklogHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl BacklogHandler<'_> {
    /// New messages for the session go to the feeds from now on.
    pub(crate) fn follow(&mut self, client: &str) {
        if let Some(session) = self.sessions.session_mut(client)
            && !session.queue.is_following()
        {
            session.follow(&mut self.queues.feeds);
        }
        self.sessions.update_parking(client, &mut self.routing.index);
    }

    pub(crate) fn follow_if_offline(&mut self, client: &str) {
        if self.cluster.has_store() && self.sessions.session(client).is_some_and(|s| s.owner().is_none()) {
            self.follow(client);
        }
    }

    /// The session has an owner again.
    pub(crate) fn resume(&mut self, client: &str) {
        if self.sessions.session(client).is_none_or(|session| !session.queue.has_backlog()) {
            return;
        }
        let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        let Some(session) = self.sessions.session_mut(client) else { return };
        session.queue.enforce_limits(&self.queues.feeds, &mut qcx);
        session.queue.rejoin(&mut self.queues.feeds);
        qcx.report(|| ConsumerId::Session(client.into()), &mut self.cx.effects);
        self.sessions.update_parking(client, &mut self.routing.index);
    }

    /// `Command::Spill`.
    pub(crate) fn spill(&mut self, clients: &[Arc<str>]) {
        let mut spill = Spill::new(self.cluster, self.queues, &mut self.cx.effects);
        for client in clients {
            if let Some(session) = self.sessions.session_mut(client) {
                spill.queue(&mut session.queue);
            }
        }
    }

    /// One item of `Command::Advance`.
    pub(crate) fn advance(&mut self, advance: &Advance) {
        let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        match &advance.consumer {
            ConsumerId::Session(client) => self.advance_session(client, advance, &mut qcx),
            ConsumerId::Group(full) => {
                self.routing.shared.advance(full, advance, self.queues, &mut qcx);
                self.group_advanced(full);
            }
            ConsumerId::Stream(name) => {
                let to = advance.moves.first().map(|(_, to)| *to).unwrap_or_default();
                qcx.note_evicted(self.routing.streams.trim(
                    name,
                    advance.version,
                    to,
                    &mut self.queues.feeds,
                ));
            }
            ConsumerId::WorkQueue(_) => {}
        }
        qcx.report(|| advance.consumer.clone(), &mut self.cx.effects);
    }

    fn advance_session(&mut self, client: &Arc<str>, advance: &Advance, qcx: &mut QueueContext) {
        let Some(session) = self.sessions.session_mut(client) else { return };
        if session.queue.advance(advance, self.queues, qcx) && session.owner().is_some() {
            session.queue.rejoin(&mut self.queues.feeds);
        }
        self.session_advanced(client);
    }

    pub(super) fn group_advanced(&mut self, full: &Arc<str>) {
        Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx).refilled(full);
    }

    pub(super) fn session_advanced(&mut self, client: &Arc<str>) {
        self.sessions.update_parking(client, &mut self.routing.index);
        let Self { cluster, routing, sessions, queues, cx } = self;
        if sessions.session(client).is_some_and(|session| session.owner().is_some()) {
            SubscriptionHandler { cluster, routing, sessions, queues, cx }.refill(client);
        }
    }
}
