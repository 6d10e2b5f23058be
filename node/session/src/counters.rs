//! Counters of what happens on connections.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mqtt::{QoS, ReasonCode};
use util::sharded::Sharded;

/// What is counted. Gauges go up and down; everything else only up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Metric {
    /// Gauge: sockets that the event loops hold.
    Sockets,
    /// Gauge: the estimated memory of these sockets, without their buffers.
    SocketBytes,
    /// Gauge: sockets whose client has not been accepted yet.
    Handshakes,
    /// Gauge: accepted clients.
    Connections,
    SocketsAccepted,
    /// Sockets closed on arrival, or before their CONNECT to make room: there were too many handshakes or
    /// connections, or no descriptors left.
    SocketsRefused,
    /// Connections closed because of a TLS error, or because the client did not use TLS.
    TlsFailures,
    /// Completed TLS handshakes that established a new session.
    TlsFullHandshakes,
    /// Completed TLS handshakes that resumed a session.
    TlsResumed,
    /// Sockets that a listener for proxies refused, because they do not come from a trusted proxy.
    ProxySourcesRefused,
    /// Sockets of trusted proxies that did not start with a PROXY header.
    ProxyHeadersRefused,
    /// Sockets whose address is not admitted.
    AddressesRefused,
    /// WebSockets refused because of the page's origin.
    OriginsRefused,
    /// HTTP requests that are too large, malformed, or no valid WebSocket handshake.
    RequestsRefused,
    ConnectAccepted,
    ConnectTimeouts,
    KeepAliveTimeouts,
    StallTimeouts,
    /// Clients that sent DISCONNECT.
    EndedByClient,
    /// Clients whose connection failed, or was closed because of what they did.
    EndedLost,
    /// Clients whose client id another connection took over.
    EndedTakenOver,
    /// Clients that this node disconnected.
    EndedByServer,
    BytesReceived,
    BytesSent,
    PacketsSent,
    /// QoS 0 not sent because the client does not read fast enough.
    DroppedOutboxFull,
    /// QoS 1 or 2 not queued because the queue of the clean session was full.
    DroppedQueueFull,
    DroppedExpired,
    /// Beyond the client's Maximum Packet Size [MQTT-3.1.2-25].
    DroppedTooLarge,
    /// The connection was closing or closed.
    DroppedClosed,
    /// The client's ACL denies the subscription that the server made for it.
    DroppedDenied,
    /// Acknowledgements with an unknown packet id.
    UnknownPacketIds,
    /// Clients refused because they failed to authenticate.
    AuthenticationFailures,
    /// Clients disconnected because their authorization had expired.
    AuthorizationsExpired,
    /// Publishes and subscriptions that no rule allows.
    PublishDenied,
    SubscribeDenied,
    /// Wills that were dropped at connect, because no rule allows them.
    WillsDenied,
    /// How often a client was throttled because it published too fast.
    PublishersSlowed,
    /// How often an accept rate made a listener pause.
    AcceptsThrottled,
}

impl Metric {
    pub const COUNT: usize = Self::ALL.len();

    /// In the order of the discriminants.
    pub const ALL: [Self; 39] = [
        Self::Sockets,
        Self::SocketBytes,
        Self::Handshakes,
        Self::Connections,
        Self::SocketsAccepted,
        Self::SocketsRefused,
        Self::TlsFailures,
        Self::TlsFullHandshakes,
        Self::TlsResumed,
        Self::ProxySourcesRefused,
        Self::ProxyHeadersRefused,
        Self::AddressesRefused,
        Self::OriginsRefused,
        Self::RequestsRefused,
        Self::ConnectAccepted,
        Self::ConnectTimeouts,
        Self::KeepAliveTimeouts,
        Self::StallTimeouts,
        Self::EndedByClient,
        Self::EndedLost,
        Self::EndedTakenOver,
        Self::EndedByServer,
        Self::BytesReceived,
        Self::BytesSent,
        Self::PacketsSent,
        Self::DroppedOutboxFull,
        Self::DroppedQueueFull,
        Self::DroppedExpired,
        Self::DroppedTooLarge,
        Self::DroppedClosed,
        Self::DroppedDenied,
        Self::UnknownPacketIds,
        Self::AuthenticationFailures,
        Self::AuthorizationsExpired,
        Self::PublishDenied,
        Self::SubscribeDenied,
        Self::WillsDenied,
        Self::PublishersSlowed,
        Self::AcceptsThrottled,
    ];
}

