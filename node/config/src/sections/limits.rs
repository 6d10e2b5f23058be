//! What one client, one node and the cluster may use, `limits.*`.

use broker::DelayPolicy;
use session::Limits;
use session::overload::Rate;
use state::limits::QueueLimits;
use util::settings::{AutoOr, auto_or, range, section, zero_or};

/// Stalled handshakes, such as those of a hung authentication backend, cannot slow adaptive admission below this.
const AUTO_ACCEPT_RATE_MIN: u32 = 1_000;

section! {
    /// `limits.*`
    LimitsConfig {
        /// Most connections at a time on this node. Fewer if the process may open fewer descriptors, some
        /// of which are reserved for everything else. "auto": one per 8 KiB of the memory limit, at least 100,000.
        #[applies(Reload)]
        max_connections: AutoOr<u32> = AutoOr::Auto, auto_or(range(1..=10_000_000));
        /// Most connections accepted per second on this node; the others wait in the system's backlog.
        /// "auto": as many as the node keeps up with, at least 1,000. 0: no limit.
        #[applies(Reload)]
        accept_rate: AutoOr<u32> = AutoOr::Auto, auto_or(range(0..=1_000_000));
        /// Most connections at a time that have not sent their CONNECT yet; the oldest makes room
        /// for a new one. Each event loop has an equal part of them, at least one.
        #[applies(Reload)]
        max_half_open: u32 = 10_000, range(1..=1_000_000);
        /// How long a new connection may take to send its CONNECT, milliseconds.
        #[applies(NewConnections)]
        connect_timeout_ms: u32 = 10_000, range(100..=120_000);
        /// Most messages per second that a client may publish. If it publishes more, the node stops reading
        /// from it for a while. 0: no limit.
        #[applies(Reload)]
        max_publish_rate: u32 = 0;
        /// Most bytes per second that a client may publish, as max_publish_rate.
        #[applies(Reload)]
        max_publish_bytes_rate: u64 = 0;
        /// Resident memory that this node may use, bytes: from 80 % of it, publishers get smaller windows;
        /// from 85 %, new retained and delayed messages are refused; from 90 %, new connections wait; from 100 %,
        /// they are refused, except those that resume a session. Connected clients stay. 0: 80 % of the memory of
        /// its control group or its machine. The limits of messages derived from it change at the next restart.
        #[applies(Reload)]
        max_memory_bytes: u64 = 0, range(0..=1_125_899_906_842_624);
        /// Longest keep-alive granted, seconds. 65535: whatever a client asks for, even none.
        #[applies(NewConnections)]
        keep_alive_max_s: u16 = 65_535, range(5..=65_535);
        /// Largest MQTT packet accepted, bytes.
        #[applies(NewConnections)]
        max_packet_size_bytes: u32 = 1_048_576, range(256..=268_435_460);
        /// Longest client id, bytes.
        #[applies(NewConnections)]
        client_id_max_bytes: u16 = 1_024, range(23..=65_535);
        /// Longest topic or filter, bytes.
        #[applies(NewConnections)]
        topic_max_bytes: u16 = 65_535, range(1..=65_535);
        /// Most levels in a topic or filter.
        #[applies(NewConnections)]
        topic_levels: u16 = 200, range(2..=65_535);
        /// Most user properties in a packet.
        #[applies(NewConnections)]
        max_user_properties: u16 = 1_024;
        /// Most bytes of user properties in a packet.
        #[applies(NewConnections)]
        user_properties_max_bytes: u32 = 1_048_576, range(0..=268_435_455);
        /// Largest payload of a will, bytes.
        #[applies(NewConnections)]
        will_max_bytes: u16 = 65_535;
        /// Most filters in a SUBSCRIBE or UNSUBSCRIBE.
        #[applies(NewConnections)]
        max_filters_per_subscribe: u16 = 10_000, range(1..=65_535);
        /// Most subscriptions of a client. Each takes about 300 bytes and its filter, on every node if the
        /// session is persistent.
        max_subscriptions_per_client: u32 = 100_000, range(1..=10_000_000);
        /// Most shared subscriptions of a client, which count among its subscriptions. A message goes once to
        /// each that matches: with very many, a single message keeps the nodes busy.
        #[applies(NewConnections)]
        max_shared_subscriptions_per_client: u32 = 1_000, range(1..=10_000_000);
        /// Most retained messages of the cluster. Clients of this node cannot add more. "auto": one per 2,560
        /// bytes of the memory limit, at most 1,000,000.
        max_retained_messages: AutoOr<u32> = AutoOr::Auto, auto_or(range(1..=1_000_000_000));
        /// Most bytes of the retained messages of the cluster. Every node holds them in memory. "auto": an eighth
        /// of the memory limit, at most 1 GiB.
        max_retained_bytes: AutoOr<u64> = AutoOr::Auto, auto_or(range(65_536..=1_099_511_627_776));
        /// Most delayed messages of the cluster. Clients of this node cannot add more. "auto": one per 6,400
        /// bytes of the memory limit, at most 1,000,000.
        max_delayed_messages: AutoOr<u32> = AutoOr::Auto, auto_or(range(0..=100_000_000));
        /// Most bytes of the delayed messages of the cluster. Every node holds them in memory. "auto": a sixteenth
        /// of the memory limit, at most 256 MiB.
        max_delayed_bytes: AutoOr<u64> = AutoOr::Auto, auto_or(range(0..=1_099_511_627_776));
        /// Most delayed messages of one user, or of one anonymous client id. 0: half of `max_delayed_messages`.
        max_delayed_messages_per_user: u32 = 0, range(0..=100_000_000);
        /// Most bytes of the delayed messages of one user, or of one anonymous client id. 0: half of
        /// `max_delayed_bytes`.
        max_delayed_bytes_per_user: u64 = 0, range(0..=1_099_511_627_776);
        /// Longest delay of a delayed message, seconds. The default is five years.
        max_delay_s: u32 = DelayPolicy::DEFAULT_MAX_DELAY_S;
        /// Most unacknowledged publishes of a client at QoS 1 and 2 (Receive Maximum).
        #[applies(NewConnections)]
        receive_maximum: u16 = 1_024, range(1..=65_535);
        /// Most deliveries of QoS 1 and 2 that wait for one client's acknowledgement. A client's
        /// own Receive Maximum may be lower.
        #[applies(NewConnections)]
        max_inflight: u16 = 1_024, range(1..=65_535);
        /// Most topic aliases a client may define on a connection.
        #[applies(NewConnections)]
        topic_alias_maximum: u16 = 64, range(0..=65_535);
        /// Longest Session Expiry Interval granted, seconds; also the expiry of persistent
        /// sessions of MQTT 3.1 and 3.1.1, which cannot name one. 4294967295: never.
        #[applies(NewConnections)]
        session_expiry_max_s: u32 = 2_592_000;
        /// The disk budget of this node for the backlogs of all persistent sessions, shared subscriptions and cluster
        /// flows, bytes. An alarm is raised at 80 %; `mqtt.session_queue_full` says what happens at 100 %. 0: half of
        /// the volume, or less if other data has filled it.
        max_backlog_bytes: u64 = 0, zero_or(1_048_576..=1_125_899_906_842_624);
        /// Most messages at QoS 1 and 2 in the queue of one persistent session, including those in flight. 0: no limit
        /// but the disk budget.
        max_session_queued_messages: u32 = 0, range(0..=100_000_000);
        /// Most bytes of messages in the queue of one persistent session; a single message may be larger. 0: no limit
        /// but the disk budget.
        max_session_queued_bytes: u64 = 0, zero_or(65_536..=1_099_511_627_776);
        /// Memory for the queued messages of connected consumers, bytes. Beyond it, new messages go to the disk even for
        /// consumers that are only slightly behind. 0: a fifth of the memory limit, at most 256 MiB.
        max_queue_memory_bytes: u64 = 0, zero_or(1_048_576..=1_099_511_627_776);
        /// Most messages at QoS 1 and 2 in the queue of one client with a clean session.
        #[applies(NewConnections)]
        max_queued_messages: u32 = 10_000, range(1..=1_000_000);
        /// Most bytes of messages in that queue; a single message may be larger.
        #[applies(NewConnections)]
        max_queued_bytes: u32 = 16_777_216, range(65_536..=1_073_741_824);
        /// Most bytes waiting to be written to one connection; beyond it QoS 0 is dropped.
        #[applies(NewConnections)]
        max_outbox_bytes: u32 = 2_097_152, range(16_384..=268_435_456);
    }
}

