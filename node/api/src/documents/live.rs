//! What the cluster does right now.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A snapshot of the cluster's metrics and alarms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Live {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    pub cluster: LiveCluster,
    /// All members, sorted by name.
    pub nodes: Vec<LiveNode>,
    /// Active alarms, critical ones first.
    pub alarms: Vec<Alarm>,
    /// The certificate, revocation list or API key that expires first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_expiry: Option<super::expiries::Expiry>,
    /// When a node last sent a complete backup, as Unix time in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_ms: Option<u64>,
    /// Only with `archive.url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<super::archive::ArchiveStatus>,
}

/// Cluster-wide counts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveCluster {
    /// Clients that are connected or have a session.
    pub sessions: u64,
    pub retained_messages: u64,
    /// Messages queued for offline persistent sessions. Lags by a second or two.
    pub queued_messages: u64,
}

/// A member. A value is `null` if the node does not report it; rates are `null` in the first second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveNode {
    pub name: String,
    pub up: bool,
    pub leader: bool,
    /// Whether it votes and counts toward the quorum.
    pub voter: bool,
    pub version: String,
    pub draining: bool,
    /// URL of its HTTP API; empty if it is not listening.
    pub api: String,
    /// Connected clients.
    pub clients: Option<u64>,
    /// Sessions of clients that are connected to the node.
    pub sessions: Option<u64>,
    /// Messages received from clients, per second.
    pub received_per_s: Option<f64>,
    /// Messages sent to clients, per second.
    pub sent_per_s: Option<f64>,
    /// Messages dropped for any reason, including denied publishes, per second.
    pub dropped_per_s: Option<f64>,
    pub connects_per_s: Option<f64>,
    /// Unacknowledged QoS 1 and 2 deliveries to the node's clients. With many clients, the value can be
    /// several seconds old.
    pub waiting: Option<u64>,
    /// p50 latency from PUBLISH to PUBACK or PUBREC, in microseconds; `null` if nothing was published at
    /// QoS 1 or 2 in the last 10 seconds.
    pub publish_p50_us: Option<u64>,
    /// p99 of the same latency.
    pub publish_p99_us: Option<u64>,
    /// CPU usage; 100 is one core.
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub memory: Option<LiveMemory>,
    pub disk_free_bytes: Option<u64>,
    /// Size of the stored messages and their index.
    pub backlog_bytes: Option<u64>,
    /// The disk budget for them.
    pub backlog_budget_bytes: Option<u64>,
    /// Raft log entries that the node has not applied yet.
    pub log_lag: Option<u64>,
}

/// What a node uses its memory for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveMemory {
    /// Bytes by category, as in `rookery_memory_accounted_bytes`.
    pub accounted_bytes: BTreeMap<String, u64>,
    /// Memory in no category.
    pub unaccounted_bytes: u64,
    /// `null` if the limit is unknown.
    pub limit_bytes: Option<u64>,
}

/// A problem that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    pub severity: Severity,
    /// Machine-readable alarm kind, such as `node_down`.
    pub code: String,
    /// The node that `text` and `value` describe; `null` for a cluster-wide alarm.
    pub node: Option<String>,
    /// All affected nodes, sorted by name. For a quorum alarm, the voters that are down.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// The affected flow, work queue, listener or peer, or the drop reason.
    pub subject: Option<String>,
    /// The number in `text`. Depending on `code`: a rate per second, a percentage, bytes, seconds or a count.
    pub value: Option<f64>,
    /// Description of the problem.
    pub text: String,
    /// Suggested action.
    pub help: String,
    /// The page of the manual that has the fix, as a path in the repository. Every node serves it under `/ui/`.
    #[serde(default)]
    pub docs: String,
    /// If this alarm is a consequence of another active alarm, the code of that one.
    #[serde(default)]
    pub caused_by: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Critical,
    Warning,
}
