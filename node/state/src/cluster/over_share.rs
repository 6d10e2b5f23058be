//! Who exceeds a share of the disk budget. Measuring that walks all sessions, so each node does it in the background
//! and `apply` only looks up the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Cluster;
use super::nodes::EpochId;
use crate::limits::WhenFull;
use crate::{FeedId, NodeId};

/// The owners for which a node stores no more messages.
///
/// Both lists are bounded, so each covers a case that the other cannot: one owner may follow a million feeds, and one
/// feed may have a million subscribers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverShare {
    /// The feeds that they follow, and those of streams and work queues.
    pub feeds: BTreeSet<FeedId>,
    pub users: BTreeSet<Arc<str>>,
    /// Anonymous clients.
    pub clients: BTreeSet<Arc<str>>,
    /// The streams and work queues among `feeds` that also drop wills and presence events, which cannot be refused.
    pub closed: BTreeSet<FeedId>,
}

impl OverShare {
    pub fn is_empty(&self) -> bool {
        self.feeds.is_empty() && self.users.is_empty() && self.clients.is_empty()
    }
}

impl Cluster {
    /// What the node has reported in its current epoch. Never empty.
    pub fn over_share_of(&self, node: NodeId) -> Option<&OverShare> {
        self.over_share.get(&self.nodes.epoch_id_of(node)?).map(Arc::as_ref)
    }

    /// `Command::OverShare`.
    pub(crate) fn set_over_share(&mut self, epoch_id: EpochId, over_share: &Arc<OverShare>) {
        if over_share.is_empty() || !self.has_disk_shares() {
            self.over_share.remove(&epoch_id);
        } else {
            self.over_share.insert(epoch_id, Arc::clone(over_share));
        }
    }

    /// Whether the disk budget refuses some publishes under either overflow policy.
    #[inline]
    pub fn restricts_storage(&self) -> bool {
        !self.over_share.is_empty() || (self.pressure().disk && self.has_disk_shares())
    }

    /// Whether no message may be stored for any session, shared subscription or stream.
    pub(crate) fn is_store_full(&self) -> bool {
        self.pressure().disk && (self.has_disk_shares() || self.when_full() == WhenFull::Refuse)
    }

    /// Whether the disk budget keeps messages out of the work queue with this feed.
    pub fn is_out_of_disk(&self, feed: FeedId) -> bool {
        self.pressure().disk || self.is_feed_over_share(feed)
    }

    pub(crate) fn is_feed_over_share(&self, feed: FeedId) -> bool {
        self.over_share.values().any(|over| over.feeds.contains(&feed))
    }

    pub(crate) fn is_feed_closed(&self, feed: FeedId) -> bool {
        self.over_share.values().any(|over| over.closed.contains(&feed))
    }

    pub(crate) fn is_client_over_share(&self, user: Option<&str>, client: &str) -> bool {
        let contains = |over: &Arc<OverShare>| match user {
            Some(user) => over.users.contains(user),
            None => over.clients.contains(client),
        };
        self.over_share.values().any(contains)
    }
}
