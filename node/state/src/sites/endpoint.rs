//! One connection of a site, across reconnects.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use site_link::{Progress, Role};

use super::holds::Holds;
use crate::Incarnation;

/// The memory of an endpoint and of its site, without names and collections.
const ENDPOINT_BYTES: usize = 512;
const TOPIC_OVERHEAD_BYTES: usize = 48;

/// Why a connection has its client ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionChoice {
    Requested,
    /// The session is that of the cluster which this one has replaced.
    Adopted,
    /// Another instance has the session that was requested.
    Diverted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub role: Role,
    pub client: Arc<str>,
    /// A digest of the ID of the site's cluster.
    pub cluster: u64,
    /// When it last published or sent a heartbeat, by the replicated clock.
    pub seen_ms: u64,
    pub choice: SessionChoice,
    /// See [`site_link::Offer`].
    pub(crate) instance: u64,
    pub(crate) filters: Vec<u32>,
    /// The claim of the connection that has attached last. It fences earlier ones.
    pub(crate) incarnation: Incarnation,
    pub(crate) progress: Progress,
    pub(crate) holds: Holds,
    pub(crate) outdated: OutdatedTopics,
}

impl Endpoint {
    pub(super) fn heap_bytes(&self) -> usize {
        ENDPOINT_BYTES + self.client.len() + self.holds.heap_bytes() + self.outdated.bytes
    }

    /// Whether two endpoints do the same job for different sites. The nodes of one site take turns, under their own client IDs.
    pub(super) fn competes_with(&self, other: &Self) -> bool {
        let is_diverted = |endpoint: &Self| endpoint.choice == SessionChoice::Diverted;
        self.role == other.role && (self.cluster != other.cluster || is_diverted(self) != is_diverted(other))
    }
}

/// The topics whose retained message was set or deleted at QoS 0 while the site could not be sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutdatedTopics {
    topics: BTreeSet<Arc<str>>,
    bytes: usize,
}

impl OutdatedTopics {
    /// Returns false if there is no room.
    pub(crate) fn insert(&mut self, topic: &str, max_bytes: usize) -> bool {
        let bytes = self.bytes + topic.len() + TOPIC_OVERHEAD_BYTES;
        if bytes <= max_bytes && self.topics.insert(topic.into()) {
            self.bytes = bytes;
        }
        self.topics.contains(topic)
    }

    pub(crate) fn remove(&mut self, topic: &str) {
        if self.topics.remove(topic) {
            self.bytes -= topic.len() + TOPIC_OVERHEAD_BYTES;
        }
    }

    pub(crate) fn first(&self) -> Option<Arc<str>> {
        self.topics.first().cloned()
    }
}
