//! Flows.

use flows::{Definition, FlowStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowPage {
    pub flows: Vec<FlowInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
    /// Nodes that did not respond; their counters are omitted.
    pub unanswered: Vec<String>,
}

/// A flow without its statement and its target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowInfo {
    pub name: String,
    pub paused: bool,
    /// Counters summed over all nodes, without the last error; `null` if the flow is not running.
    pub status: Option<FlowStatus>,
}

/// A flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowDetails {
    pub name: String,
    /// Changes on every update.
    pub revision: u64,
    #[schemars(with = "Definition")]
    pub definition: ReportedDefinition,
    /// Counters summed over all nodes, and the latest error; `null` if the flow is not running.
    pub status: Option<FlowStatus>,
    /// The nodes running the flow, sorted by name. The replicated backlog is counted only in `status`.
    pub nodes: Vec<FlowOnNode>,
    /// Likely mistakes in the statement, such as an unknown field. A PUT response also reports a target or
    /// source that the node cannot connect to.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Nodes that did not respond.
    pub unanswered: Vec<String>,
}

/// A definition in a response. Unlike a [`Definition`], it accepts what a newer node has added, and keeps it, so that a
/// read-modify-write loses nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReportedDefinition {
    #[serde(flatten)]
    pub known: Definition,
    /// Unknown fields, and known fields with an unknown value.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl From<Definition> for ReportedDefinition {
    fn from(known: Definition) -> Self {
        Self { known, unknown: Map::new() }
    }
}

impl<'de> Deserialize<'de> for ReportedDefinition {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let fields = Map::<String, Value>::deserialize(from)?;
        let (known, unknown): (Map<String, Value>, Map<String, Value>) =
            fields.into_iter().partition(|(name, value)| is_known_field(name, value));
        let known = serde_json::from_value(Value::Object(known)).map_err(serde::de::Error::custom)?;
        Ok(Self { known, unknown })
    }
}

fn is_known_field(name: &str, value: &Value) -> bool {
    let mut minimal = json!({ "sql": "", "to": "" });
    minimal[name] = value.clone();
    serde_json::from_value::<Definition>(minimal).is_ok()
}

/// A flow's status on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowOnNode {
    pub node: String,
    pub status: FlowStatus,
}

/// Body of `POST /api/v1/flows/test`. Set one of `flow`, `definition` and `sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowTestRequest {
    /// The name of an existing flow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Definition>,
    /// A statement without a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    pub samples: Vec<FlowSample>,
}

/// A message or an event to test a flow with.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowSample {
    /// The topic of a message, or the name of an event, such as `$events/connected`.
    pub topic: String,
    /// A string, or any other JSON value, which is serialized. For an event, an object containing its fields.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub payload: Value,
    /// A binary payload, instead of `payload`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    #[serde(default)]
    pub qos: u8,
    #[serde(default)]
    pub retain: bool,
    /// The client that published the message, or that the event is about.
    #[serde(default)]
    pub client_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The client's IP address and port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Name-value pairs; names may repeat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowTested {
    /// One result per sample, in order.
    pub results: Vec<FlowResult>,
    /// Likely mistakes in the statement, such as an unknown field.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The result of evaluating one sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowResult {
    /// Each row as a JSON-encoded object, so that large numbers stay exact.
    pub rows: Vec<String>,
    /// A human-readable preview of what would be sent to the target. Nothing is sent.
    pub sent: Vec<String>,
    /// Why there are no rows, or why an element of an array has none.
    pub why: Option<String>,
}

/// The changes made by an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowsImported {
    /// Names of the flows that were created or updated.
    pub set: Vec<String>,
    /// Number of unchanged flows.
    pub unchanged: u64,
    /// Names of the flows that were removed because they are not in the file.
    pub removed: Vec<String>,
    /// Number of queued messages and dead letters discarded with the removed flows.
    #[serde(default)]
    pub discarded: u64,
    /// Number of queued messages of flows whose statement changes. The new statement may filter them out.
    #[serde(default)]
    pub reevaluated: u64,
}
