//! Subscriptions and acknowledgements of persistent sessions.

use std::sync::Arc;

use mqtt::Message;
use mqtt::topic::{matches, parse_share};

use super::limits::REPLAY_VISITS_MAX;
use super::machine::State;
use super::replay::Part;
use super::session::Session;
use super::subscribers::Sub;
use super::{Added, DeliveryStep, Effect, Incarnation, Maker, Outcome, QueueSeq, Replay, Subscription};

impl State {
    /// Who made the subscription of a persistent session to exactly this filter.
    pub fn subscription_maker(&self, client: &str, filter: &str) -> Option<Maker> {
        Some(Maker::of(self.sessions.session(client)?.subs.get(filter)?.options))
    }

    /// Whether `topic` matches a subscription of a persistent session that one of `makers` has made.
    pub fn has_matching_subscription(
        &self,
        client: &str,
        topic: &str,
        makers: impl Fn(Maker) -> bool,
    ) -> bool {
        let Some(session) = self.sessions.session(client) else { return false };
        let counts = |sub: &Sub| makers(Maker::of(sub.options));
        let is_match =
            |filter: &str| matches(parse_share(filter).map_or(filter, |(_, filter)| filter), topic);
        session.subs.get(topic).is_some_and(counts)
            || session.subs.iter().any(|(filter, sub)| counts(sub) && is_match(filter))
    }

    pub(super) fn subscribe(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        subscriptions: &[Subscription],
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let Some(key) = self.sessions.key(client).map(Arc::clone) else { return Outcome::Stale };
        if self.sessions.current(client, incarnation).is_none() {
            return Outcome::Stale;
        }
        Outcome::Subscribed { added: self.add_subscriptions(&key, subscriptions, effects) }
    }

    /// Adds subscriptions to a persistent session, whoever owns it.
    pub(super) fn add_subscriptions(
        &mut self,
        key: &Arc<str>,
        subscriptions: &[Subscription],
        effects: &mut Vec<Effect>,
    ) -> Vec<Added> {
        let client = &**key;
        let Some(session) = self.sessions.session_mut(client) else { return Vec::new() };
        let most = self.origin_limits.subscriptions_per_client as usize;
        // A subscription to the same filter replaces the earlier one [MQTT-3.8.4-3], even at the limit.
        let before = session.subs.len();
        let added: Vec<Added> = subscriptions
            .iter()
            .map(|s| {
                if let Some(old) = session.subs.get_mut(&s.filter) {
                    *old = sub_of(s);
                    Added::Replaced
                } else if session.subs.len() >= most {
                    Added::Refused
                } else {
                    session.subs.insert(s.filter.clone(), sub_of(s));
                    Added::New
                }
            })
            .collect();
        let after = session.subs.len();
        self.sessions.note_subscriptions(before, after);
        let mut visits = REPLAY_VISITS_MAX;
        for (subscription, added) in subscriptions.iter().zip(&added).filter(|(_, a)| **a != Added::Refused) {
            let owner = self.sessions.session(client).and_then(|session| session.owner);
            self.link(&subscription.filter, key, sub_of(subscription), owner);
            self.begin_replay(key, subscription, *added == Added::New, effects);
            self.queue_retained(key, &mut visits);
        }
        self.hand_out_to(client, effects);
        self.wake(client, effects);
        self.ask_for_replay(client, effects);
        added
    }

    /// Starts sending a subscription its retained messages [MQTT-3.3.1-9 to MQTT-3.3.1-11]: those at QoS 1
    /// and 2 are queued, the owner sends those at QoS 0. Shared subscriptions get none. If this subscription
    /// gets none, the replay of an earlier one to the same filter continues.
    fn begin_replay(
        &mut self,
        client: &Arc<str>,
        subscription: &Subscription,
        is_new: bool,
        effects: &mut Vec<Effect>,
    ) {
        let (filter, sub) = (&subscription.filter, sub_of(subscription));
        if !sub.wants_retained(filter, is_new) {
            return;
        }
        if let Some(present) = self.present(filter) {
            return self.begin_with_presence(client, filter, sub, &present, is_new, effects);
        }
        let Self { retained, sessions, .. } = self;
        let Some(session) = sessions.session_mut(client) else { return };
        let queued = sub.is_durable().then(|| retained.replay(filter, sub, Part::Queued)).flatten();
        session.set_replay(filter, queued);
        let unqueued = retained.replay(filter, sub, Part::Unqueued);
        if unqueued.is_some() || !is_new {
            self.replay_at_owner(client, filter, unqueued, effects);
        }
    }

