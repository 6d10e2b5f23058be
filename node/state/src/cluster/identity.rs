//! What distinguishes a cluster from its successors and from its copies.
//!
//! The Raft cluster ID does neither: a restore or a recovery changes it, and a disk snapshot duplicates it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::NodeId;

/// How many writer tokens are remembered. An older one matters only if it wrote the newest segment, and the position has that.
const WRITERS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The ID by which other brokers know the cluster. `None`: its own Raft cluster ID, because it succeeds no other cluster.
    pub inherited_id: Option<Arc<str>>,
    pub is_drill: bool,
    /// `None`: the cluster has not been archived yet.
    pub position: Option<ArchivePosition>,
    /// An operator has allowed the next write to disregard what the archive contains.
    pub is_claim_pending: bool,
    /// The tokens of recent leaders, oldest first.
    writers: VecDeque<u64>,
    /// The archive that each node is configured with.
    locations: BTreeMap<NodeId, u32>,
}

/// The newest segment that the cluster knows to be its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivePosition {
    /// A digest of the archive's URL.
    pub location: u32,
    pub segment: u64,
    /// The token of the leader that wrote it.
    pub writer: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterRole {
    Primary,
    /// A restored copy that stays invisible to the systems which know the original.
    Drill,
    Retired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityCommand {
    /// A leader commits a random token before it signs segments with it. So a segment with an unknown token is from a copy.
    RegisterWriter(u64),
    Advance(ArchivePosition),
    /// The [location](ArchivePosition::location) of the origin's archive.
    Locate(u32),
    /// Sets [`ClusterIdentity::is_claim_pending`].
    Claim,
    /// Turns a drill into an independent primary.
    EndDrill,
}

impl ClusterRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Drill => "drill",
            Self::Retired => "retired",
        }
    }
}

impl IdentityCommand {
    pub(crate) fn is_housekeeping(self) -> bool {
        match self {
            Self::RegisterWriter(_) | Self::Advance(_) | Self::Locate(_) => true,
            Self::Claim | Self::EndDrill => false,
        }
    }
}

impl ClusterIdentity {
    /// Whether this token was committed in this cluster's history.
    pub fn knows_writer(&self, writer: u64) -> bool {
        self.writers.contains(&writer) || self.position.is_some_and(|position| position.writer == writer)
    }

    pub fn last_writer(&self) -> Option<u64> {
        self.writers.back().copied()
    }

    pub fn location_of(&self, node: NodeId) -> Option<u32> {
        self.locations.get(&node).copied()
    }

    /// A restored state has no relation to any archive.
    pub(crate) fn forget_archive(&mut self) {
        *self = Self { inherited_id: self.inherited_id.take(), is_drill: self.is_drill, ..Self::default() };
    }
}

impl Cluster {
    pub fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    pub fn role(&self) -> ClusterRole {
        if self.archive.is_retired {
            ClusterRole::Retired
        } else if self.identity.is_drill {
            ClusterRole::Drill
        } else {
            ClusterRole::Primary
        }
    }

    /// Whether every live node is configured with this archive.
    pub fn agrees_on_archive(&self, location: u32) -> bool {
        self.live_nodes().all(|(node, ..)| self.identity.location_of(node) == Some(location))
    }

    /// `Command::Identity`.
    pub(crate) fn change_identity(&mut self, origin: NodeId, command: IdentityCommand) {
        let Self { identity, nodes, .. } = self;
        match command {
            IdentityCommand::RegisterWriter(writer) => {
                if identity.writers.len() == WRITERS_MAX {
                    identity.writers.pop_front();
                }
                identity.writers.push_back(writer);
            }
            IdentityCommand::Advance(position) => {
                // A deposed leader's command can commit after those of its successor.
                if identity.position.is_none_or(|known| known.segment <= position.segment) {
                    identity.position = Some(position);
                    identity.is_claim_pending = false;
                }
            }
            IdentityCommand::Locate(location) => {
                identity.locations.retain(|node, _| nodes.status(*node).is_some_and(|status| status.up));
                identity.locations.insert(origin, location);
            }
            IdentityCommand::Claim => identity.is_claim_pending = true,
            IdentityCommand::EndDrill => identity.is_drill = false,
        }
    }
}
