//! The nodes, their epochs, and which of them are up.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::NodeLimits;
use crate::sharing::Sharing;
use crate::{Epoch, NodeId};

/// Short id of one epoch of one node; reused only when nothing refers to it.
pub(crate) type EpochId = u32;

/// Where a node can be reached and what it is called.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub name: String,
    /// host:port of the peer (gRPC) listener as others reach it.
    pub peer_addr: String,
    /// host:port of the HTTP API.
    pub api_addr: String,
    pub mqtt_addr: String,
    pub ws_addr: String,
    /// A full version, see `util::version`.
    pub version: String,
    /// See [`crate::FEATURE_LEVEL`].
    pub feature_level: u32,
    pub limits: NodeLimits,
    pub sharing: Sharing,
    /// Server Reference that sends clients to this node; empty: none are sent here.
    pub server_reference: String,
    /// Most clients at the same time.
    pub connections_max: u32,
}

/// One epoch of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeEpoch {
    pub node: NodeId,
    pub epoch: Epoch,
    /// The session clock at its NodeDown; `None`: up.
    pub down_at_ms: Option<u64>,
    /// Claims it owns. Derived, not in snapshots.
    #[serde(skip)]
    claims: usize,
    /// Routes it has. Derived, not in snapshots.
    #[serde(skip)]
    routes: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Node {
    info: NodeInfo,
    epoch: Epoch,
    /// The sequence its next pack must have.
    next_seq: u64,
    /// `None`: down.
    epoch_id: Option<EpochId>,
}

/// A node as other crates see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub node: NodeId,
    /// Its newest epoch.
    pub epoch: Epoch,
    pub up: bool,
    pub info: NodeInfo,
}

/// Why a pack may be applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// It opens a new epoch by its first command.
    Opens,
    /// It is the next one of the origin's current epoch.
    Continues(EpochId),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Nodes {
    nodes: BTreeMap<NodeId, Node>,
    epochs: Vec<Option<NodeEpoch>>,
}

impl Nodes {
    /// `None`: the pack is a duplicate, out of sequence, or of an epoch that is not up.
    pub(crate) fn accept(
        &self,
        origin: NodeId,
        epoch: Epoch,
        seq: u64,
        begins_with_node_up: bool,
    ) -> Option<Accepted> {
        let node = self.nodes.get(&origin);
        if seq == 0 && begins_with_node_up && node.is_none_or(|node| epoch > node.epoch) {
            return Some(Accepted::Opens);
        }
        let node = node?;
        if node.epoch != epoch || node.next_seq != seq {
            return None;
        }
        node.epoch_id.map(Accepted::Continues)
    }

    /// The limits that the node's newest epoch reported.
    pub(crate) fn limits(&self, node: NodeId) -> NodeLimits {
        self.nodes.get(&node).map_or_else(NodeLimits::default, |n| n.info.limits)
    }

    /// Whether the node ever was up.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// The node's current epoch, if it is up.
    pub(crate) fn epoch_id_of(&self, node: NodeId) -> Option<EpochId> {
        self.nodes.get(&node)?.epoch_id
    }

    /// The epochs that are up, by node id.
    pub(crate) fn live_epochs(&self) -> impl Iterator<Item = (NodeId, EpochId)> {
        self.nodes.iter().filter_map(|(id, n)| Some((*id, n.epoch_id?)))
    }

    /// The strategies for shared subscriptions that the node's newest epoch reported.
    pub(crate) fn sharing(&self, node: NodeId) -> Sharing {
        self.nodes.get(&node).map_or_else(Sharing::default, |n| n.info.sharing.clone())
    }

    /// Counts a pack of the origin as accepted.
    pub(crate) fn advance(&mut self, origin: NodeId) {
        if let Some(node) = self.nodes.get_mut(&origin) {
            node.next_seq += 1;
        }
    }

    /// Begins an epoch. The older one must be down.
    pub(crate) fn open(&mut self, node: NodeId, epoch: Epoch, info: NodeInfo) -> EpochId {
        debug_assert_eq!(self.epoch_id_of(node), None, "a node has one live epoch");
        let record = NodeEpoch { node, epoch, down_at_ms: None, claims: 0, routes: 0 };
        let id = match self.epochs.iter().position(Option::is_none) {
            Some(free) => free,
            None => {
                self.epochs.push(None);
                self.epochs.len() - 1
            }
        };
        self.epochs[id] = Some(record);
        let id = id as EpochId;
        self.nodes.insert(node, Node { info, epoch, next_seq: 0, epoch_id: Some(id) });
        id
    }

    /// Ends the node's current epoch if it is `epoch` (any, if `None`), and returns the one that ended.
    pub(crate) fn down(&mut self, id: NodeId, epoch: Option<Epoch>, clock_ms: u64) -> Option<Epoch> {
        let node = self.nodes.get_mut(&id)?;
        if epoch.is_some_and(|e| e != node.epoch) {
            return None;
        }
        let epoch_id = node.epoch_id.take()?;
        let ended = node.epoch;
        if let Some(record) = self.record_mut(epoch_id) {
            record.down_at_ms = Some(clock_ms);
        }
        self.free_if_unused(epoch_id);
        Some(ended)
    }