/// Leaves out `connections_max`, which depends on the machine.
impl From<&LimitsConfig> for Limits {
    fn from(config: &LimitsConfig) -> Self {
        Self {
            accept_rate: Rate::new(
                config.accept_rate.unwrap_or(AUTO_ACCEPT_RATE_MIN).into(),
                Self::ACCEPT_BURST_MS,
            ),
            accepts_adaptively: config.accept_rate == AutoOr::Auto,
            publish_rate: Rate::new(config.max_publish_rate.into(), Self::PUBLISH_BURST_MS),
            publish_bytes_rate: Rate::new(config.max_publish_bytes_rate, Self::PUBLISH_BURST_MS),
            handshakes_max: config.max_half_open,
            connect_timeout_ms: config.connect_timeout_ms,
            keep_alive_max_s: config.keep_alive_max_s,
            packet_max_bytes: config.max_packet_size_bytes,
            client_id_max_bytes: config.client_id_max_bytes,
            topic_levels_max: config.topic_levels,
            topic_max_bytes: config.topic_max_bytes,
            user_properties_max: config.max_user_properties,
            user_properties_max_bytes: config.user_properties_max_bytes,
            will_max_bytes: config.will_max_bytes,
            filters_max: config.max_filters_per_subscribe,
            subscriptions_max: config.max_subscriptions_per_client,
            shared_subscriptions_max: config.max_shared_subscriptions_per_client,
            receive_maximum: config.receive_maximum,
            inflight_max: config.max_inflight,
            topic_alias_max: config.topic_alias_maximum,
            session_expiry_max_s: config.session_expiry_max_s,
            queue_max: config.max_queued_messages,
            queue_max_bytes: config.max_queued_bytes,
            outbox_max_bytes: config.max_outbox_bytes,
            ..Self::default()
        }
    }
}

impl From<&LimitsConfig> for QueueLimits {
    fn from(config: &LimitsConfig) -> Self {
        Self {
            messages: Some(config.max_session_queued_messages).filter(|n| *n > 0).unwrap_or(u32::MAX),
            bytes: Some(config.max_session_queued_bytes).filter(|n| *n > 0).unwrap_or(u64::MAX),
            ..Self::default()
        }
    }
}
