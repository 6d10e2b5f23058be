//! Tells the other nodes which filters have many clean subscribers here, so that they can pace the messages for them.
//!
//! A route says only that a node has subscribers. Their number is a hint that `apply` never reads, so it bypasses the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state::{Epoch, NodeId};

use crate::index::IndexLock;
use crate::node::LocalNode;
use crate::node::signal::{self, Signal};

/// Signals per peer and call, which bounds the burst for a node that has just joined.
const SIGNALS_MAX: usize = 1_024;
/// One lane keeps the signals of a filter in order.
const LANE: u16 = 0;

/// Sends the changes of this node's [`Crowds`](crate::index::crowds::Crowds).
#[derive(Default)]
pub struct CrowdReporter {
    epoch: Epoch,
    /// The filters that each peer has yet to hear of.
    unsent: BTreeMap<(NodeId, Epoch), BTreeSet<Arc<str>>>,
}

impl CrowdReporter {
    pub fn report(&mut self, node: &LocalNode, index: &IndexLock) {
        let peers = node.live_peers();
        let is_same_epoch = std::mem::replace(&mut self.epoch, node.epoch()) == self.epoch;
        self.unsent.retain(|peer, _| is_same_epoch && peers.contains(peer));
        let has_changed = !index.read().crowds.changed.is_empty();
        let changed =
            if has_changed { std::mem::take(&mut index.write().crowds.changed) } else { BTreeSet::new() };
        for peer in peers {
            let all = || index.read().crowds.local.keys().cloned().collect();
            let unsent = self.unsent.entry(peer).or_insert_with(all);
            unsent.extend(changed.iter().cloned());
            for _ in 0..SIGNALS_MAX {
                let Some(filter) = unsent.first() else { break };
                let subscribers = index.read().crowds.local.get(filter).copied().unwrap_or(0);
                let payload = Signal::Crowd(subscribers).encode();
                let mut frame = signal::frame(filter, &payload);
                // The peer forgets this node's crowds when it applies the start of this epoch.
                frame.barrier = *node.lease.applied_watch().borrow();
                if node.forwarder.send(peer.0, LANE, frame, None).is_err() {
                    break;
                }
                unsent.pop_first();
            }
        }
    }
}
