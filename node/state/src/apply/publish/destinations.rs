//! Where a message goes: the result of one search of the topic index.

use std::sync::Arc;

use mqtt::Publication;
use smallvec::SmallVec;

use super::demands::Demands;
use crate::routing::Routing;
use crate::routing::dedup::{Candidate, Key};
use crate::routing::index::Matches;
use crate::routing::sinks::Sink;
use crate::{Cluster, RoutingView};

/// The destinations of one message. Admission, deduplication, quotas and the commit all read them.
pub(super) struct Destinations<'index, 'message> {
    /// The sessions, shared subscriptions and routes, by filter.
    pub matches: Matches<'index>,
    pub sinks: MatchedSinks<'message>,
    pub demands: Demands,
}

impl<'index, 'message> Destinations<'index, 'message> {
    /// The caller searches, so that the result borrows only the index rather than all of `view`. `skipped`: the queues
    /// of flows that reject the message.
    #[inline]
    pub(super) fn new(
        matches: Matches<'index>,
        view: RoutingView<'_>,
        message: Publication<'message>,
        user: Option<&'message Arc<str>>,
        skipped: &'message [Arc<str>],
    ) -> Self {
        let sinks = MatchedSinks {
            all: if view.routing.has_sinks() { matches.sinks() } else { SmallVec::new() },
            publisher: message.publisher,
            skipped,
            candidate: Candidate::new(message, user.map(AsRef::as_ref), view.cluster),
        };
        let demands = Demands::new(view, &message, &matches, &sinks);
        Self { matches, sinks, demands }
    }

    /// Releases the topic index.
    #[inline]
    pub(super) fn into_sinks(self) -> MatchedSinks<'message> {
        self.sinks
    }
}

/// The streams and work queues whose filters match a message.
pub(super) struct MatchedSinks<'a> {
    /// Sorted, each once.
    all: SmallVec<Sink, 2>,
    publisher: &'a str,
    skipped: &'a [Arc<str>],
    candidate: Candidate<'a>,
}

impl MatchedSinks<'_> {
    /// The sinks that take the message.
    pub(super) fn taking(&self) -> impl Iterator<Item = &Sink> {
        self.all.iter().filter(|sink| sink.takes(self.publisher, self.skipped))
    }

    /// The queues of flows, whether they take the message or not. The origin must not buffer it for those flows on its
    /// own disk.
    pub(super) fn flow_queues(&self) -> Vec<Arc<str>> {
        self.all.iter().filter_map(Sink::flow_queue).cloned().collect()
    }

    /// See [`Routing::dedup_key`]. The message's ID is hashed at most once for all phases.
    pub(super) fn dedup_key(&self, sink: &Sink, routing: &Routing) -> Option<Key> {
        routing.dedup_key(sink, &self.candidate)
    }

    /// Whether the sink has taken a message with this ID within its window. A duplicate needs no room.
    pub(super) fn is_duplicate(&self, sink: &Sink, routing: &Routing, cluster: &Cluster) -> bool {
        self.dedup_key(sink, routing).is_some_and(|key| routing.dedup.contains(key, cluster))
    }
}
