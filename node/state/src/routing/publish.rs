//! Publishes that go through the log: which sessions queue them, and which owners to wake.

use std::cell::OnceCell;
use std::sync::Arc;

use mqtt::{Message, QoS};

use super::Routing;
use super::shared::dispatch::Dispatcher;
use crate::context::Context;
use crate::queues::{Entry, Queues};
use crate::sessions::Sessions;
use crate::{Cluster, Effect, Incarnation, Outcome};

/// What happened to a message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reach {
    /// Sessions that queued it.
    pub queued: u32,
    /// Sessions whose queue is full.
    pub refused: u32,
    /// It also goes to subscribers that do not queue it.
    pub elsewhere: bool,
}

impl Reach {
    fn add(&mut self, other: Reach) {
        self.queued += other.queued;
        self.refused += other.refused;
        self.elsewhere |= other.elsewhere;
    }

    /// Whether every subscriber refused it.
    fn is_refused(&self) -> bool {
        self.refused > 0 && self.queued == 0 && !self.elsewhere
    }
}

/// Applies publishes.
pub(crate) struct PublishHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a Queues,
    pub cx: &'a mut Context,
}

impl PublishHandler<'_> {
    /// `Command::Publish`.
    pub(crate) fn logged_publish(
        &mut self,
        message: &Arc<Message>,
        exactly_once: Option<(Incarnation, u16)>,
        or_refuse: bool,
    ) -> Outcome {
        if let Some(void) = self.sessions.void_publish(&message.publisher, exactly_once) {
            return void;
        }
        if or_refuse && message.retain && !self.routing.retained.has_room(message, &self.cx.limits) {
            return Outcome::Refused;
        }
        let reach = self.publish(message);
        // A retained message is accepted in any case, for later subscribers.
        if or_refuse && !message.retain && reach.is_refused() {
            return Outcome::Refused;
        }
        self.sessions.note_received(&message.publisher, exactly_once);
        Outcome::Published { matched: reach.queued, duplicate: false }
    }

    /// `Command::Retain`.
    pub(crate) fn retain(
        &mut self,
        message: &Arc<Message>,
        incarnation: Incarnation,
        or_refuse: bool,
    ) -> Outcome {
        if self.sessions.get(&message.publisher).is_none_or(|claimed| claimed.incarnation() != incarnation) {
            return Outcome::Stale;
        }
        self.logged_publish(message, None, or_refuse)
    }

    /// Stores the message if retained and within the limits, queues it for every persistent session it
    /// reaches, and has the nodes deliver it to all others.
    pub(crate) fn publish(&mut self, message: &Arc<Message>) -> Reach {
        if message.retain {
            self.routing.retained.publish(message, &self.cx.limits);
        }
        let (mut reach, groups) = self.deliver_to_subscribers(message);
        if !groups.is_empty() {
            let queued_message = self.queues.store_shared(message);
            let mut dispatcher =
                Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx);
            for group in groups {
                reach.add(dispatcher.deliver_to_group(&group, &queued_message, message));
            }
        }
        if reach.is_refused() {
            let found = self.routing.index.search(&message.topic);
            reach.elsewhere =
                self.routing.routed(&self.cluster.nodes, &message.topic, &found).next().is_some();
        }
        reach
    }

    /// Publishes a message that the state has held back. Its `lifetime_ms`, if it has one, counts from now.
    pub(crate) fn publish_deferred(&mut self, message: &Arc<Message>, lifetime_ms: Option<u64>) {
        let message = match lifetime_ms {
            None => Arc::clone(message),
            Some(lifetime_ms) => Arc::new(Message {
                expires_at_ms: self.cluster.clock_ms().saturating_add(lifetime_ms).max(1),
                ..Message::clone(message)
            }),
        };
        self.publish(&message);
    }

    /// Queues the message for persistent sessions that get it at QoS 1 or 2, and lists those online that get
    /// it at QoS 0. Returns the shared subscriptions that match as well.
    fn deliver_to_subscribers(&mut self, message: &Arc<Message>) -> (Reach, Vec<Arc<str>>) {
        let reserved_limits = self.cluster.reserved_limits(self.cx.limits.queue);
        let Self { cluster, routing, sessions, queues, cx } = self;
        let (nodes, clock_ms, limits) = (&cluster.nodes, cluster.clock_ms(), &cx.limits.queue);
        let queued_message = OnceCell::new();
        let (mut reach, mut online, mut wakes) = (Reach::default(), Vec::new(), Vec::new());
        let found = routing.index.search(&message.topic);
        for hit in found.hits(&message.publisher) {
            let qos = hit.qos.min(message.qos);
            if qos == QoS::AtMostOnce {
                let owner = sessions.session(hit.client).and_then(|session| session.owner);
                if owner.is_some_and(|owner| nodes.is_up(owner)) {
                    online.push(hit.into());
                }
                continue;
            }
            let Some(session) = sessions.session_mut(hit.client) else {
                debug_assert!(false, "{:?} is indexed without a session", hit.client);
                continue;
            };
            let retain = message.retain && hit.retain_as_published;
            session.queue_retained_of(message, &routing.retained, hit.client, queues, limits, clock_ms);
            let queued_message = queued_message.get_or_init(|| queues.store(message));
            let entry = Entry::new(Arc::clone(queued_message), qos, retain, hit.ids);
            if !session.queue.push(entry, limits, clock_ms) {
                reach.refused += 1;
                continue;
            }
            reach.queued += 1;
            if let Some((node, epoch)) = session.owner.and_then(|o| nodes.up(o))
                && session.queue.reserve(session.reserved_max(), &reserved_limits, clock_ms)
            {
                let incarnation = session.incarnation();
                wakes.push(Effect::Wake { client: Arc::clone(hit.client), node, epoch, incarnation });
            }
        }
        reach.elsewhere = !online.is_empty();
        cx.effects.push(Effect::Deliver { message: Arc::clone(message), online });
        cx.effects.append(&mut wakes);
        (reach, found.groups().map(|group| Arc::clone(&group.full)).collect())
    }
}
