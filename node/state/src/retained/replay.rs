//! Sends the retained messages to a new subscription, page by page.

use std::collections::btree_map::OccupiedEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use mqtt::topic::{has_wildcard, matches};
use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};

use super::{Retained, Search, WalkEnd};
use crate::PRESENCE;
use crate::limits::REPLAY_EARLY_MAX;
use crate::subscription::Sub;

/// Counts the retained messages ever set: one that was set later has a higher revision.
pub(crate) type Revision = u64;

/// Which of a subscription's retained messages a replay is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    All,
    /// Those that it gets at QoS 0.
    Unqueued,
    /// Those that it gets at QoS 1 and 2.
    Queued,
}

/// How far a subscription has got the retained messages of the moment at which it was made.
///
/// They are sent in the order of topics. One that was replaced meanwhile is skipped: the newer message
/// reaches the subscriber like any publish. So a replay needs no copy of the messages, misses none and sends
/// none twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    sub: Sub,
    scope: Scope,
    /// Messages with a later revision were set after the subscription was made.
    upto: Revision,
    /// Topics below this one are done.
    from: Box<str>,
    /// Topics from there on whose message was sent early, ahead of a newer one.
    early: BTreeSet<Box<str>>,
}

impl Replay {
    pub(crate) fn new(sub: Sub, scope: Scope, upto: Revision) -> Self {
        Self { sub, scope, upto, from: Box::default(), early: BTreeSet::new() }
    }

    /// Of a topic of presence. Its message is made when it is sent, from the state of that moment.
    pub(crate) fn of_presence(sub: Sub) -> Self {
        Self::new(sub, Scope::All, 0)
    }

    /// The QoS at which `client` gets the message by this replay, if it does.
    fn qos_of(&self, message: &Message, client: &str) -> Option<QoS> {
        let qos = message.qos.min(self.sub.options.qos);
        let in_scope = match self.scope {
            Scope::All => true,
            Scope::Unqueued => qos == QoS::AtMostOnce,
            Scope::Queued => qos > QoS::AtMostOnce,
        };
        (in_scope && !self.sub.excludes(client, message.publisher())).then_some(qos)
    }

    fn is_ahead(&self, filter: &str, topic: &str) -> bool {
        *self.from <= *topic && matches(filter, topic) && !self.early.contains(topic)
    }
}

/// A retained message that a replay sends.
#[derive(Clone, Copy, Debug)]
pub struct Replayed<'a> {
    pub message: &'a Arc<Message>,
    pub qos: QoS,
    /// Subscription identifier; 0: none.
    pub subscription_id: u32,
}

impl<'a> Replayed<'a> {
    /// A message as the first one of a subscription.
    pub(crate) fn new(sub: Sub, message: &'a Arc<Message>) -> Self {
        Self { message, qos: message.qos.min(sub.options.qos), subscription_id: sub.id }
    }
}

/// Why replays stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resumed {
    /// All are complete.
    Finished,
    /// A message was not taken.
    NoRoom,
    /// Enough topics were visited for one turn.
    Paused,
}

/// The replays of one client, by filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replays {
    /// Kept apart, since there may be very many: only one of them can match a topic.
    exact: BTreeMap<Box<str>, Replay>,
    wildcard: BTreeMap<Box<str>, Replay>,
}

impl Replays {
    /// Replaces the filter's replay: `None` ends it.
    pub fn set(&mut self, filter: &str, replay: Option<Replay>) {
        let replays = if has_wildcard(filter) { &mut self.wildcard } else { &mut self.exact };
        match replay {
            Some(replay) => replays.insert(filter.into(), replay),
            None => replays.remove(filter),
        };
    }

