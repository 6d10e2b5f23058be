//! The traffic of an idle site over TLS, from the kernel's counters. A proxy would hide ACKs and TCP keepalives.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use cluster_tests::faults::HEADER_BYTES;
use cluster_tests::mqtt::Transport;
use cluster_tests::wait;

use super::clients::{Backend, Sensor, warm_up};
use super::contender::Contender;
use super::pass_until;
use crate::stdout;

const MONTH: Duration = Duration::from_secs(30 * 86_400);
/// Outlasts the status reports that the warm-up causes.
const SETTLE_TIME: Duration = Duration::from_secs(12);
/// How often to look for new connections, whose counters vanish when they close.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The keep-alive of the plain client.
const PING_INTERVAL: Duration = Duration::from_secs(60);

/// Bytes per month, in both directions.
pub struct Idle {
    pub payload_bytes: u64,
    pub ip_bytes: u64,
}

/// Totals of a connection, in both directions.
struct Counters {
    payload_bytes: u64,
    segments: u64,
}

/// The counters of a listener's connections, by the client's address.
fn connections(listener: SocketAddr) -> io::Result<BTreeMap<String, Counters>> {
    let filter = ["state", "established", "src", &listener.to_string()];
    let sockets = stdout(Command::new("ss").arg("-tinHO").args(filter))?;
    let parse = |line: &str| {
        let field = |key: &str| -> u64 {
            line.split_whitespace().find_map(|word| word.strip_prefix(key)?.parse().ok()).unwrap_or(0)
        };
        let counters = Counters {
            payload_bytes: field("bytes_sent:") + field("bytes_received:"),
            segments: field("segs_out:") + field("segs_in:"),
        };
        Some((line.split_whitespace().nth(3)?.to_owned(), counters))
    };
    Ok(sockets.lines().filter_map(parse).collect())
}

pub fn measure(contender: &Contender, period: Duration) -> io::Result<Idle> {
    let center = contender.start_center()?;
    let site = contender.start_sites(&[0], Transport::Tls(center.tls))?;
    let mut sensor = Sensor::connect(site.as_ref(), Transport::Tls(center.tls))?;
    warm_up(&mut sensor, &mut Backend::subscribe(&center)?)?;
    wait::pass(SETTLE_TIME);

    let before = connections(center.tls)?;
    let mut after = BTreeMap::new();
    let mut ping_at = Instant::now();
    let end = ping_at + period;
    while Instant::now() < end {
        if Instant::now() >= ping_at {
            sensor.ping()?;
            ping_at += PING_INTERVAL;
        }
        pass_until(end.min(Instant::now() + POLL_INTERVAL));
        after = connections(center.tls)?;
        if after.is_empty() || after.keys().any(|peer| !before.contains_key(peer)) {
            return Err(io::Error::other("the site did not stay connected, so the counters are incomplete"));
        }
    }
    // A connection that has closed for good costs nothing in the rest of the month.
    let mut payload_bytes = 0;
    let mut header_bytes = 0;
    for (peer, counters) in &after {
        payload_bytes += counters.payload_bytes - before[peer].payload_bytes;
        header_bytes += (counters.segments - before[peer].segments) * HEADER_BYTES as u64;
    }
    let monthly = |bytes: u64| (bytes as f64 * MONTH.div_duration_f64(period)) as u64;
    Ok(Idle { payload_bytes: monthly(payload_bytes), ip_bytes: monthly(payload_bytes + header_bytes) })
}
