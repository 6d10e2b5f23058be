//! What the cluster does right now.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster in this second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Live {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    pub cluster: LiveCluster,
    /// All members, sorted by name.
    pub nodes: Vec<LiveNode>,
    /// What needs somebody's attention, the critical first.
    pub alarms: Vec<Alarm>,
}

/// What belongs to no single node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveCluster {
    /// Clients that are connected or have a session.
    pub sessions: u64,
    pub retained_messages: u64,
    /// Deliveries that wait for offline persistent sessions. It lags by a second or two.
    pub queued_messages: u64,
}

/// A member. A value is `null` if the node does not report it; rates are `null` in the first second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveNode {
    pub name: String,
    pub up: bool,
    pub leader: bool,
    /// It votes, and counts for the majority.
    pub voter: bool,
    pub version: String,
    pub draining: bool,
    /// URL of its HTTP API; empty: it does not listen.
    pub api: String,
    /// Connected clients.
    pub clients: Option<u64>,
    /// Sessions of clients that are connected to the node.
    pub sessions: Option<u64>,
    /// Messages that clients publish, per second.
    pub received_per_s: Option<f64>,
    /// Messages that are sent to clients, per second.
    pub sent_per_s: Option<f64>,
    /// Messages that are discarded for any reason, including denied publishes, per second.
    pub dropped_per_s: Option<f64>,
    pub connects_per_s: Option<f64>,
    /// Deliveries at QoS 1 and 2 that the node's clients have not acknowledged yet. With very many clients, the number is
    /// some seconds old.
    pub waiting: Option<u64>,
    /// How long clients wait for PUBACK or PUBREC: the half of them at most so long; `null`: nobody has published at
    /// QoS 1 or 2 in the last seconds.
    pub publish_p50_us: Option<u64>,
    /// The same for 99 of 100.
    pub publish_p99_us: Option<u64>,
    /// 100: one core.
    pub cpu_percent: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    /// Log entries that the node has not applied yet.
    pub log_lag: Option<u64>,
}

/// Something that needs somebody's attention.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    pub severity: Severity,
    /// What it is about, for programs, such as `node_down`.
    pub code: String,
    /// Name of the node; `null`: the whole cluster.
    pub node: Option<String>,
    /// The flow, the work queue, the listener, the other node or the drop reason that it is about.
    pub subject: Option<String>,
    /// The number in `text`, in the unit of the code: a rate per second, a share in percent, bytes, seconds or messages.
    pub value: Option<f64>,
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub help: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Critical,
    Warning,
}
