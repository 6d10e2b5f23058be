//! Clients of the whole cluster, and their queues.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects clients. A client must match every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClientFilter {
    /// Connected to this node, by name or ID.
    pub node: Option<String>,
    /// Authenticated as this user.
    pub user: Option<String>,
    /// Connected from this address or network, such as `10.0.0.0/8`.
    pub address: Option<String>,
    pub connected: Option<bool>,
    /// The session outlives the connection.
    pub persistent: Option<bool>,
    /// A substring of the client ID.
    pub like: Option<String>,
    /// A substring of the client ID, username or address.
    // Nodes of older releases refuse a field that they do not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// Between nodes only: callers use the query parameter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub tenant: Option<mqtt::Tenant>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientPage {
    pub clients: Vec<ClientInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
    /// Nodes that did not respond. Connection details of their clients are missing.
    #[serde(default)]
    pub unanswered: Vec<String>,
    /// Present if the request has `order`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<ClientTotal>,
}

/// The number of matching clients across all pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientTotal {
    pub count: u64,
    /// If false, the scan timed out or a node did not respond: `count` is a lower bound, and the page may omit clients.
    pub exact: bool,
}

/// A client that is connected or has a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientInfo {
    pub id: String,
    /// The name of the node that it is connected to.
    pub node: Option<String>,
    pub connected: bool,
    /// The session outlives the connection.
    pub persistent: bool,
    pub incarnation: u64,
    /// Session Expiry Interval in seconds; 4294967295: the session never expires.
    pub expiry_s: u32,
    /// Whole seconds until the session of a disconnected client expires; `null`: never, or the client is connected.
    #[serde(default)]
    pub expires_in_s: Option<u64>,
    pub subscriptions: u64,
    /// Queued and in-flight QoS 1 and 2 messages.
    pub queued: u64,
    /// Size of a persistent session's queue.
    pub queued_bytes: u64,
    /// The part of `queued` that is withheld until the ACL allows it.
    #[serde(default)]
    pub withheld: u64,
    /// Messages dropped because the persistent session's queue was full, plus other drops since the client connected.
    #[serde(default)]
    pub dropped: u64,
    #[serde(flatten)]
    pub connection: ConnectionInfo,
}

/// A client's connection. All fields but `username` and `device` are `null` if the client is not connected or its node
/// did not respond.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionInfo {
    /// Address of the client, IP:PORT.
    pub address: Option<String>,
    /// The authenticated user; `null`: none.
    pub username: Option<String>,
    /// The device kind; `null`: unknown.
    pub device: Option<String>,
    /// `3.1`, `3.1.1` or `5.0`.
    pub protocol: Option<String>,
    /// The listener's name in `[listeners]`.
    pub listener: Option<String>,
    pub connected_for_s: Option<u64>,
    /// The effective keep-alive; 0: disabled.
    pub keep_alive_s: Option<u16>,
    /// The Clean Start flag of CONNECT.
    pub clean_start: Option<bool>,
    /// QoS 1 and 2 messages sent but not yet acknowledged.
    pub in_flight: Option<u32>,
    /// The maximum number of in-flight messages.
    pub window: Option<u16>,
    /// Bytes in the send buffer.
    pub unsent_bytes: Option<u64>,
    /// How long the client has been behind on reads or acknowledgements, in milliseconds; 0: it is not behind.
    pub slow_ms: Option<u64>,
    /// PUBLISH packets received from the client on this connection, including refused ones.
    pub messages_received: Option<u64>,
    /// Bytes of all MQTT packets received from the client on this connection.
    pub bytes_received: Option<u64>,
    /// PUBLISH packets sent to the client on this connection, including redeliveries and those in the send buffer.
    pub messages_sent: Option<u64>,
    /// Bytes written to this connection, including the WebSocket handshake and framing, but not TLS overhead.
    pub bytes_sent: Option<u64>,
    /// Present while the client's work is waiting in one of its node's fair queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttled: Option<ThrottleInfo>,
}

/// Why a client is throttled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ThrottleInfo {
    /// The `resource` label of `rookery_throttle_duration_seconds`, such as `log`.
    pub resource: String,
    /// How long the client has had work waiting without interruption, in milliseconds.
    pub for_ms: u64,
}

/// A client event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientEventInfo {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// Name of the node where it happened.
    pub node: String,
    /// `connected`, `disconnected`, `taken_over` by another connection, `refused`: a failed handshake or login,
    /// `denied` by the ACL, `rejected`: a request that was invalid or exceeded a limit, `throttled` by a fair queue,
    /// `dropped`: messages to or from the client that were discarded for one cause; `at_ms` is the time of the last one.
    pub event: String,
    /// A human-readable description.
    pub text: String,
    /// Set for the event `dropped`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DropInfo>,
    /// Set for `refused`, `denied`, `rejected` and `throttled`, whose repetitions are aggregated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// Discarded messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DropInfo {
    /// The `reason` label of `rookery_messages_discarded_total`, such as `queue_full`.
    pub reason: String,
    pub count: u64,
    /// They were discarded from a replicated queue, not by the event's node alone.
    pub replicated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuePage {
    pub messages: Vec<QueuedInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A queued or in-flight message, without its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuedInfo {
    pub position: u64,
    /// `null`: none is assigned yet.
    pub packet_id: Option<u16>,
    /// `null`: the message was sent to a clean session, and the node does not keep it.
    pub topic: Option<String>,
    /// The QoS of the delivery: 1 or 2.
    pub qos: u8,
    /// Size of the payload; `null`: as for `topic`.
    pub bytes: Option<u64>,
    /// How long the responding node has held the message, which may be older. `null` for clean sessions.
    pub age_s: Option<u64>,
    /// Whether it was sent; `null`: the client's node did not respond.
    pub sent: Option<bool>,
}

/// Body of `PUT /api/v1/clients/{id}/owner`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionOwner {
    /// The only user who may resume the session, as any authenticator names it.
    pub user: String,
}

/// Body of `POST /api/v1/clients/kick`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KickRequest {
    /// At least one field must be set.
    pub filter: ClientFilter,
    /// Only close the connections. Clients can resume their persistent sessions.
    #[serde(default)]
    pub keep_session: bool,
    /// The maximum number of clients to kick per second.
    #[serde(default = "kick_rate")]
    pub rate_per_s: u32,
    /// Only list the clients that would be kicked.
    #[serde(default)]
    pub dry_run: bool,
    /// `next` from the previous response.
    #[serde(default)]
    pub cursor: Option<String>,
}

/// Default of `rate_per_s`.
pub const KICK_RATE_DEFAULT: u32 = 100;

fn kick_rate() -> u32 {
    KICK_RATE_DEFAULT
}

/// The clients that one request kicked. Many clients take several requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Kicked {
    /// Client IDs.
    pub clients: Vec<String>,
    /// The cursor of the next request; `null`: there are no more clients.
    pub next: Option<String>,
    /// Nodes that did not respond. Some of their clients may be missing.
    #[serde(default)]
    pub unanswered: Vec<String>,
}
