//! The archive. Times are Unix time in milliseconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of continuous backup, or of a standby.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveStatus {
    /// `disabled`, `starting` (nothing is restorable yet), `archiving`, `failing`, `standby` or `retired`.
    pub state: String,
    /// `primary`, `drill` or `retired`. `null`: the node is in no cluster.
    #[serde(default)]
    pub role: Option<String>,
    /// The ID by which other brokers know the cluster. Promotions, restores and recoveries keep it; a drill has its own.
    #[serde(default)]
    pub identity: Option<String>,
    /// What can be restored, oldest first. There is more than one period after a gap or a promotion.
    pub periods: Vec<ArchivePeriod>,
    /// What losing every node would cost. On a standby, the age of its state, which is up to a minute while the cluster is
    /// idle. `null`: unknown.
    pub lag_ms: Option<u64>,
    /// Approximate size of the archive.
    pub bytes: u64,
    /// When the last verification began, as Unix time in milliseconds.
    pub verified_at_ms: Option<u64>,
    /// Why archiving or following fails.
    pub error: Option<String>,
    /// On a standby: why its state is too old to be that of a running cluster. It can still be promoted.
    #[serde(default)]
    pub stale: Option<String>,
    /// The cause of a gap that was found in the last 24 hours.
    pub gap: Option<String>,
    /// A reset has not deleted the history yet.
    pub resetting: bool,
}

/// Whether a standby could take over now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailoverReadiness {
    /// `ready`, `degraded` (only a majority of the standby's nodes is ready) or `not_ready`.
    pub state: String,
    /// The archive is current, and a majority of the standby's nodes could be promoted.
    pub ready: bool,
    /// What a failover would lose. On a standby, the age of its state. `null`: unknown.
    pub lag_ms: Option<u64>,
    /// Everything that keeps the state from being `ready`.
    pub problems: Vec<String>,
    /// The seeds of the standby. If several standbys follow the archive, those of the best one.
    pub standby_nodes: Vec<StandbyNode>,
    /// Messages in the node-local buffers of flows, which only a handover carries over. `null`: unknown.
    pub buffered_flow_messages: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyNode {
    /// The node's name, or its peer address if it has never reported.
    pub name: String,
    /// The node could be promoted.
    pub ready: bool,
    /// When the node last reported, as Unix time in milliseconds.
    pub reported_at_ms: Option<u64>,
    /// The moment up to which it had replayed the archive then, as Unix time in milliseconds.
    pub until_ms: Option<u64>,
}

/// Its bounds are Unix time in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchivePeriod {
    pub from_ms: u64,
    pub until_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveRestoreRequest {
    /// The moment to restore, as Unix time in milliseconds; `null`: the end of the archive.
    pub until_ms: Option<u64>,
    /// Take the archive over, which retires its cluster. Otherwise that cluster is unaffected, and flows start paused.
    #[serde(default)]
    pub promote: bool,
    /// Settle for what precedes a gap, for what a standby has if the archive is unavailable, or for a minority of its seeds.
    #[serde(default)]
    pub force: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveRestored {
    /// The restored moment, as Unix time in milliseconds.
    pub until_ms: u64,
    /// The old cluster had handed over, its whole log was restored, and its flows had nothing left in their buffers.
    pub lossless: bool,
    /// What `force` has overridden, what may be missing, and why the moment may be inexact.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveHandoverRequest {
    /// Hand over even if a member is down, or messages remain in the buffers of flows.
    #[serde(default)]
    pub force: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveHandedOver {
    #[serde(flatten)]
    pub status: ArchiveStatus,
    /// What `force` has left behind.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// One step of `rookery backup copy`.
// Not `Debug`: it may hold password hashes.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// Definitions or messages from a backup, encoded as in the Raft log.
    pub items_base64: Vec<String>,
}