    /// The first message of a subscription to a topic of presence: what is true now.
    fn begin_with_presence(
        &mut self,
        client: &Arc<str>,
        filter: &str,
        sub: Sub,
        present: &Arc<Message>,
        is_new: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Self { sessions, queue_memory, origin_limits, clock_ms, .. } = self;
        let Some(session) = sessions.session_mut(client) else { return };
        let unqueued = if sub.is_durable() {
            session.queue_present(sub.replayed(present), queue_memory, &origin_limits.queue, *clock_ms);
            None
        } else {
            Some(Replay::of_presence(sub))
        };
        if unqueued.is_some() || !is_new {
            self.replay_at_owner(client, filter, unqueued, effects);
        }
    }

    fn replay_at_owner(&self, client: &str, filter: &str, replay: Option<Replay>, effects: &mut Vec<Effect>) {
        let Some(session) = self.sessions.session(client) else { return };
        if let Some((node, epoch)) = session.owner.and_then(|owner| self.nodes.up(owner))
            && let Some(client) = self.sessions.key(client)
        {
            let (client, incarnation) = (Arc::clone(client), session.incarnation);
            effects.push(Effect::Replay { client, node, epoch, incarnation, filter: filter.into(), replay });
        }
    }

    /// Queues retained messages of the session's replays; see [`Session::queue_retained`].
    fn queue_retained(&mut self, client: &str, visits: &mut usize) {
        let Self { retained, sessions, clock_ms, origin_limits: allowed, queue_memory, .. } = self;
        if sessions.session(client).is_some_and(|session| session.can_queue_retained(&allowed.queue))
            && let Some(session) = sessions.session_mut(client)
        {
            session.queue_retained(retained, client, queue_memory, &allowed.queue, *clock_ms, visits);
        }
    }

    /// If the queue still has room for retained messages, asks the owner for a command that queues more.
    pub(super) fn ask_for_replay(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let limits = &self.origin_limits.queue;
        let waits =
            |s: &Session| s.can_queue_retained(limits) && s.replaying.as_ref().is_some_and(|r| !r.asked);
        let Some(session) = self.sessions.session(client).filter(|s| waits(s)) else { return };
        let Some((node, epoch)) = session.owner.and_then(|owner| self.nodes.up(owner)) else { return };
        let Some(key) = self.sessions.key(client).map(Arc::clone) else { return };
        let Some(session) = self.sessions.session_mut(client) else { return };
        if let Some(replaying) = &mut session.replaying {
            replaying.asked = true;
        }
        effects.push(Effect::ReplayNext { client: key, node, epoch, incarnation: session.incarnation });
    }

    /// `Command::Replay`.
    pub(super) fn replay_next(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        session.replay_answered();
        self.refill(client, effects);
        Outcome::Ok
    }

    /// Called when the session's queue may have room again.
    pub(super) fn refill(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let mut visits = REPLAY_VISITS_MAX;
        self.queue_retained(client, &mut visits);
        self.wake(client, effects);
        self.ask_for_replay(client, effects);
    }

    pub(super) fn unsubscribe(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        filters: &[Box<str>],
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        if self.sessions.current(client, incarnation).is_none() {
            return Outcome::Stale;
        }
        Outcome::Unsubscribed { existed: self.remove_subscriptions(client, filters, effects) }
    }

    /// Removes subscriptions of a persistent session, whoever owns it. Returns which existed.
    pub(super) fn remove_subscriptions(
        &mut self,
        client: &str,
        filters: &[Box<str>],
        effects: &mut Vec<Effect>,
    ) -> Vec<bool> {
        let Some(session) = self.sessions.session_mut(client) else { return vec![false; filters.len()] };
        let before = session.subs.len();
        let existed: Vec<bool> = filters.iter().map(|f| session.subs.remove(f).is_some()).collect();
        filters.iter().for_each(|filter| session.set_replay(filter, None));
        let after = session.subs.len();
        self.sessions.note_subscriptions(before, after);
        for (filter, _) in filters.iter().zip(&existed).filter(|(_, existed)| **existed) {
            self.unlink(filter, client);
            self.replay_at_owner(client, filter, None, effects);
        }
        existed
    }

    pub(super) fn progress(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        steps: &[(QueueSeq, DeliveryStep)],
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        let mut refused = Vec::new();
        for (seq, step) in steps {
            let over = session.queue.progress(*seq, *step);
            refused.extend(over.filter(|_| *step == DeliveryStep::Refused));
        }
        let replays = session.replaying.is_some();
        for entry in refused {
            self.reassign_refused(entry, client, effects);
        }
        self.hand_out_to(client, effects);
        if replays {
            self.refill(client, effects);
        } else {
            self.wake(client, effects);
        }
        Outcome::Ok
    }
}

fn sub_of(subscription: &Subscription) -> Sub {
    Sub { options: subscription.options, id: subscription.id }
}
