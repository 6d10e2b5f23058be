//! Bounds of one connection and of all connections together.

use crate::overload::Rate;

/// What a connection may use. Every value is a hard limit; the defaults suit clients on the open internet. A
/// connection keeps the limits that it started with, because it was told some of them. So a change applies to
/// new connections. Limits of the whole process and publish rates change at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest packet accepted from a client, bytes of the whole packet; announced as Maximum
    /// Packet Size.
    pub packet_max_bytes: u32,
    /// Levels of a topic name or filter.
    pub topic_levels_max: u16,
    /// Longest topic name or filter (`$share/group/` included), bytes.
    pub topic_max_bytes: u16,
    /// User properties of one packet; those of a will count with its CONNECT's.
    pub user_properties_max: u16,
    /// Bytes of these properties on the wire, identifiers and lengths included.
    pub user_properties_max_bytes: u32,
    /// Filters of one SUBSCRIBE or UNSUBSCRIBE.
    pub filters_max: u16,
    /// Subscriptions of one clean session. [`NodeLimits`](state::limits::NodeLimits) has the limit of
    /// persistent ones.
    pub subscriptions_max: u32,
    /// Shared subscriptions among those of one session, persistent or not.
    pub shared_subscriptions_max: u32,
    /// Payload of a will, bytes.
    pub will_max_bytes: u16,
    /// Refuse payloads that are marked as text and are not UTF-8, as the standard allows (5.0, 3.3.2.3.2).
    /// Every such payload has to be scanned.
    pub check_payload_format: bool,
    /// Longest client id, bytes.
    pub client_id_max_bytes: u16,
    /// QoS 1 and 2 publishes that a client may have unacknowledged; announced as Receive Maximum. A 5.0
    /// client that exceeds it is disconnected with 0x93. A 3.x client is not read until there is room.
    pub receive_maximum: u16,
    /// SUBSCRIBE, UNSUBSCRIBE and PUBREL packets that may be unanswered before the connection is not read for
    /// a while. Every 16 filters count as one more.
    pub requests_max: u16,
    /// Topic aliases a client may define; announced as Topic Alias Maximum.
    pub topic_alias_max: u16,
    /// Most topic aliases in messages to a client; the client's own maximum applies too.
    pub outbound_alias_max: u16,
    /// Most QoS 1 and 2 deliveries in flight to one client; its Receive Maximum applies too.
    pub inflight_max: u16,
    /// QoS 1 and 2 deliveries waiting for room in a clean session's window.
    pub queue_max: u32,
    /// Bytes of the messages in that queue. A single message may exceed it.
    pub queue_max_bytes: u32,
    /// Unsent bytes above which QoS 0 is dropped and QoS 1 and 2 wait. With one packet more than four times
    /// this unsent, which only a client's own requests can cause, the client is not read.
    pub outbox_max_bytes: u32,
    /// Longest Keep Alive, seconds. A 5.0 client that asks for more gets this as Server Keep Alive.
    /// `u16::MAX`: whatever the client asks for, none included.
    pub keep_alive_max_s: u16,
    /// Longest Session Expiry Interval, seconds; also the expiry of 3.x sessions that are not clean.
    /// `u32::MAX`: never.
    pub session_expiry_max_s: u32,
    /// From the accepted socket to the whole CONNECT packet (WebSocket upgrade included).
    pub connect_timeout_ms: u32,
    /// Time for the broker to answer CONNECT; after that the client gets 0x88.
    pub answer_timeout_ms: u32,
    /// How long a connection may stay unread because of its own backlog before it is closed. Its keep-alive
    /// is suspended meanwhile.
    pub stall_timeout_ms: u32,
    /// How long a closed connection waits for the client's end of stream, so that the last
    /// packet is not lost to a reset.
    pub linger_ms: u32,
    /// Sockets whose clients are not accepted yet, in the whole process. Each event loop gets an equal share,
    /// at least one.
    pub handshakes_max: u32,
    /// Client connections in the whole process.
    pub connections_max: u32,
    /// Sockets beyond that, which are only told that there is no room.
    pub surplus_max: u32,
    /// New connections in the whole process. Those beyond it wait in the system's accept backlog. `None`: no
    /// limit.
    pub accept_rate: Option<Rate>,
    /// `accept_rate` applies only while the node does not keep up with its handshakes.
    pub accepts_adaptively: bool,
    /// PUBLISH packets of one client. A client beyond it is not read for a while. `None`: no limit.
    pub publish_rate: Option<Rate>,
    /// Bytes of the PUBLISH packets of one client, as `publish_rate`.
    pub publish_bytes_rate: Option<Rate>,
}

impl Limits {
    /// Connections of this many milliseconds at `accept_rate` may arrive at once.
    pub const ACCEPT_BURST_MS: u64 = 100;
    /// The same for what one client publishes.
    pub const PUBLISH_BURST_MS: u64 = 1_000;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            packet_max_bytes: 1 << 20,
            topic_levels_max: 200,
            topic_max_bytes: u16::MAX,
            user_properties_max: 1024,
            user_properties_max_bytes: 1 << 20,
            filters_max: 10_000,
            subscriptions_max: 100_000,
            shared_subscriptions_max: 1_000,
            will_max_bytes: u16::MAX,
            check_payload_format: false,
            client_id_max_bytes: 1024,
            receive_maximum: 1024,
            requests_max: 64,
            topic_alias_max: 64,
            outbound_alias_max: 16,
            inflight_max: 1024,
            queue_max: 1000,
            queue_max_bytes: 8 << 20,
            outbox_max_bytes: 2 << 20,
            keep_alive_max_s: u16::MAX,
            session_expiry_max_s: u32::MAX,
            connect_timeout_ms: 10_000,
            answer_timeout_ms: 20_000,
            stall_timeout_ms: 30_000,
            linger_ms: 1_000,
            handshakes_max: 10_000,
            connections_max: 1_000_000,
            surplus_max: 256,
            accept_rate: None,
            accepts_adaptively: false,
            publish_rate: None,
            publish_bytes_rate: None,
        }
    }
}