    pub fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcard.is_empty()
    }

    /// The filter and the QoS of each subscription.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&str, QoS)> {
        self.exact.iter().chain(&self.wildcard).map(|(filter, replay)| (&**filter, replay.sub.options.qos))
    }

    /// Whether a retained message of the topic may still have to be sent.
    pub fn is_ahead(&self, topic: &str) -> bool {
        let mut all = self.exact.get_key_value(topic).into_iter().chain(&self.wildcard);
        all.any(|(filter, replay)| replay.is_ahead(filter, topic))
    }

    /// A topic of presence whose message is still to be sent.
    pub(crate) fn first_of_presence(&self) -> Option<(Box<str>, Sub)> {
        let (topic, replay) =
            self.exact.range::<str, _>((Bound::Included(PRESENCE), Bound::Unbounded)).next()?;
        topic.starts_with(PRESENCE).then(|| (topic.clone(), replay.sub))
    }

    /// Ends the replay of such a topic.
    pub(crate) fn take_of_presence(&mut self, topic: &str) -> Option<Sub> {
        topic.starts_with(PRESENCE).then(|| self.exact.remove(topic)).flatten().map(|replay| replay.sub)
    }

    fn first(&mut self) -> Option<OccupiedEntry<'_, Box<str>, Replay>> {
        self.exact.first_entry().or_else(|| self.wildcard.first_entry())
    }
}

impl Retained {
    /// The replay of a new subscription; `None`: nothing matches.
    pub(crate) fn replay(&self, filter: &str, sub: Sub, scope: Scope) -> Option<Replay> {
        let scope = if sub.is_durable() { scope } else { Scope::All };
        let is_there = match scope {
            Scope::Unqueued => self.at_qos0() > 0,
            Scope::All | Scope::Queued => self.may_match(filter),
        };
        is_there.then(|| Replay::new(sub, scope, self.revision()))
    }

    /// Continues the replays of `client`, one after the other: calls `take` with the next message until it
    /// returns false, or until `visits`, which each visited topic decrements, is 0.
    pub(crate) fn resume(
        &self,
        replays: &mut Replays,
        client: &str,
        clock_ms: u64,
        search: Search,
        visits: &mut usize,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) -> Resumed {
        while let Some(mut first) = replays.first() {
            let (filter, replay) = (first.key().clone(), first.get_mut());
            let from = std::mem::take(&mut replay.from);
            let walked = self.walk(&filter, &from, search, visits, |topic| {
                replay.early.remove(topic)
                    || self.give(replay, topic, client, clock_ms, take) != Given::NoRoom
            });
            match walked {
                WalkEnd::Stopped(at) => {
                    replay.from = at;
                    return Resumed::NoRoom;
                }
                WalkEnd::Paused(at) => {
                    replay.from = at;
                    return Resumed::Paused;
                }
                WalkEnd::End => {
                    first.remove();
                }
            }
        }
        Resumed::Finished
    }

    /// Passes a topic's retained message to `take` early if a replay still has to send it, because a newer
    /// message is about to be delivered: a topic's messages keep their order [MQTT-4.6.0-5].
    pub(crate) fn catch_up(
        &self,
        replays: &mut Replays,
        topic: &str,
        client: &str,
        clock_ms: u64,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) {
        let exact = replays.exact.get_mut(topic).map(|replay| (topic, replay));
        let wildcard = replays.wildcard.iter_mut().map(|(filter, replay)| (&**filter, replay));
        for (filter, replay) in exact.into_iter().chain(wildcard) {
            if replay.is_ahead(filter, topic)
                && replay.early.len() < REPLAY_EARLY_MAX
                && self.give(replay, topic, client, clock_ms, take) == Given::Taken
            {
                replay.early.insert(topic.into());
            }
        }
    }

    fn give(
        &self,
        replay: &Replay,
        topic: &str,
        client: &str,
        clock_ms: u64,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) -> Given {
        let Some(message) = self.get_upto(topic, replay.upto, clock_ms) else { return Given::Nothing };
        let Some(qos) = replay.qos_of(message, client) else { return Given::Nothing };
        let replayed = Replayed { message, qos, subscription_id: replay.sub.id };
        if take(replayed) { Given::Taken } else { Given::NoRoom }
    }
}

/// What happened to a topic's retained message.
#[derive(PartialEq, Eq)]
enum Given {
    /// There is none for this replay.
    Nothing,
    Taken,
    NoRoom,
}
