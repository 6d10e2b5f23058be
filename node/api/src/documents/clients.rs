//! Clients of the whole cluster, and their queues.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects clients. A client must match every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClientFilter {
    /// Connected to this node, by name or id.
    pub node: Option<String>,
    /// Authenticated as this user.
    pub user: Option<String>,
    /// Connected from this address or network, such as `10.0.0.0/8`.
    pub address: Option<String>,
    pub connected: Option<bool>,
    /// The session outlives the connection.
    pub persistent: Option<bool>,
    /// Its id contains this text.
    pub like: Option<String>,
    /// Its id, its user or its address contains this text.
    // Nodes of older releases refuse a field that they do not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientPage {
    pub clients: Vec<ClientInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
    /// Names of nodes that did not answer: details of their clients' connections are missing.
    #[serde(default)]
    pub unanswered: Vec<String>,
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
    /// Session Expiry Interval, seconds; 4294967295: the session never expires.
    pub expiry_s: u32,
    /// Whole seconds until the session of a disconnected client expires; `null`: never, or the client is connected.
    #[serde(default)]
    pub expires_in_s: Option<u64>,
    pub subscriptions: u64,
    /// Deliveries at QoS 1 and 2 that are queued or not yet acknowledged.
    pub queued: u64,
    /// Size of a persistent session's queue.
    pub queued_bytes: u64,
    /// Messages that a persistent session lost because its queue was full, and those that the client did not get since it
    /// connected.
    #[serde(default)]
    pub dropped: u64,
    #[serde(flatten)]
    pub connection: ConnectionInfo,
}

/// A client's connection. All fields but `username` and `device` are `null` if the client is not connected or its node
/// did not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionInfo {
    /// Address of the client, IP:PORT.
    pub address: Option<String>,
    /// The authenticated user; `null`: none.
    pub username: Option<String>,
    /// The kind of its device; `null`: unknown.
    pub device: Option<String>,
    /// `3.1`, `3.1.1` or `5.0`.
    pub protocol: Option<String>,
    /// The listener that it connected to: its section of `[listeners]`.
    pub listener: Option<String>,
    pub connected_for_s: Option<u64>,
    /// The keep alive in force; 0: none.
    pub keep_alive_s: Option<u16>,
    /// The client asked for a new session.
    pub clean_start: Option<bool>,
    /// Deliveries at QoS 1 and 2 that were sent and are not yet acknowledged.
    pub in_flight: Option<u32>,
    /// How many deliveries may be in flight.
    pub window: Option<u16>,
    /// Bytes that wait because the client reads slowly.
    pub unsent_bytes: Option<u64>,
    /// For how long something has waited because the client does not read or acknowledge, milliseconds; 0: it keeps up.
    pub slow_ms: Option<u64>,
}

/// Something that has happened to a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientEventInfo {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// Name of the node where it happened.
    pub node: String,
    /// `connected`, `disconnected`, `taken_over` by another connection, `refused`: a log-in, `dropped`: messages to or from
    /// the client that were discarded for one cause; `at_ms` is the time of the last one.
    pub event: String,
    /// For people.
    pub text: String,
    /// Set for the event `dropped`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DropInfo>,
}

/// Discarded messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DropInfo {
    /// As the label `reason` of `rookery_messages_discarded_total`, such as `queue_full`.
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

/// A delivery that is not complete, without its payload.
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
    /// For how long the answering node has held the message, which may be older. `null` for clean sessions.
    pub age_s: Option<u64>,
    /// Whether it was sent; `null`: the client's node does not answer.
    pub sent: Option<bool>,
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
    /// How many clients to kick per second, at most.
    #[serde(default = "kick_rate")]
    pub rate_per_s: u32,
    /// Only list the clients that would be kicked.
    #[serde(default)]
    pub dry_run: bool,
    /// `next` of the previous answer.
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
    /// Client ids.
    pub clients: Vec<String>,
    /// The cursor of the next request; `null`: there are no more clients.
    pub next: Option<String>,
    /// Names of nodes that did not answer: some of their clients may be missing.
    #[serde(default)]
    pub unanswered: Vec<String>,
}
