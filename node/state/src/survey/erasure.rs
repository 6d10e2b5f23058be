//! Finds the sessions that have queued erased messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::FrozenBacklogs;
use crate::streams::Stream;
use crate::streams::erasure::{Revoked, Swept, address_of};

impl FrozenBacklogs {
    /// The sessions that have queued an erased message, each with the length of its queue. Walks all sessions.
    pub fn sessions_to_revoke(&self) -> Vec<(Arc<str>, usize)> {
        let revoked = Revoked::new(&self.streams);
        let affected = self.queues().filter(|(_, is_group, queue)| {
            !is_group && queue.bodies().filter_map(address_of).any(|address| revoked.contains(address))
        });
        affected.map(|(client, _, queue)| (Arc::clone(client), queue.len())).collect()
    }

    /// What holds once [`Self::sessions_to_revoke`] are revoked.
    pub fn swept(&self) -> Vec<Swept> {
        let pending = self.streams.iter().filter(|(_, stream)| stream.erasures.is_pending());
        let swept = |(name, stream): (&Arc<str>, &Stream)| Swept {
            name: Arc::clone(name),
            feed: stream.feed,
            version: stream.erasures.version,
        };
        pending.map(swept).collect()
    }

    /// The offsets that retention has removed from a stream, but that sessions will still deliver. Walks all sessions.
    pub fn queued_before_head(&self, name: &str) -> BTreeSet<u64> {
        let Some(stream) = self.streams.get(name) else { return BTreeSet::new() };
        let mut offsets = BTreeSet::new();
        for (.., queue) in self.queues() {
            let own = queue.bodies().filter_map(address_of).filter(|address| address.feed == stream.feed);
            offsets.extend(own.map(|at| at.position).filter(|offset| *offset < stream.head.messages));
        }
        offsets.retain(|offset| !stream.erasures.pending.contains(*offset));
        offsets
    }
}
