//! Flows.

use flows::{Definition, FlowStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowPage {
    pub flows: Vec<FlowInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
    /// Names of the nodes that did not answer: their counters are missing.
    pub unanswered: Vec<String>,
}

/// A flow without its statement and its target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowInfo {
    pub name: String,
    pub paused: bool,
    /// The counters of all nodes together, without the last error; `null`: it runs nowhere.
    pub status: Option<FlowStatus>,
}

/// A flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowDetails {
    pub name: String,
    /// Another one with each change.
    pub revision: u64,
    pub definition: Definition,
    /// The counters of all nodes together, and the latest error; `null`: it runs nowhere.
    pub status: Option<FlowStatus>,
    /// The nodes that run it, sorted by name. What waits in the cluster counts only in `status`.
    pub nodes: Vec<FlowOnNode>,
    /// What in the statement works, but hardly as it was meant, such as a field that no message has. The answer to a PUT
    /// also names a target or a source that the node cannot connect to.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Names of the nodes that did not answer.
    pub unanswered: Vec<String>,
}

/// What a flow does on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowOnNode {
    pub node: String,
    pub status: FlowStatus,
}

/// Body of `POST /api/v1/flows/test`. Set one of `flow`, `definition` and `sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowTestRequest {
    /// The name of a flow of the cluster.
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
    /// A text, or anything else in JSON, which is then the text. Of an event: an object with its fields.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub payload: Value,
    /// Instead of `payload`, if it is not text.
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
    /// Names and values; a name may appear more than once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowTested {
    /// In the order of the samples.
    pub results: Vec<FlowResult>,
    /// What in the statement works, but hardly as it was meant, such as a field that no message has.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// What a flow makes of a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowResult {
    /// Each row as the text of a JSON object, in which numbers of any size are exact.
    pub rows: Vec<String>,
    /// What would be sent to the target, as text for people. Nothing was sent.
    pub sent: Vec<String>,
    /// Why there are no rows.
    pub why: Option<String>,
}

/// What a file of flows has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowsImported {
    /// Names of those that are new or different.
    pub set: Vec<String>,
    /// How many were the same before.
    pub unchanged: u64,
    /// Names of those that the file does not have.
    pub removed: Vec<String>,
    /// Their waiting messages and dead letters, which go with them.
    #[serde(default)]
    pub discarded: u64,
}
