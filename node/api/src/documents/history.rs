//! The last 24 hours of the cluster's main metrics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A time series for the cluster or one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// Seconds per point: from 10, for ranges of up to an hour, to 240. The last point may cover less.
    pub step_s: u64,
    /// Oldest first.
    pub points: Vec<HistoryPoint>,
    /// Nodes whose history is unavailable: they are down, run an older version, or cannot read it.
    pub unanswered: Vec<String>,
}

/// Averages over one step, summed across nodes. Values are `null` if there are no samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryPoint {
    /// End of the step, Unix time in milliseconds.
    pub at_ms: u64,
    /// Whether every node that was a member at the time contributed all its samples. If not, counts and rates are
    /// lower bounds.
    pub complete: bool,
    /// Connected clients.
    pub clients: Option<f64>,
    /// Messages received from clients, per second.
    pub received_per_s: Option<f64>,
    /// Messages sent to clients, per second.
    pub sent_per_s: Option<f64>,
    /// Messages dropped for any reason, per second.
    pub dropped_per_s: Option<f64>,
    /// Unacknowledged QoS 1 and 2 deliveries to connected clients.
    pub waiting: Option<f64>,
    /// p50 latency from PUBLISH to PUBACK or PUBREC on the slowest node, in microseconds.
    pub publish_p50_us: Option<u64>,
    /// p99 of the same latency.
    pub publish_p99_us: Option<u64>,
}

/// Up to 15 minutes of a work queue, stream or flow, sampled every 10 seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trend {
    /// Oldest first.
    pub samples: Vec<TrendPoint>,
    /// Nodes that did not respond.
    pub unanswered: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrendPoint {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// Fields of the resource at that time.
    pub values: std::collections::BTreeMap<String, u64>,
    /// For a flow, the nodes whose counters were summed, sorted by name.
    pub nodes: Vec<String>,
}
