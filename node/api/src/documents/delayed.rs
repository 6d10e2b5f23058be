//! Delayed messages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::messages::MessageProperties;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DelayedPage {
    /// Sorted by due time, earliest first.
    pub messages: Vec<DelayedInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A delayed message without its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DelayedInfo {
    pub id: String,
    /// The target topic.
    pub topic: String,
    /// Seconds until the message is due.
    pub due_in_s: u64,
    /// Client ID of the publisher; empty: an operator or a flow.
    pub publisher: String,
    /// The publisher's username.
    pub username: Option<String>,
    /// Size of the payload.
    pub bytes: u64,
    pub qos: u8,
    pub retain: bool,
}

/// A delayed message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DelayedMessage {
    #[serde(flatten)]
    pub info: DelayedInfo,
    /// Message expiry in seconds, counted from publication; `null`: never.
    pub expiry_s: Option<u64>,
    #[serde(flatten)]
    pub properties: MessageProperties,
    pub payload_base64: String,
}

/// How many delayed messages were cancelled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DelayedCleared {
    pub cancelled: u64,
}
