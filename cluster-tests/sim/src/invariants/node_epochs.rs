//! Tracks whether the node of a connection kept its epoch. If it did not, the cluster may have ended the connection
//! before its client noticed.

use std::collections::BTreeMap;

use state::Epoch;

use crate::history::{ConnId, Entry, Event};

/// Tolerance: the end of an epoch and its effect on clients may be observed in either order.
const SLACK_MS: u64 = 50;

#[derive(Default)]
pub struct NodeEpochs {
    conns: BTreeMap<ConnId, (usize, Epoch)>,
    /// When an epoch ended: some node had applied that, or the node itself had given it up or lost power.
    ended_ms: BTreeMap<(usize, Epoch), u64>,
    newest: BTreeMap<usize, Epoch>,
}

impl NodeEpochs {
    pub fn see(&mut self, entry: &Entry) {
        match entry.event {
            Event::Connected { node, epoch, .. } => {
                self.conns.insert(entry.conn, (node, epoch));
                self.newest.insert(node, epoch);
            }
            Event::EpochEnded { node, epoch } | Event::EpochGivenUp { node, epoch } => {
                self.ended_ms.entry((node, epoch)).or_insert(entry.at_ms);
            }
            Event::Crashed { node } => {
                // Epochs that no client has seen do not matter.
                if let Some(epoch) = self.newest.get(&node) {
                    self.ended_ms.entry((node, *epoch)).or_insert(entry.at_ms);
                }
            }
            _ => {}
        }
    }

    /// Whether the node of this connection was healthy until then, as far as known.
    pub fn intact(&self, conn: ConnId, until_ms: u64) -> bool {
        let Some(life) = self.conns.get(&conn) else { return false };
        self.ended_ms.get(life).is_none_or(|at_ms| *at_ms > until_ms + SLACK_MS)
    }
}
