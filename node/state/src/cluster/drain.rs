//! Draining of nodes: they disconnect their clients, who go to other nodes.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::{NodeId, NodeInfo};

/// Clients are redirected to a node only while it has fewer than this part of its limit.
pub(super) const REDIRECTS_BELOW_PERCENT: usize = 90;

/// How a node drains. The drain ends with the node's epoch: a restarted node serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Most connections that it closes per second.
    pub rate_per_s: u32,
    /// The node will be removed from the cluster: its clients must not come back to it.
    pub for_good: bool,
}

impl Drain {
    /// Valid rates.
    pub const RATES: RangeInclusive<u32> = 1..=1_000_000;
}

impl Cluster {
    /// How the node drains; `None`: it is down, or serves its clients.
    pub fn draining(&self, node: NodeId) -> Option<Drain> {
        self.drains.get(&self.nodes.epoch_id_of(node)?).copied()
    }

    /// The other nodes that are up and not draining.
    fn alternatives(&self, node: NodeId) -> impl Iterator<Item = (NodeId, &NodeInfo)> {
        let serves = move |id: &NodeId| *id != node && self.draining(*id).is_none();
        self.nodes.live().map(|(id, _, info)| (id, info)).filter(move |(id, _)| serves(id))
    }

    /// Whether another node can serve the clients of `node`.
    pub fn has_alternative(&self, node: NodeId) -> bool {
        self.alternatives(node).next().is_some()
    }

    /// Server References of other nodes with room for clients of `node`, each with its number of clients.
    pub fn references(&self, node: NodeId) -> impl Iterator<Item = (usize, &str)> {
        self.alternatives(node).filter_map(|(id, info)| {
            let clients = self.claims_of(id);
            let most = (info.connections_max as usize).saturating_mul(REDIRECTS_BELOW_PERCENT) / 100;
            (clients < most && !info.server_reference.is_empty())
                .then_some((clients, info.server_reference.as_str()))
        })
    }

    /// The Server Reference of the node with the fewest clients, of those that [`Self::references`] returns.
    /// Unless `node` drains, that node must have fewer clients than `node`, so that nobody is sent in
    /// circles.
    pub fn redirect_target(&self, node: NodeId) -> Option<&str> {
        let most = if self.draining(node).is_some() { usize::MAX } else { self.claims_of(node) };
        let fewest = self.references(node).filter(|(clients, _)| *clients < most).min_by_key(|(n, _)| *n);
        fewest.map(|(_, reference)| reference)
    }
}
