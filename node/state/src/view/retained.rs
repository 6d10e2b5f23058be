//! Queries of retained messages, and their replay to clean sessions.

use std::sync::Arc;

use mqtt::{Message, Publication, SubOptions};

use crate::limits::REPLAY_VISITS_MAX;
use crate::retained::replay::{Replay, Replayed, Replays, Resumed, Scope};
use crate::retained::{Search, WalkEnd, retained_owner};
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::sessions::presence::Presence;
use crate::subscription::Sub;
use crate::{Cluster, NodeId};

/// Read access to the retained messages.
#[derive(Clone, Copy)]
pub struct RetainedView<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) routing: &'a Routing,
    pub(crate) sessions: &'a Sessions,
}

impl<'a> RetainedView<'a> {
    /// The replay of retained messages for a clean session's new subscription, as of now; `None`: it gets
    /// none.
    pub fn replay(self, filter: &str, options: SubOptions, id: u32, is_new: bool) -> Option<Replay> {
        let sub = Sub { options: options.into(), id };
        if !sub.wants_retained(filter, is_new) {
            return None;
        }
        match self.presence().current(filter) {
            Some(_) => Some(Replay::of_presence(sub)),
            None => self.routing.retained.replay(filter, sub, Scope::All),
        }
    }

    /// Continues a client's replays: calls `take` with the next message until it returns false, or until
    /// `visits`, which each visited topic decrements, is 0. One lock of the state allows
    /// [`REPLAY_VISITS_MAX`] visits.
    pub fn resume(
        self,
        replays: &mut Replays,
        client: &str,
        visits: &mut usize,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) -> Resumed {
        while let Some((topic, sub)) = replays.first_of_presence() {
            if *visits == 0 {
                return Resumed::Paused;
            }
            *visits -= 1;
            if let Some(message) = self.presence().current(&topic)
                && !take(Replayed::new(sub, &message))
            {
                return Resumed::NoRoom;
            }
            replays.set(&topic, None);
        }
        self.routing.retained.resume(replays, client, self.cluster.clock_ms(), Search::Indexed, visits, take)
    }

    /// Passes a topic's retained message to `take` early if a client's replay still has to send it, because a
    /// newer message is about to be delivered: a topic's messages keep their order [MQTT-4.6.0-5].
    pub fn catch_up(
        self,
        replays: &mut Replays,
        client: &str,
        topic: &str,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) {
        if let Some(sub) = replays.take_of_presence(topic)
            && let Some(message) = self.presence().current(topic)
        {
            take(Replayed::new(sub, &message));
        }
        self.routing.retained.catch_up(replays, topic, client, self.cluster.clock_ms(), take);
    }

    /// Whether a publish through `node` could be retained now, within that node's limits or its owner's overdraft.
    pub fn has_room(self, publication: &Publication<'_>, user: Option<&Arc<str>>, node: NodeId) -> bool {
        let owner = retained_owner(self.cluster, user, publication.publisher);
        self.routing.retained.has_room(
            publication,
            owner.as_ref(),
            &self.cluster.nodes.limits(node),
            self.cluster,
        )
    }

    /// Whether a quota limits the retained bytes of the user, or of the topic's tenant.
    pub fn has_quota(self, topic: &str, user: Option<&str>) -> bool {
        let is_limited = |key| self.cluster.settings.quota(key, crate::Resource::RetainedBytes).is_some();
        self.cluster.settings.has_quotas() && crate::QuotaKey::of_message(topic, user).any(is_limited)
    }

    pub fn get(self, topic: &str) -> Option<&'a Arc<Message>> {
        self.routing.retained.get(topic, self.cluster.clock_ms())
    }

    /// All topics from `from` on, in order, including those whose message has expired.
    pub fn topics_from(self, from: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        use std::ops::Bound::{Included, Unbounded};
        self.routing.retained.topics.range::<str, _>((Included(from), Unbounded)).map(|topic| &**topic)
    }

    /// Calls `take` with the retained messages that the (not shared) filter matches, in the order of topics
    /// from `from` on, until it returns false. Visits at most [`REPLAY_VISITS_MAX`] topics, and returns the
    /// one to continue from; `None`: there are no more.
    pub fn list(
        self,
        filter: &str,
        from: &str,
        mut take: impl FnMut(&Arc<Message>) -> bool,
    ) -> Option<Box<str>> {
        let mut visits = REPLAY_VISITS_MAX;
        let walked = self
            .routing
            .retained
            .walk(filter, from, Search::Indexed, &mut visits, |topic| self.get(topic).is_none_or(&mut take));
        match walked {
            WalkEnd::End => None,
            WalkEnd::Stopped(next) | WalkEnd::Paused(next) => Some(next),
        }
    }

    fn presence(self) -> Presence<'a> {
        Presence { cluster: self.cluster, routing: self.routing, sessions: self.sessions }
    }
}