    /// Changes the client limit of this epoch's node.
    pub(crate) fn set_room(&mut self, epoch_id: EpochId, connections_max: u32) {
        if let Some((node, _)) = self.up(epoch_id)
            && let Some(node) = self.nodes.get_mut(&node)
        {
            node.info.connections_max = connections_max;
        }
    }

    fn record_mut(&mut self, id: EpochId) -> Option<&mut NodeEpoch> {
        self.epochs.get_mut(id as usize)?.as_mut()
    }

    #[inline]
    pub(crate) fn record(&self, id: EpochId) -> Option<&NodeEpoch> {
        self.epochs.get(id as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn is_up(&self, id: EpochId) -> bool {
        self.record(id).is_some_and(|l| l.down_at_ms.is_none())
    }

    /// (node, epoch), if it is up.
    #[inline]
    pub(crate) fn up(&self, id: EpochId) -> Option<(NodeId, Epoch)> {
        self.record(id).filter(|l| l.down_at_ms.is_none()).map(|l| (l.node, l.epoch))
    }

    /// Whether another node than this one is up.
    #[inline]
    pub(crate) fn has_up_besides(&self, node: NodeId) -> bool {
        self.epochs.iter().flatten().any(|l| l.node != node && l.down_at_ms.is_none())
    }

    /// [`Self::up`] for every id.
    pub(crate) fn ups(&self) -> Vec<Option<(NodeId, Epoch)>> {
        (0..self.epochs.len()).map(|id| self.up(id as EpochId)).collect()
    }

    fn free_if_unused(&mut self, id: EpochId) {
        let unused = |l: &NodeEpoch| l.down_at_ms.is_some() && l.claims == 0 && l.routes == 0;
        if self.record(id).is_some_and(unused) {
            self.epochs[id as usize] = None;
            while self.epochs.last().is_some_and(Option::is_none) {
                self.epochs.pop();
            }
        }
    }

    /// The record of an epoch that a claim or a route refers to.
    fn referenced(&mut self, id: EpochId) -> Option<&mut NodeEpoch> {
        debug_assert!(self.record(id).is_some(), "epoch id {id} was freed while in use");
        self.record_mut(id)
    }

    pub(crate) fn claim_added(&mut self, id: EpochId) {
        if let Some(record) = self.referenced(id) {
            record.claims += 1;
        }
    }

    pub(crate) fn claim_removed(&mut self, id: EpochId) {
        if let Some(record) = self.referenced(id) {
            debug_assert!(record.claims > 0, "a claim is removed once");
            record.claims = record.claims.saturating_sub(1);
        }
        self.free_if_unused(id);
    }

    pub(crate) fn route_added(&mut self, id: EpochId) {
        if let Some(record) = self.referenced(id) {
            record.routes += 1;
        }
    }

    pub(crate) fn route_removed(&mut self, id: EpochId) {
        if let Some(record) = self.referenced(id) {
            debug_assert!(record.routes > 0, "a route is removed once");
            record.routes = record.routes.saturating_sub(1);
        }
        self.free_if_unused(id);
    }

    /// Whether ended epochs still have (claims, routes) that wait for a sweep.
    pub(crate) fn unswept(&self) -> (bool, bool) {
        let ended = || self.epochs.iter().flatten().filter(|l| l.down_at_ms.is_some());
        (ended().any(|l| l.claims > 0), ended().any(|l| l.routes > 0))
    }

    /// Claims with an owner, up or not.
    pub(crate) fn claims(&self) -> usize {
        self.epochs.iter().flatten().map(|record| record.claims).sum()
    }

    pub(crate) fn claims_of(&self, node: NodeId) -> usize {
        self.epochs
            .iter()
            .flatten()
            .filter(|l| l.node == node && l.down_at_ms.is_none())
            .map(|l| l.claims)
            .sum()
    }

    /// Every node ever seen, by id.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = NodeStatus> {
        self.nodes.iter().map(|(id, n)| NodeStatus {
            node: *id,
            epoch: n.epoch,
            up: n.epoch_id.is_some(),
            info: n.info.clone(),
        })
    }

    pub(crate) fn status(&self, id: NodeId) -> Option<NodeStatus> {
        let n = self.nodes.get(&id)?;
        Some(NodeStatus { node: id, epoch: n.epoch, up: n.epoch_id.is_some(), info: n.info.clone() })
    }

    /// The name of the epoch's node.
    pub(crate) fn name(&self, id: EpochId) -> Option<&str> {
        Some(&self.nodes.get(&self.record(id)?.node)?.info.name)
    }

    /// The nodes that are up, by id.
    pub(crate) fn live(&self) -> impl Iterator<Item = (NodeId, Epoch, &NodeInfo)> {
        self.nodes.iter().filter(|(_, n)| n.epoch_id.is_some()).map(|(id, n)| (*id, n.epoch, &n.info))
    }
}