/// A type of packet that clients send. PUBLISH is divided by QoS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketKind(u8);

impl PacketKind {
    /// The sixteen packet types, PUBLISH at QoS 0 among them, then PUBLISH at QoS 1 and 2.
    pub const COUNT: usize = 18;
    const PUBLISH: u8 = 3;

    /// The kind of the packet that starts with this byte.
    pub const fn of(first: u8) -> Self {
        match (first >> 4, (first >> 1) & 3) {
            (Self::PUBLISH, qos @ (1 | 2)) => Self(15 + qos),
            (kind, _) => Self(kind),
        }
    }

    pub const fn publish(qos: QoS) -> Self {
        Self::of(Self::PUBLISH << 4 | (qos as u8) << 1)
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The counters of refused publishes. Each covers one or more [`state::RefusalCause`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum PublishRefusal {
    /// Too much is waiting for the log.
    LogFull,
    /// There is too little room on this node's disk.
    DiskShort,
    /// This node has no lease.
    NoLease,
    /// A limit on retained messages is reached, or the queue of every recipient is full.
    Limit,
    /// Too much is waiting for another node.
    NodeBehind,
}

impl PublishRefusal {
    pub const ALL: [Self; 5] = [Self::LogFull, Self::DiskShort, Self::NoLease, Self::Limit, Self::NodeBehind];

    /// The label value in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LogFull => "log_full",
            Self::DiskShort => "disk_short",
            Self::NoLease => "no_lease",
            Self::Limit => "limit",
            Self::NodeBehind => "node_behind",
        }
    }
}

struct Shard {
    metrics: [AtomicU64; Metric::COUNT],
    received: [AtomicU64; PacketKind::COUNT],
    /// PUBLISHes sent, by QoS.
    publishes_sent: [AtomicU64; 3],
}

impl Default for Shard {
    fn default() -> Self {
        Self {
            metrics: [const { AtomicU64::new(0) }; Metric::COUNT],
            received: [const { AtomicU64::new(0) }; PacketKind::COUNT],
            publishes_sent: [const { AtomicU64::new(0) }; 3],
        }
    }
}

/// Counts by reason code.
struct Reasons([AtomicU64; 256]);

impl Default for Reasons {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; 256])
    }
}

impl Reasons {
    fn increment(&self, reason: ReasonCode) {
        self.0[usize::from(reason as u8)].fetch_add(1, Relaxed);
    }

    fn iter(&self) -> impl Iterator<Item = (u8, u64)> + '_ {
        (0..=u8::MAX).zip(&self.0).map(|(code, n)| (code, n.load(Relaxed))).filter(|(_, n)| *n > 0)
    }
}

/// All counters of the process. Adding is one uncontended atomic; reading sums the shards.
#[derive(Default)]
pub struct Counters {
    shards: Sharded<Shard>,
    connects_refused: Reasons,
    protocol_errors: Reasons,
    publishes_refused: [AtomicU64; PublishRefusal::ALL.len()],
}

impl std::fmt::Debug for Counters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Counters").finish_non_exhaustive()
    }
}

impl Counters {
    fn mine(&self) -> &Shard {
        self.shards.mine()
    }

    fn sum(&self, of: impl Fn(&Shard) -> &AtomicU64) -> u64 {
        self.shards.iter().fold(0, |sum, shard| sum.wrapping_add(of(shard).load(Relaxed)))
    }

