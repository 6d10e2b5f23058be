//! A node's values for `$SYS`. The topics are those of mosquitto and the values are bare numbers, as tools expect.

use std::time::UNIX_EPOCH;

use mqtt::QoS;
use session::{Counters, Metric, PacketKind};
use util::env;
use x509_parser::time::ASN1Time;

use super::loads::{Load, OVER};
use crate::Node;
use crate::member::Member;
use crate::memory::resident_bytes;

const LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
const DROPPED: [Metric; 6] = [
    Metric::DroppedOutboxFull,
    Metric::DroppedQueueFull,
    Metric::DroppedExpired,
    Metric::DroppedTooLarge,
    Metric::DroppedClosed,
    Metric::DroppedDenied,
];

/// Totals since the node's start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    packets_received: u64,
    packets_sent: u64,
    publishes_received: u64,
    publishes_sent: u64,
    dropped: u64,
    bytes_received: u64,
    bytes_sent: u64,
    sockets: u64,
    connections: u64,
}

/// The totals with load averages, in the order of [`Totals::loaded`].
const LOADS: [&str; 9] = [
    "messages/received",
    "messages/sent",
    "publish/received",
    "publish/sent",
    "publish/dropped",
    "bytes/received",
    "bytes/sent",
    "sockets",
    "connections",
];

impl Totals {
    pub fn of(counters: &Counters) -> Self {
        let received = |first| counters.received(PacketKind::of(first));
        let publishes_received =
            LEVELS.iter().map(|qos| counters.received(PacketKind::publish(*qos))).sum::<u64>();
        let others = (0..16).filter(|kind| *kind != 3).map(|kind: u8| received(kind << 4)).sum::<u64>();
        Self {
            packets_received: publishes_received + others,
            packets_sent: counters.get(Metric::PacketsSent),
            publishes_received,
            publishes_sent: LEVELS.iter().map(|qos| counters.publishes_sent(*qos)).sum(),
            dropped: DROPPED.iter().map(|metric| counters.get(*metric)).sum(),
            bytes_received: counters.get(Metric::BytesReceived),
            bytes_sent: counters.get(Metric::BytesSent),
            sockets: counters.get(Metric::SocketsAccepted),
            connections: counters.get(Metric::ConnectAccepted),
        }
    }

    pub fn loaded(&self) -> [u64; LOADS.len()] {
        [
            self.packets_received,
            self.packets_sent,
            self.publishes_received,
            self.publishes_sent,
            self.dropped,
            self.bytes_received,
            self.bytes_sent,
            self.sockets,
            self.connections,
        ]
    }
}

/// Values kept between samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Samples {
    pub loads: [Load; LOADS.len()],
    pub clients_max: u64,
    pub memory_max_bytes: u64,
}

/// When this program was built: the modification time of its file.
fn made_at() -> Option<String> {
    let written = std::env::current_exe().and_then(|file| file.metadata()?.modified()).ok()?;
    let unix_s = written.duration_since(UNIX_EPOCH).ok()?.as_secs();
    let at = ASN1Time::from_timestamp(i64::try_from(unix_s).ok()?).ok()?.to_datetime();
    let (hour, minute, second) = at.to_hms();
    Some(format!("{} {hour:02}:{minute:02}:{second:02}+0000", at.date()))
}

/// The values, by topic below `$SYS/broker/`.
pub(super) fn values(
    node: &Node,
    member: &Member,
    counters: &Counters,
    samples: &Samples,
) -> Vec<(String, String)> {
    let (counts, seen) = {
        let state = member.broker.state();
        (state.counts(), state.seen())
    };
    let totals = Totals::of(counters);
    let connected = counters.get(Metric::Connections);
    let offline = counts.claims.saturating_sub(counts.connected) as u64;
    let queued = member.broker.node.queue_memory.messages() + member.broker.backlogs.stats().stored_messages;
    let stored = counts.retained_messages as u64 + queued;
    let stored_bytes = counts.retained_bytes as u64
        + member.broker.node.queue_memory.held_bytes()
        + member.broker.backlogs.stats().bytes;
    let memory_bytes = resident_bytes().unwrap_or(0);
    let mut values = vec![
        ("version".to_owned(), concat!("rookery version ", env!("CARGO_PKG_VERSION")).to_owned()),
        (
            "uptime".to_owned(),
            format!("{} seconds", (env::wall_ms() / 1_000).saturating_sub(node.lifecycle().started_at_s())),
        ),
    ];
    // Flows of other clusters do not send back what has been here.
    values.push(("cluster".to_owned(), member.lasting_id()));
    values.extend(made_at().map(|at| ("timestamp".to_owned(), at)));
    let numbers = [
        ("clients/connected", connected),
        ("clients/active", connected),
        ("clients/disconnected", offline),
        ("clients/inactive", offline),
        ("clients/total", connected + offline),
        ("clients/maximum", samples.clients_max.max(connected)),
        ("clients/expired", seen.sessions_expired),
        ("messages/received", totals.packets_received),
        ("messages/sent", totals.packets_sent),
        ("messages/stored", stored),
        ("store/messages/count", stored),
        ("store/messages/bytes", stored_bytes),
        ("publish/messages/received", totals.publishes_received),
        ("publish/messages/sent", totals.publishes_sent),
        ("publish/messages/dropped", totals.dropped),
        ("bytes/received", totals.bytes_received),
        ("bytes/sent", totals.bytes_sent),
        (
            "subscriptions/count",
            (member.broker.subscriptions.local_subscriptions() + counts.subscriptions) as u64,
        ),
        ("retained messages/count", counts.retained_messages as u64),
        ("heap/current", memory_bytes),
        ("heap/maximum", samples.memory_max_bytes.max(memory_bytes)),
    ];
    values.extend(numbers.map(|(name, number)| (name.to_owned(), number.to_string())));
    for (name, load) in LOADS.iter().zip(&samples.loads) {
        for (over, average) in OVER.iter().zip(load.per_minute()) {
            values.push((format!("load/{name}/{over}min"), format!("{average:.2}")));
        }
    }
    values
}
