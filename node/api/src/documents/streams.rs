//! Streams.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::StreamConfig;

use super::messages::MessageProperties;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamList {
    /// Sorted by name.
    pub streams: Vec<StreamInfo>,
}

/// A stream: its configuration, and what it retains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamInfo {
    pub name: String,
    /// The topic filters that it records.
    pub filters: Vec<String>,
    /// Retention by age; `null`: unlimited.
    pub max_age_ms: Option<u64>,
    /// Retention by size; `null`: only the disk budget limits it.
    pub max_bytes: Option<u64>,
    /// Retention per topic, in messages; `null`: unlimited.
    #[serde(default)]
    pub max_per_topic: Option<u64>,
    /// How long the `msg-id` of a message is remembered; `null`: no deduplication.
    #[serde(default)]
    pub dedup_window_ms: Option<u64>,
    pub messages: u64,
    /// Total size of the messages' topics, payloads, properties and publisher IDs.
    pub bytes: u64,
    /// Offset of the oldest message; equal to `next_offset` if the stream is empty.
    pub first_offset: u64,
    /// Offset that the next message will get.
    pub next_offset: u64,
    /// Age of the oldest message; `null`: the stream is empty, or the node has not looked it up yet.
    pub oldest_age_ms: Option<u64>,
    /// Messages ignored because of their `msg-id`.
    #[serde(default)]
    pub duplicates: u64,
    /// `msg-id`s evicted before the end of their window, for lack of memory. Their duplicates are not detected.
    #[serde(default)]
    pub dedup_evictions: u64,
}

/// The full configuration of a stream. An omitted field gets its default, also when a stream is replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StreamRequest {
    /// Required by POST. With PUT, it must be the name in the path if it is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The topic filters to record.
    pub filters: Vec<String>,
    /// Retention by age; `null`: unlimited.
    #[serde(default = "default_max_age_ms")]
    pub max_age_ms: Option<u64>,
    /// Retention by size; `null`, the default: only the disk budget limits it.
    #[serde(default)]
    pub max_bytes: Option<u64>,
    /// Keeps only this many of the newest messages of each topic; `null` (default): unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_per_topic: Option<u64>,
    /// Ignores a message whose `msg-id` user property was seen within this window; `null` (default): no deduplication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_window_ms: Option<u64>,
}

fn default_max_age_ms() -> Option<u64> {
    Some(StreamConfig::DEFAULT_MAX_AGE_MS)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReaderList {
    /// Highest lag first.
    pub readers: Vec<ReaderInfo>,
    /// The number of readers, including any beyond the limit.
    pub total: u64,
    /// Nodes that did not respond: their connected readers are missing.
    pub unanswered: Vec<String>,
}

/// A subscription to a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReaderInfo {
    pub client_id: String,
    /// As subscribed, such as `$stream/orders@earliest/orders/eu/#`.
    pub filter: String,
    /// The node that the client is connected to; `null`: it is offline.
    pub node: Option<String>,
    pub connected: bool,
    /// Whether its session, and so its position, outlives the connection.
    pub persistent: bool,
    /// The next offset that it reads; `null`: its start position has not been resolved yet.
    pub offset: Option<u64>,
    /// Messages from there to the end of the stream, whether or not they match its filter.
    pub lag: u64,
}

/// Consecutive matching messages of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamMessagePage {
    /// In the order of their offsets.
    pub messages: Vec<StreamMessage>,
    /// Pass it as `start=offset:N` to continue.
    pub next_offset: u64,
    /// Whether the page reaches the end of the stream, `before` or `until`. An earlier page may be short or empty.
    pub end: bool,
}

/// A message of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamMessage {
    pub offset: u64,
    /// When it was recorded, as Unix time in milliseconds.
    pub timestamp_ms: u64,
    pub topic: String,
    /// QoS of the original publish.
    pub qos: u8,
    /// Client ID of the publisher; empty: the API or a flow.
    pub publisher: String,
    #[serde(flatten)]
    pub properties: MessageProperties,
    pub payload_base64: String,
}

/// Selects the messages that meet all given conditions. At least one is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {
    /// A topic filter.
    pub filter: Option<String>,
    /// The publisher's client ID.
    pub publisher: Option<String>,
    /// The offset of a single message.
    pub offset: Option<u64>,
    /// Only count the messages.
    #[serde(default)]
    pub dry_run: bool,
}