    pub fn add(&self, metric: Metric, n: u64) {
        self.mine().metrics[metric as usize].fetch_add(n, Relaxed);
    }

    pub fn increment(&self, metric: Metric) {
        self.add(metric, 1);
    }

    /// For gauges. The shards wrap; their sum does not.
    pub fn decrement(&self, metric: Metric) {
        self.mine().metrics[metric as usize].fetch_sub(1, Relaxed);
    }

    pub fn subtract(&self, metric: Metric, n: u64) {
        self.add(metric, n.wrapping_neg());
    }

    pub fn get(&self, metric: Metric) -> u64 {
        self.sum(|shard| &shard.metrics[metric as usize])
    }

    /// Adds received packets, counted by kind.
    pub fn add_received(&self, packets: &[u16; PacketKind::COUNT]) {
        let mine = self.mine();
        for (count, n) in mine.received.iter().zip(packets).filter(|(_, n)| **n > 0) {
            count.fetch_add(u64::from(*n), Relaxed);
        }
    }

    pub fn received(&self, kind: PacketKind) -> u64 {
        self.sum(|shard| &shard.received[kind.index()])
    }

    pub fn add_publishes_sent(&self, qos: QoS, n: u64) {
        self.mine().publishes_sent[qos as usize].fetch_add(n, Relaxed);
    }

    pub fn publishes_sent(&self, qos: QoS) -> u64 {
        self.sum(|shard| &shard.publishes_sent[qos as usize])
    }

    /// Counts a CONNECT that was not answered with success.
    pub fn connect_refused(&self, reason: ReasonCode) {
        self.connects_refused.increment(reason);
    }

    /// How many CONNECTs were refused with each reason code, without zeros.
    pub fn connects_refused(&self) -> impl Iterator<Item = (u8, u64)> + '_ {
        self.connects_refused.iter()
    }

    /// Counts a refused PUBLISH. QoS 0 and 3.x have no way to tell the client why.
    pub fn publish_refused(&self, why: PublishRefusal) {
        self.publishes_refused[why as usize].fetch_add(1, Relaxed);
    }

    pub fn publishes_refused(&self, why: PublishRefusal) -> u64 {
        self.publishes_refused[why as usize].load(Relaxed)
    }

    /// Counts a connection that was closed because of what its client sent.
    pub fn protocol_error(&self, reason: ReasonCode) {
        self.protocol_errors.increment(reason);
    }

    /// How many connections were closed with each reason code, without zeros.
    pub fn protocol_errors(&self) -> impl Iterator<Item = (u8, u64)> + '_ {
        self.protocol_errors.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_its_own_index() {
        for (index, metric) in Metric::ALL.into_iter().enumerate() {
            assert_eq!(metric as usize, index);
        }
        util::sharded::expect_loops(10);
        let counters = &Counters::default();
        std::thread::scope(|scope| {
            for number in 0..10 {
                scope.spawn(move || {
                    util::sharded::become_loop(number);
                    counters.increment(Metric::Connections);
                    counters.add(Metric::BytesSent, 5);
                });
            }
        });
        (0..10).for_each(|_| counters.decrement(Metric::Connections));
        assert_eq!((counters.get(Metric::Connections), counters.get(Metric::BytesSent)), (0, 50));
    }

    #[test]
    fn every_refusal_reason_has_its_own_index() {
        for (index, why) in PublishRefusal::ALL.into_iter().enumerate() {
            assert_eq!(why as usize, index);
        }
    }

    #[test]
    fn packets_are_counted_by_type_and_publishes_also_by_qos() {
        let kinds = [0x10, 0x30, 0x32, 0x34, 0x3D, 0x62, 0xF0].map(|first| PacketKind::of(first).index());
        assert_eq!(kinds, [1, 3, 16, 17, 17, 6, 15]);
        assert_eq!(PacketKind::publish(QoS::AtLeastOnce).index(), 16);
    }
}
