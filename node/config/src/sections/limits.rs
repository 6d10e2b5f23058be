//! What one client, one node and the cluster may use, `limits.*`.

use session::Limits;
use session::overload::Rate;
use state::limits::{DelayPolicy, QueueLimits};
use util::settings::{AutoOr, auto_or, range, section, zero_or};

use crate::memory_budget::{RETAINED_BYTES_MAX, RETAINED_MESSAGES_MAX};

/// Stalled handshakes, such as those of a hung authentication backend, cannot slow adaptive admission below this.
const AUTO_ACCEPT_RATE_MIN: u32 = 1_000;

section! {
    /// `limits.*`
    LimitsConfig {
        /// Maximum concurrent connections on this node. Also capped by the file descriptor limit, less a
        /// reserve for other uses. "auto": one per 8 KiB of the memory limit, at least 100,000.
        #[applies(Reload)]
        max_connections: AutoOr<u32> = AutoOr::Auto, auto_or(range(1..=10_000_000));
        /// Maximum connections accepted per second on this node; the rest wait in the listen backlog. "auto":
        /// adapts to the node's load, at least 1,000. 0: no limit.
        #[applies(Reload)]
        accept_rate: AutoOr<u32> = AutoOr::Auto, auto_or(range(0..=1_000_000));
        /// Maximum connections that have not yet sent CONNECT; at the limit, the oldest is evicted. Divided
        /// evenly among event loops, with at least one each.
        #[applies(Reload)]
        max_half_open: u32 = 10_000, range(1..=1_000_000);
        /// Timeout for a new connection to send CONNECT, in milliseconds.
        #[applies(NewConnections)]
        connect_timeout_ms: u32 = 10_000, range(100..=120_000);
        /// Publish rate limit per client, in messages per second. The node throttles a faster client by
        /// pausing reads. 0: no limit.
        #[applies(Reload)]
        max_publish_rate: u32 = 0;
        /// Publish rate limit per client, in bytes per second. Works like max_publish_rate.
        #[applies(Reload)]
        max_publish_bytes_rate: u64 = 0;
        /// Memory limit, in bytes. Sessions, subscriptions, and retained and delayed messages get up to 82%;
        /// more are rejected. At 80%, publishers' windows shrink; at 100%, new connections are rejected unless
        /// they resume a session. Existing connections stay open. 0: 80% of cgroup or system memory. Message
        /// limits derived from this value change on the next restart.
        #[applies(Reload)]
        max_memory_bytes: u64 = 0, range(0..=1_125_899_906_842_624);
        /// Maximum keep-alive, in seconds. 65535: accept any value, including no keep-alive.
        #[applies(NewConnections)]
        keep_alive_max_s: u16 = 65_535, range(5..=65_535);
        /// Maximum incoming MQTT packet size, in bytes.
        #[applies(NewConnections)]
        max_packet_size_bytes: u32 = 1_048_576, range(256..=268_435_460);
        /// Maximum client ID length, in bytes.
        #[applies(NewConnections)]
        client_id_max_bytes: u16 = 1_024, range(23..=65_535);
        /// Maximum topic or filter length, in bytes.
        #[applies(NewConnections)]
        topic_max_bytes: u16 = 65_535, range(1..=65_535);
        /// Maximum number of levels in a topic or filter.
        #[applies(NewConnections)]
        topic_levels: u16 = 200, range(2..=65_535);
        /// Maximum user properties per packet.
        #[applies(NewConnections)]
        max_user_properties: u16 = 1_024;
        /// Maximum total size of a packet's user properties, in bytes.
        #[applies(NewConnections)]
        user_properties_max_bytes: u32 = 1_048_576, range(0..=268_435_455);
        /// Maximum will payload size, in bytes.
        #[applies(NewConnections)]
        will_max_bytes: u16 = 65_535;
        /// Maximum topic filters per SUBSCRIBE or UNSUBSCRIBE.
        #[applies(NewConnections)]
        max_filters_per_subscribe: u16 = 10_000, range(1..=65_535);
        /// Maximum subscriptions per client. Each takes about 300 bytes plus its filter, on every node if the
        /// session is persistent.
        max_subscriptions_per_client: u32 = 100_000, range(1..=10_000_000);
        /// Maximum shared subscriptions per client; these also count toward max_subscriptions_per_client.
        /// Each matching one gets its own copy of a message, so this bounds the fan-out.
        #[applies(NewConnections)]
        max_shared_subscriptions_per_client: u32 = 1_000, range(1..=10_000_000);
        /// Maximum retained messages in the cluster, enforced for this node's clients. "auto": one per 2,560
        /// bytes of the memory limit.
        max_retained_messages: AutoOr<u32> = AutoOr::Auto, auto_or(range(1..=RETAINED_MESSAGES_MAX));
        /// Maximum total bytes of retained messages in the cluster. Every node holds them in memory. "auto":
        /// an eighth of the memory limit.
        max_retained_bytes: AutoOr<u64> = AutoOr::Auto, auto_or(range(65_536..=RETAINED_BYTES_MAX));
        /// Maximum delayed messages in the cluster, enforced for this node's clients. "auto": one per 6,400
        /// bytes of the memory limit, at most 1,000,000.
        max_delayed_messages: AutoOr<u32> = AutoOr::Auto, auto_or(range(0..=100_000_000));
        /// Maximum total bytes of delayed messages in the cluster. Every node holds them in memory. "auto": a
        /// sixteenth of the memory limit, at most 256 MiB.
        max_delayed_bytes: AutoOr<u64> = AutoOr::Auto, auto_or(range(0..=1_099_511_627_776));
        /// Maximum delayed messages per user or anonymous client ID. 0: half of `max_delayed_messages`.
        max_delayed_messages_per_user: u32 = 0, range(0..=100_000_000);
        /// Maximum total bytes of delayed messages per user or anonymous client ID. 0: half of
        /// `max_delayed_bytes`.
        max_delayed_bytes_per_user: u64 = 0, range(0..=1_099_511_627_776);
        /// Maximum delay of a delayed message, in seconds. The default is five years.
        max_delay_s: u32 = DelayPolicy::DEFAULT_MAX_DELAY_S;
        /// Maximum unacknowledged QoS 1 and 2 publishes from a client (Receive Maximum).
        #[applies(NewConnections)]
        receive_maximum: u16 = 1_024, range(1..=65_535);
        /// Maximum in-flight QoS 1 and 2 deliveries per client. The client's own Receive Maximum may be
        /// lower.
        #[applies(NewConnections)]
        max_inflight: u16 = 1_024, range(1..=65_535);
        /// Maximum number of topic aliases a client may define on a connection.
        #[applies(NewConnections)]
        topic_alias_maximum: u16 = 64, range(0..=65_535);
        /// Maximum Session Expiry Interval, in seconds. Also the expiry of MQTT 3.1 and 3.1.1 persistent
        /// sessions, which cannot specify one. 4294967295: never expire.
        #[applies(NewConnections)]
        session_expiry_max_s: u32 = 2_592_000;
        /// This node's disk budget for the backlogs of all persistent sessions, shared subscriptions, streams, work queues
        /// and cluster flows, with their index, in bytes. An alarm is raised at 80%; `mqtt.session_queue_full` controls what
        /// happens at 100%. 0: half of the volume, or less if other data has filled it. Other values: at least 1 MiB.
        max_backlog_bytes: u64 = 0, zero_or(1_048_576..=1_125_899_906_842_624);
        /// Maximum queued QoS 1 and 2 messages per persistent session, including those in flight. 0: limited
        /// only by the disk budget.
        max_session_queued_messages: u32 = 0, range(0..=100_000_000);
        /// Maximum queued bytes per persistent session; a single message may exceed it. 0: limited only by
        /// the disk budget. Other values: at least 64 KiB.
        max_session_queued_bytes: u64 = 0, zero_or(65_536..=1_099_511_627_776);
        /// Memory for the queued messages of connected consumers, in bytes. Beyond it, new messages spill to
        /// disk even for consumers that are only slightly behind. 0: a fifth of the memory limit, at most 256
        /// MiB. Other values: at least 1 MiB.
        max_queue_memory_bytes: u64 = 0, zero_or(1_048_576..=1_099_511_627_776);
        /// Maximum queued QoS 1 and 2 messages per clean session.
        #[applies(NewConnections)]
        max_queued_messages: u32 = 10_000, range(1..=1_000_000);
        /// Maximum queued bytes per clean session; a single message may exceed it.
        #[applies(NewConnections)]
        max_queued_bytes: u32 = 16_777_216, range(65_536..=1_073_741_824);
        /// Maximum write buffer size per connection, in bytes. When it is full, QoS 0 messages are dropped.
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
