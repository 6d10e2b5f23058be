//! Publishes that go through the log: which sessions queue them, and which owners to wake.

use std::cell::OnceCell;
use std::sync::Arc;

use mqtt::{Message, QoS};

use super::backlog::BacklogHandler;
use super::shared::Dispatcher;
use crate::context::Context;
use crate::limits::{SESSION_IN_MEMORY, WhenFull};
use crate::queues::{Entry, QueueContext, Queues};
use crate::retained::retained_owner;
use crate::routing::Routing;
use crate::routing::subscribers::Hit;
use crate::sessions::Sessions;
use crate::{Cluster, ConsumerId, Effect, Incarnation, Outcome, Publish, RoutingView};

/// What happened to a message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reach {
    /// Sessions, streams and work queues that took it.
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

/// Where a message comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// It has passed admission, and may have been acknowledged.
    Publisher,
    /// A will or a presence event: there is no publisher to refuse.
    Broker,
}

/// Applies publishes.
pub(crate) struct PublishHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
    /// The queues of flows that reject the message.
    pub skipped: &'a [Arc<str>],
}

impl PublishHandler<'_> {
    /// `Command::Publish`.
    pub(crate) fn apply(self, publish: &Publish) -> Outcome {
        let Publish { message, exactly_once, or_refuse, fence, skipped, user } = publish;
        let mut handler = PublishHandler { skipped, ..self };
        match fence {
            Some(incarnation) => handler.retain(message, user.as_ref(), *incarnation, *or_refuse),
            None => handler.logged_publish(message, user.as_ref(), *exactly_once, *or_refuse),
        }
    }

    fn logged_publish(
        &mut self,
        message: &Arc<Message>,
        user: Option<&Arc<str>>,
        exactly_once: Option<(Incarnation, u16)>,
        or_refuse: bool,
    ) -> Outcome {
        if let Some(void) = self.sessions.void_publish(&message.publisher, exactly_once) {
            return void;
        }
        if or_refuse && let Err(refused) = self.check_quotas(message, user.map(AsRef::as_ref)) {
            return refused;
        }
        if or_refuse && message.retain {
            let owner = retained_owner(self.cluster, user, &message.publisher);
            if !self.routing.retained.has_room(&message.borrow(), owner.as_ref(), &self.cx.limits) {
                return Outcome::Refused;
            }
        }
        if or_refuse
            && (self.cx.when_full == WhenFull::Refuse
                || self.routing.has_sinks()
                || self.cluster.restricts_storage())
            && self.refuses(message, user.map(AsRef::as_ref))
        {
            return Outcome::Refused;
        }
        let reach = self.publish_from(message, user, Source::Publisher);
        // Only without a message store. A retained message is accepted in any case, for later subscribers.
        if or_refuse && !message.retain && reach.is_refused() {
            return Outcome::Refused;
        }
        self.sessions.note_received(&message.publisher, exactly_once);
        Outcome::Published { matched: reach.queued, duplicate: false }
    }

    /// Whether a message must be refused, because a consumer or its owner has no room.
    pub(crate) fn refuses(&self, message: &Message, user: Option<&str>) -> bool {
        let Self { cluster, routing, sessions, queues, cx, skipped } = self;
        let view = RoutingView { cluster, routing, sessions, feeds: &queues.feeds };
        view.refuses(&message.borrow(), user, skipped, &QueueContext::new(cluster, queues, cx))
    }

    fn retain(
        &mut self,
        message: &Arc<Message>,
        user: Option<&Arc<str>>,
        incarnation: Incarnation,
        or_refuse: bool,
    ) -> Outcome {
        if self.sessions.get(&message.publisher).is_none_or(|claimed| claimed.incarnation() != incarnation) {
            return Outcome::Stale;
        }
        self.logged_publish(message, user, None, or_refuse)
    }

    /// Publishes a message of the broker's own.
    pub(crate) fn publish(&mut self, message: &Arc<Message>) {
        self.publish_from(message, None, Source::Broker);
    }

    /// Stores the message if retained and within the limits, queues it for every persistent session it
    /// reaches, and has the nodes deliver it to all others.
    fn publish_from(&mut self, message: &Arc<Message>, user: Option<&Arc<str>>, source: Source) -> Reach {
        if message.retain {
            self.keep_retained(message, user);
        }
        let has_quotas = self.cluster.settings.has_backlog_quotas();
        let downgraded = has_quotas.then(|| self.charge_backlogs(message, user.map(AsRef::as_ref), source));
        let message = downgraded.as_ref().and_then(Option::as_ref).unwrap_or(message);
        if self.routing.has_sinks() {
            self.name_flow_queues(message);
        }
        let (mut reach, groups) = self.deliver_to_subscribers(message);
        if !groups.is_empty() {
            let queued_message = self.queues.hold_shared(message);
            let mut dispatcher =
                Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx);
            for group in groups {
                reach.add(dispatcher.deliver_to_group(&group, &queued_message, message));
            }
        }
        if self.routing.has_sinks() {
            reach.queued += self.append_to_sinks(message, user.map(AsRef::as_ref), source);
        }
        self.queues.feeds.commit(message, self.cluster.clock_ms(), &mut self.cx.effects);
        if reach.is_refused() {
            let found = self.routing.index.search(&message.topic);
            reach.elsewhere =
                self.routing.routed(&self.cluster.nodes, &message.topic, &found).next().is_some();
        }
        reach
    }

    fn keep_retained(&mut self, message: &Arc<Message>, user: Option<&Arc<str>>) {
        let retained = &mut self.routing.retained;
        match retained.check_quotas(&message.borrow(), user.map(AsRef::as_ref), &self.cluster.settings) {
            Ok(()) => {
                retained.publish(
                    message,
                    retained_owner(self.cluster, user, &message.publisher),
                    &self.cx.limits,
                );
            }
            Err(refusal) => {
                refusal.report(1, &mut self.cx.effects);
                retained.refuse(&message.topic);
            }
        }
    }

    /// Publishes a message that the state has held back. Its `lifetime_ms`, if it has one, counts from now.
    pub(crate) fn publish_deferred(
        &mut self,
        message: &Arc<Message>,
        user: Option<&Arc<str>>,
        lifetime_ms: Option<u64>,
        source: Source,
    ) {
        let message = match lifetime_ms {
            None => Arc::clone(message),
            Some(lifetime_ms) => Arc::new(Message {
                expires_at_ms: self.cluster.clock_ms().saturating_add(lifetime_ms).max(1),
                ..Message::clone(message)
            }),
        };
        self.publish_from(&message, user, source);
    }

    /// Queues the message for persistent sessions that get it at QoS 1 or 2, and lists those online that get
    /// it at QoS 0. Returns the shared subscriptions that match as well.
    fn deliver_to_subscribers(&mut self, message: &Arc<Message>) -> (Reach, Vec<Arc<str>>) {
        let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        let Self { cluster, routing, sessions, queues, cx, .. } = self;
        let (nodes, size_bytes) = (&cluster.nodes, message.size_bytes());
        let (queued_message, mut overflowed) = (OnceCell::new(), Vec::new());
        let (mut reach, mut online, mut wakes) = (Reach::default(), Vec::new(), Vec::new());
        let mut found = routing.index.search(&message.topic);
        let is_queued = |hit: &&Hit<'_>| hit.qos.min(message.qos) > QoS::AtMostOnce;
        for copies in found.hits(&message.publisher).chunk_by(|a, b| a.client == b.client) {
            let client = copies[0].client;
            for hit in copies.iter().filter(|hit| !is_queued(hit)) {
                let owner = sessions.session(client).and_then(|session| session.owner());
                if owner.is_some_and(|owner| nodes.is_up(owner)) {
                    online.push(hit.into());
                }
            }
            if !copies.iter().any(|hit| is_queued(&hit)) {
                continue;
            }
            debug_assert!(sessions.session(client).is_some(), "{client:?} is indexed without a session");
            // The only subscriber of a filter is a hit even if it is parked. A snapshot in progress need not copy it.
            let Some(session) = sessions.unparked_mut(client) else { continue };
            let owner = session.owner().and_then(|owner| nodes.up(owner));
            session.queue_retained_of(message, &routing.retained, client, queues, &mut qcx);
            // All copies go the same way: the feeds would repeat one that is in memory already.
            if session.queue.is_following() {
                // It gets the message from a feed.
            } else if qcx.has_store
                && (owner.is_none() || !session.queue.fits_in_memory(size_bytes, SESSION_IN_MEMORY, &qcx))
            {
                overflowed.push(Arc::clone(client));
            } else {
                let queued_message = queued_message.get_or_init(|| queues.hold(message));
                let mut is_accepted = false;
                for hit in copies.iter().filter(is_queued) {
                    let (qos, retain) = (hit.qos.min(message.qos), message.retain && hit.retain_as_published);
                    let entry = Entry::new(Arc::clone(queued_message), qos, retain, hit.ids.clone());
                    is_accepted |= session.queue.push(entry, &mut qcx);
                }
                *(if is_accepted { &mut reach.queued } else { &mut reach.refused }) += 1;
                if let Some((node, epoch)) = owner.filter(|_| is_accepted)
                    && session.queue.reserve(session.reserved_max(), &mut qcx)
                {
                    let incarnation = session.incarnation();
                    wakes.push(Effect::Wake { client: Arc::clone(client), node, epoch, incarnation });
                }
            }
            qcx.report(|| ConsumerId::Session(Arc::clone(client)), &mut cx.effects);
        }
        if !overflowed.is_empty() {
            drop(found);
            for client in overflowed {
                BacklogHandler { cluster, routing, sessions, queues, cx }.follow(&client);
                sessions.wake(&client, cluster, queues, cx);
            }
            found = routing.index.search(&message.topic);
        }
        if message.qos > QoS::AtMostOnce {
            for filter in found.durable_filters(&message.publisher) {
                reach.queued = reach.queued.saturating_add(queues.feeds.append(filter, size_bytes));
            }
        }
        reach.elsewhere = !online.is_empty();
        cx.effects.push(Effect::Deliver { message: Arc::clone(message), online });
        cx.effects.append(&mut wakes);
        (reach, found.groups().map(|group| Arc::clone(&group.full)).collect())
    }
}
