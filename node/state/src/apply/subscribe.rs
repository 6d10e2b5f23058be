//! Subscriptions and acknowledgements of persistent sessions.

use std::sync::Arc;

use mqtt::Message;
use mqtt::topic::parse_share;

use super::backlog::BacklogHandler;
use super::shared::Dispatcher;
use crate::backlog::cursors::Cursors;
use crate::context::Context;
use crate::limits::{PACK_REPLAY_VISITS_MAX, REPLAY_VISITS_MAX, REPLAY_VISITS_MIN};
use crate::queues::{QueueContext, Queues};
use crate::retained::Search;
use crate::retained::replay::Scope;
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::sessions::presence::Presence;
use crate::sessions::session::Session;
use crate::subscription::Sub;
use crate::view::charges::Charges;
use crate::{
    Added, Cluster, ConsumerId, DelayedMessages, DeliveryStep, Effect, Incarnation, Outcome, QueueSeq,
    QuotaKey, Replay, Replayed, Start, StreamFilter, Subscription, is_source, persistent_subscription_cost,
};

/// Cursors that a session may have however low its limit of subscriptions is.
const CURSORS_ALWAYS_ALLOWED: usize = 1024;

/// Applies the commands that change what a persistent session's queue receives.
pub(crate) struct SubscriptionHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl SubscriptionHandler<'_> {
    pub(crate) fn subscribe(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        subscriptions: &[Subscription],
        start: Start,
        delayed: &DelayedMessages,
    ) -> Outcome {
        let Some(key) = self.sessions.key(client).map(Arc::clone) else { return Outcome::Stale };
        if self.sessions.current(client, incarnation).is_none() {
            return Outcome::Stale;
        }
        Outcome::Subscribed { added: self.add_subscriptions(&key, subscriptions, start, delayed) }
    }

    /// The only way to add subscriptions to a persistent session. `delayed` counts against the same memory quotas.
    pub(crate) fn add_subscriptions(
        &mut self,
        key: &Arc<str>,
        subscriptions: &[Subscription],
        start: Start,
        delayed: &DelayedMessages,
    ) -> Vec<Added> {
        let client = &**key;
        self.backlog().follow_if_offline(client);
        let charged_to = self.sessions.quota_owner(key);
        let has_quota = self.cluster.has_filter_quota();
        let moves: Vec<bool> = subscriptions.iter().map(|s| self.moves_reader(client, &s.filter)).collect();
        let most = self.cx.limits.subscriptions_per_client as usize;
        let quota = self.sessions.subscription_room(client, self.cluster);
        let (mut room, mut over_quota) = (quota.as_ref().map_or(u64::MAX, |(room, _)| *room), 0);
        let mut memory_quota = None;
        if self.cluster.enforces_memory_quotas() {
            let keys = QuotaKey::of_client(client, self.sessions.logins().user(client));
            memory_quota = self.charges(delayed).room(keys);
        }
        let mut over_memory_quota = 0;
        let mut add = |session: &mut Session, s: &Subscription, is_move: bool| {
            let old = session.subs.get_key_value(&s.filter);
            // Each change of a subscription with a backlog leaves a cursor behind.
            let cursors = session.queue.cursors().map_or(0, Cursors::len);
            let is_unchanged = old.is_some_and(|(_, old)| *old == sub_of(s));
            if cursors >= most.saturating_mul(2).max(CURSORS_ALWAYS_ALLOWED) && !is_unchanged {
                return Added::Refused;
            }
            // A subscription to the same filter replaces the earlier one [MQTT-3.8.4-3], even at the limit.
            let (filter, added) = if let Some((filter, _)) = old {
                (filter.clone(), Added::Replaced)
            } else if (session.subs.len() >= most && !is_move)
                || (has_quota && !self.routing.quota.admits(&charged_to, &s.filter))
            {
                return Added::Refused;
            } else if room == 0 && !is_move {
                over_quota += 1;
                return Added::Refused;
            } else {
                if !is_move && let Some((room_bytes, _)) = &mut memory_quota {
                    let Some(left) = room_bytes.checked_sub(persistent_subscription_cost(&s.filter) as u64)
                    else {
                        over_memory_quota += 1;
                        return Added::Refused;
                    };
                    *room_bytes = left;
                }
                room -= u64::from(!is_move);
                self.routing.quota.charge(client, &charged_to, &s.filter);
                (self.routing.index.intern(&s.filter, &self.queues.feeds), Added::New)
            };
            if parse_share(&filter).is_none() {
                let durable = Some(sub_of(s)).filter(Sub::is_durable);
                session.queue.resubscribe(&filter, durable, &mut self.queues.feeds);
            }
            session.subs.insert(filter, sub_of(s));
            added
        };
        let added = self.sessions.update(client, |session| {
            subscriptions.iter().zip(moves).map(|(s, is_move)| add(session, s, is_move)).collect()
        });
        let Some(added): Option<Vec<Added>> = added else { return Vec::new() };
        if let Some((_, refusal)) = quota.filter(|_| over_quota > 0) {
            refusal.report(over_quota, &mut self.cx.effects);
        }
        if over_memory_quota > 0
            && let Some((_, refusal)) = memory_quota
        {
            refusal.report(over_memory_quota, &mut self.cx.effects);
        }
        let (mut visits, mut replaced) = (self.replay_visits(), Vec::new());
        for (subscription, added) in subscriptions.iter().zip(&added).filter(|(_, a)| **a != Added::Refused) {
            if let Some(session) = self.sessions.session(client)
                && let Some((filter, _)) = session.subs.get_key_value(&subscription.filter)
            {
                self.routing.link(filter, key, sub_of(subscription), session.owner, session.is_parked);
            }
            if is_source(&subscription.filter) {
                replaced.extend(self.place_reader(key, &subscription.filter, start));
                self.source_changed(client, &subscription.filter);
            }
            self.begin_replay(key, subscription, *added == Added::New);
            self.queue_retained(key, &mut visits);
        }
        if !replaced.is_empty() {
            self.cancel_readers(client, &replaced);
            // One request may move a reader away and back.
            replaced.retain(|filter| self.sessions.places.get(client, filter).is_none());
            self.forget_subscriptions(client, &replaced);
        }
        self.sessions.update_parking(client, &mut self.routing.index);
        self.dispatcher().hand_out_to(client);
        self.sessions.wake(client, self.cluster, self.queues, self.cx);
        self.ask_for_replay(client);
        added
    }

    /// Fixes where a new subscription to a stream begins. One that is repeated keeps its place, because most clients
    /// subscribe again after every reconnect. Returns the subscription that it replaces, which has lost its place.
    fn place_reader(&mut self, client: &Arc<str>, filter: &str, start: Start) -> Option<Box<str>> {
        let parsed = StreamFilter::parse(filter)?.ok()?;
        let (stream, places) = (self.routing.streams.get(parsed.name)?, &mut self.sessions.places);
        if parsed.prefix.is_some() && !self.cluster.has_readers() {
            return None;
        }
        let replaced: Option<Box<str>> = places.replaced_by(client, filter).map(Box::from);
        if let Some(replaced) = &replaced {
            places.remove(client, replaced);
        }
        if places.get(client, filter).is_none_or(|place| place.feed != stream.feed) {
            let date_ms = self.queues.feeds.date.now_ms(self.cluster.clock_ms());
            places.set(client, filter, stream.place_of(&parsed, start, date_ms));
        }
        replaced
    }

    /// Whether [`Self::place_reader`] will replace another subscription with this one.
    fn moves_reader(&self, client: &str, filter: &str) -> bool {
        matches!(StreamFilter::parse(filter), Some(Ok(parsed)) if self.routing.streams.get(parsed.name).is_some())
            && self.sessions.places.replaced_by(client, filter).is_some()
    }

    fn source_changed(&mut self, client: &str, filter: &str) {
        if let Some((node, epoch, incarnation)) = self.sessions.owner(client, &self.cluster.nodes) {
            let (client, filter) = (client.into(), filter.into());
            self.cx.effects.push(Effect::Source { client, node, epoch, incarnation, filter });
        }
    }

    /// Starts sending a subscription its retained messages [MQTT-3.3.1-9 to MQTT-3.3.1-11]: those at QoS 1
    /// and 2 are queued, the owner sends those at QoS 0. Shared subscriptions get none. If this subscription
    /// gets none, the replay of an earlier one to the same filter continues.
    fn begin_replay(&mut self, client: &Arc<str>, subscription: &Subscription, is_new: bool) {
        let (filter, sub) = (&subscription.filter, sub_of(subscription));
        if !sub.wants_retained(filter, is_new) {
            return;
        }
        let presence = Presence { cluster: self.cluster, routing: self.routing, sessions: self.sessions };
        if let Some(present) = presence.current(filter) {
            return self.begin_with_presence(client, filter, sub, &present, is_new);
        }
        let retained = &self.routing.retained;
        let Some(session) = self.sessions.session_mut(client) else { return };
        let queued = sub.is_durable().then(|| retained.replay(filter, sub, Scope::Queued)).flatten();
        session.set_replay(filter, queued);
        let unqueued = retained.replay(filter, sub, Scope::Unqueued);
        if unqueued.is_some() || !is_new {
            self.replay_at_owner(client, filter, unqueued);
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
    ) {
        let Self { cluster, sessions, queues, cx, .. } = self;
        let Some(session) = sessions.session_mut(client) else { return };
        let unqueued = if sub.is_durable() {
            let mut qcx = QueueContext::new(cluster, queues, cx);
            session.queue_present(Replayed::new(sub, present), queues, &mut qcx);
            qcx.report(|| ConsumerId::Session(Arc::clone(client)), &mut cx.effects);
            None
        } else {
            Some(Replay::of_presence(sub))
        };
        if unqueued.is_some() || !is_new {
            self.replay_at_owner(client, filter, unqueued);
        }
    }

    fn replay_at_owner(&mut self, client: &str, filter: &str, replay: Option<Replay>) {
        let Some(session) = self.sessions.session(client) else { return };
        if let Some((node, epoch)) = session.owner.and_then(|owner| self.cluster.nodes.up(owner))
            && let Some(client) = self.sessions.key(client)
        {
            let (client, incarnation) = (Arc::clone(client), session.incarnation());
            self.cx.effects.push(Effect::Replay {
                client,
                node,
                epoch,
                incarnation,
                filter: filter.into(),
                replay: replay.map(Box::new),
            });
        }
    }

    /// Queues retained messages of the session's replays; see [`Session::queue_retained`].
    fn queue_retained(&mut self, client: &str, visits: &mut usize) {
        let Self { cluster, routing, sessions, queues, cx } = self;
        let limits = &cx.limits.queue;
        if sessions.session(client).is_some_and(|session| session.can_queue_retained(limits))
            && let Some(session) = sessions.session_mut(client)
        {
            let qcx = QueueContext::new(cluster, queues, cx);
            let search = if cluster.bounds_retained_scans() { Search::Indexed } else { Search::Sorted };
            let before = *visits;
            session.queue_retained(&routing.retained, client, queues, &qcx, search, visits);
            cx.replay_visits += before - *visits;
        }
    }

    /// The retained topics that a command may visit, unless it is a `Command::Replay`, which its proposer paces.
    fn replay_visits(&self) -> usize {
        if !self.cluster.bounds_retained_scans() {
            return REPLAY_VISITS_MAX;
        }
        PACK_REPLAY_VISITS_MAX
            .saturating_sub(self.cx.replay_visits)
            .clamp(REPLAY_VISITS_MIN, REPLAY_VISITS_MAX)
    }

    /// If the queue still has room for retained messages, asks the owner for a command that queues more.
    pub(crate) fn ask_for_replay(&mut self, client: &str) {
        let limits = &self.cx.limits.queue;
        let waits = |s: &Session| s.can_queue_retained(limits) && s.replaying().is_some_and(|r| !r.asked);
        let Some(session) = self.sessions.session(client).filter(|s| waits(s)) else { return };
        let Some((node, epoch)) = session.owner.and_then(|owner| self.cluster.nodes.up(owner)) else {
            return;
        };
        let Some(key) = self.sessions.key(client).map(Arc::clone) else { return };
        let Some(session) = self.sessions.session_mut(client) else { return };
        session.set_replay_asked(true);
        self.cx.effects.push(Effect::ReplayNext {
            client: key,
            node,
            epoch,
            incarnation: session.incarnation(),
        });
    }

    /// `Command::Replay`.
    pub(crate) fn replay_next(&mut self, client: &str, incarnation: Incarnation) -> Outcome {
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        session.set_replay_asked(false);
        self.refill_within(client, REPLAY_VISITS_MAX);
        Outcome::Ok
    }

    /// Called when the session's queue may have room again.
    pub(crate) fn refill(&mut self, client: &str) {
        self.refill_within(client, self.replay_visits());
    }

    fn refill_within(&mut self, client: &str, mut visits: usize) {
        self.queue_retained(client, &mut visits);
        self.sessions.wake(client, self.cluster, self.queues, self.cx);
        self.ask_for_replay(client);
    }

    pub(crate) fn unsubscribe(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        filters: &[Box<str>],
    ) -> Outcome {
        if self.sessions.current(client, incarnation).is_none() {
            return Outcome::Stale;
        }
        Outcome::Unsubscribed { existed: self.remove_subscriptions(client, filters) }
    }

    /// Removes subscriptions of a persistent session, regardless of its owner. Returns which existed.
    pub(crate) fn remove_subscriptions(&mut self, client: &str, filters: &[Box<str>]) -> Vec<bool> {
        self.cancel_readers(client, filters);
        self.forget_subscriptions(client, filters)
    }

    fn cancel_readers(&mut self, client: &str, filters: &[Box<str>]) {
        if let Some(session) = self.sessions.session_mut(client) {
            session.queue.cancel_readers(filters, self.queues);
        }
    }

    /// As [`Self::remove_subscriptions`], but what a `$reader` has queued is still delivered.
    pub(crate) fn forget_subscriptions(&mut self, client: &str, filters: &[Box<str>]) -> Vec<bool> {
        let existed = self.sessions.update(client, |session| {
            let remove = |filter: &str| {
                session.set_replay(filter, None);
                let removed = session.subs.remove(filter);
                removed
                    .map(|filter| session.queue.resubscribe(&filter, None, &mut self.queues.feeds))
                    .is_some()
            };
            filters.iter().map(AsRef::as_ref).map(remove).collect()
        });
        let Some(existed): Option<Vec<bool>> = existed else { return vec![false; filters.len()] };
        for (filter, _) in filters.iter().zip(&existed).filter(|(_, existed)| **existed) {
            self.routing.unlink(filter, client);
            if is_source(filter) {
                self.sessions.places.remove(client, filter);
                self.source_changed(client, filter);
            }
            self.replay_at_owner(client, filter, None);
        }
        self.sessions.update_parking(client, &mut self.routing.index);
        existed
    }

    pub(crate) fn progress(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        steps: &[(QueueSeq, DeliveryStep)],
    ) -> Outcome {
        let Some(session) = self.sessions.current_mut(client, incarnation) else { return Outcome::Stale };
        let mut refused = Vec::new();
        for (seq, step) in steps {
            let over = session.queue.progress(*seq, *step);
            refused.extend(over.filter(|_| *step == DeliveryStep::Refused));
        }
        let replays = session.replaying().is_some();
        // These are not the message's fault, so they do not count as moves.
        let (returned, refused): (Vec<_>, Vec<_>) = refused.into_iter().partition(|entry| {
            let member = entry.group().and_then(|full| session.subs.get(full));
            member.is_some_and(|sub| sub.options.flags.is_suspended())
        });
        if !returned.is_empty() {
            self.dispatcher().requeue(returned);
        }
        for entry in refused {
            self.dispatcher().reassign_refused(&entry, client);
        }
        self.dispatcher().hand_out_to(client);
        if replays {
            self.refill(client);
        } else {
            self.sessions.wake(client, self.cluster, self.queues, self.cx);
        }
        Outcome::Ok
    }

    pub(super) fn charges<'a>(&'a self, delayed: &'a DelayedMessages) -> Charges<'a> {
        Charges { cluster: self.cluster, routing: self.routing, sessions: self.sessions, delayed }
    }

    fn backlog(&mut self) -> BacklogHandler<'_> {
        let Self { cluster, routing, sessions, queues, cx } = self;
        BacklogHandler { cluster, routing, sessions, queues, cx }
    }

    pub(super) fn dispatcher(&mut self) -> Dispatcher<'_> {
        Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx)
    }
}

fn sub_of(subscription: &Subscription) -> Sub {
    Sub { options: subscription.options, id: subscription.id }
}
