//! Traces of clients, topics and addresses.

use broker::trace::{FOR_DEFAULT_S, Line};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Body of `POST /api/v1/traces`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TraceRequest {
    /// `client`, `topic` or `address`.
    pub kind: String,
    /// A client ID, a topic filter, or an address or network.
    pub value: String,
    /// Defaults to a name derived from `kind` and `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Duration in seconds.
    #[serde(default = "for_default_s")]
    pub for_s: u64,
    /// Bytes of each payload to record; 0: none.
    #[serde(default)]
    pub payload_bytes: u32,
}

fn for_default_s() -> u64 {
    FOR_DEFAULT_S
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TraceList {
    pub traces: Vec<TraceInfo>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TraceInfo {
    pub name: String,
    pub kind: String,
    pub value: String,
    pub running: bool,
    /// Seconds until the trace ends or, if it has ended, until its lines are deleted.
    pub left_s: u64,
    pub payload_bytes: u32,
    /// Members that did not respond. They are notified once they are reachable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TracePage {
    pub lines: Vec<Line>,
    /// The cursor for subsequent lines, including those not written yet.
    pub next: String,
    /// More lines are available now.
    pub more: bool,
    /// The trace is running: more lines may follow.
    pub running: bool,
    /// Members that did not respond: their lines are missing, and may follow later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<String>,
}
