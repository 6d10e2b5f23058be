//! Publishes that go through the log: which sessions queue them, and which owners to wake.

use std::cell::OnceCell;
use std::sync::Arc;

use mqtt::{Message, QoS};

use super::features::RESERVED_LIMITS_LEVEL;
use super::limits::QueueLimits;
use super::machine::State;
use super::queue::{Entry, Extra};
use super::queue_memory::QueuedMessage;
use super::{Effect, Incarnation, Outcome};

/// What happened to a message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reach {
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

impl State {
    /// `Command::Publish`.
    pub(super) fn logged_publish(
        &mut self,
        message: &Arc<Message>,
        exactly_once: Option<(Incarnation, u16)>,
        or_refuse: bool,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        if let Some(void) = self.void_publish(&message.publisher, exactly_once) {
            return void;
        }
        if or_refuse && message.retain && !self.retained.has_room(message, &self.origin_limits) {
            return Outcome::Refused;
        }
        let reach = self.publish(message, effects);
        // A retained message is accepted in any case, for later subscribers.
        if or_refuse && !message.retain && reach.is_refused() {
            return Outcome::Refused;
        }
        self.note_received(&message.publisher, exactly_once);
        Outcome::Published { matched: reach.queued, duplicate: false }
    }

    /// `Command::Retain`.
    pub(super) fn retain(
        &mut self,
        message: &Arc<Message>,
        incarnation: Incarnation,
        or_refuse: bool,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        if self.sessions.get(&message.publisher).is_none_or(|claimed| claimed.incarnation() != incarnation) {
            return Outcome::Stale;
        }
        self.logged_publish(message, None, or_refuse, effects)
    }

    /// The outcome of a publish at QoS 2 that must not happen: the session has another owner, or the packet id was
    /// published before. `None`: it may happen.
    pub(super) fn void_publish(
        &self,
        publisher: &str,
        exactly_once: Option<(Incarnation, u16)>,
    ) -> Option<Outcome> {
        let (incarnation, packet_id) = exactly_once?;
        match self.sessions.current(publisher, incarnation) {
            None => Some(Outcome::Stale),
            Some(session) if session.received.contains(&packet_id) => {
                Some(Outcome::Published { matched: 0, duplicate: true })
            }
            Some(_) => None,
        }
    }

    /// Remembers the packet id of a publish at QoS 2 until its PUBREL.
    pub(super) fn note_received(&mut self, publisher: &str, exactly_once: Option<(Incarnation, u16)>) {
        if let Some((incarnation, packet_id)) = exactly_once
            && let Some(session) = self.sessions.current_mut(publisher, incarnation)
        {
            session.received.insert(packet_id);
        }
    }

    /// Stores the message if retained and within the limits, queues it for every persistent session it
    /// reaches, and has the nodes deliver it to all others.
    pub(super) fn publish(&mut self, message: &Arc<Message>, effects: &mut Vec<Effect>) -> Reach {
        if message.retain {
            self.retained.publish(message, &self.origin_limits);
        }
        let (mut reach, groups) = self.deliver_to_subscribers(message, effects);
        if !groups.is_empty() {
            let queued_message = QueuedMessage::shared(Arc::clone(message), &self.queue_memory);
            for group in groups {
                reach.add(self.deliver_to_group(&group, &queued_message, message, effects));
            }
        }
        if reach.is_refused() {
            let found = self.index.search(&message.topic);
            reach.elsewhere = self.routed(&message.topic, &found).next().is_some();
        }
        reach
    }

    /// Queues the message for persistent sessions that get it at QoS 1 or 2, and lists those online that get
    /// it at QoS 0. Returns the shared subscriptions that match as well.
    fn deliver_to_subscribers(
        &mut self,
        message: &Arc<Message>,
        effects: &mut Vec<Effect>,
    ) -> (Reach, Vec<Arc<str>>) {
        let reserved_limits = self.reserved_limits();
        let Self { index, sessions, retained, nodes, clock_ms, origin_limits: allowed, queue_memory, .. } =
            self;
        let limits = &allowed.queue;
        let queued_message = OnceCell::new();
        let (mut reach, mut online, mut wakes) = (Reach::default(), Vec::new(), Vec::new());
        let found = index.search(&message.topic);
        for hit in found.hits(&message.publisher) {
            let qos = hit.qos.min(message.qos);
            if qos == QoS::AtMostOnce {
                let owner = sessions.session(hit.client).and_then(|session| session.owner);
                if owner.is_some_and(|owner| nodes.is_up(owner)) {
                    online.push(hit.into());
                }
                continue;
            }
            let Some(session) = sessions.session_mut(hit.client) else { continue };
            let retain = message.retain && hit.retain_as_published;
            session.queue_retained_of(message, retained, hit.client, queue_memory, limits, *clock_ms);
            let extra = Extra { ids: hit.ids, ..Extra::default() };
            let queued_message =
                queued_message.get_or_init(|| QueuedMessage::new(Arc::clone(message), queue_memory));
            let entry = Entry::new(Arc::clone(queued_message), qos, retain, extra);
            if !session.queue.push(entry, limits, *clock_ms) {
                reach.refused += 1;
                continue;
            }
            reach.queued += 1;
            if let Some((node, epoch)) = session.owner.and_then(|o| nodes.up(o))
                && session.queue.reserve(session.reserved_max(), &reserved_limits, *clock_ms)
            {
                let incarnation = session.incarnation;
                wakes.push(Effect::Wake { client: Arc::clone(hit.client), node, epoch, incarnation });
            }
        }
        reach.elsewhere = !online.is_empty();
        effects.push(Effect::Deliver { message: Arc::clone(message), online });
        effects.append(&mut wakes);
        (reach, found.groups().map(|group| Arc::clone(&group.full)).collect())
    }

    /// The limits of what has a position in a session's queue. Nodes of older releases have none, and must agree with
    /// this one.
    pub(super) fn reserved_limits(&self) -> QueueLimits {
        if self.feature_level >= RESERVED_LIMITS_LEVEL {
            return self.origin_limits.queue;
        }
        QueueLimits { messages: u32::MAX, bytes: u64::MAX, ..self.origin_limits.queue }
    }

    /// Reserves positions for messages that can be sent now, and wakes the owner if there are new ones.
    pub(super) fn wake(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let reserved_limits = self.reserved_limits();
        let Self { sessions, nodes, clock_ms, .. } = self;
        let Some(session) = sessions.session_mut(client) else { return };
        let Some((node, epoch)) = session.owner.and_then(|o| nodes.up(o)) else { return };
        if session.queue.reserve(session.reserved_max(), &reserved_limits, *clock_ms) {
            let incarnation = session.incarnation;
            if let Some(client) = sessions.key(client) {
                effects.push(Effect::Wake { client: Arc::clone(client), node, epoch, incarnation });
            }
        }
    }
}
