//! A client id as listings present it.

use std::ops::Bound;
use std::sync::Arc;

use super::Claimed;
use super::session::Session;
use crate::backlog::feeds::Feeds;
use crate::queues::Queue;
use crate::{ClientInfo, Epoch, Incarnation, NodeId, Subscription};

/// A client id in a listing.
#[derive(Clone, Copy, Debug)]
pub struct Listed<'a> {
    pub client: &'a Arc<str>,
    /// Where it is connected, if it is.
    pub owner: Option<(NodeId, Epoch)>,
    claimed: &'a Claimed,
    feeds: &'a Feeds,
}

impl<'a> Listed<'a> {
    pub(crate) fn new(
        client: &'a Arc<str>,
        claimed: &'a Claimed,
        owner: Option<(NodeId, Epoch)>,
        feeds: &'a Feeds,
    ) -> Self {
        Self { client, owner, claimed, feeds }
    }

    pub fn is_persistent(&self) -> bool {
        self.claimed.session().is_some()
    }

    pub fn incarnation(&self) -> Incarnation {
        self.claimed.incarnation()
    }

    pub fn info(&self) -> ClientInfo {
        let session = self.claimed.session();
        let queue = session.map(|s| &s.queue);
        let withheld = queue.map(Queue::withheld).unwrap_or_default();
        let total = queue.map(|queue| queue.total(self.feeds)).unwrap_or_default() + withheld;
        ClientInfo {
            client: Arc::clone(self.client),
            incarnation: self.incarnation(),
            owner: self.owner,
            persistent: session.is_some(),
            expiry_s: session.map_or(0, Session::expiry_s),
            expires_at_ms: session.and_then(Session::expires_at_ms),
            subscriptions: session.map_or(0, |s| s.subs().len()),
            queued: total.messages as usize,
            queued_bytes: total.bytes as usize,
            withheld: withheld.messages,
            dropped: queue.map_or(0, Queue::dropped),
        }
    }

    /// The topic filters of a persistent session. Unlike [`Self::subscriptions`], this copies nothing.
    pub fn filters(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let subs = self.claimed.session().map(|session| session.subs().iter());
        subs.into_iter().flatten().map(|(filter, _)| filter.as_str())
    }

    /// The subscriptions of a persistent session after this filter, sorted by filter.
    pub fn subscriptions(&self, after: &str) -> impl Iterator<Item = Subscription> + use<'a> {
        let behind = (Bound::Excluded(after), Bound::Unbounded);
        let subs = self.claimed.session().map(|session| session.subs().range(behind));
        subs.into_iter().flatten().map(|(filter, sub)| sub.with_filter(filter))
    }
}
