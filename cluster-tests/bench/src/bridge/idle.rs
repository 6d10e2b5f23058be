//! The traffic of an idle site over TLS, from the kernel's counters. A proxy would hide ACKs and TCP keepalives.

use std::collections::BTreeSet;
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
/// The keep-alive of the plain client.
const PING_INTERVAL: Duration = Duration::from_secs(60);

/// Bytes per month, in both directions.
pub struct Idle {
    pub payload_bytes: u64,
    pub ip_bytes: u64,
}

/// Totals of a listener's connections, in both directions.
struct Counters {
    peers: BTreeSet<String>,
    payload_bytes: u64,
    segments: u64,
}

impl Counters {
    fn read(listener: SocketAddr) -> io::Result<Self> {
        let filter = ["state", "established", "src", &listener.to_string()];
        let sockets = stdout(Command::new("ss").arg("-tinHO").args(filter))?;
        let sum = |key: &str| -> u64 {
            sockets.split_whitespace().filter_map(|word| word.strip_prefix(key)?.parse::<u64>().ok()).sum()
        };
        Ok(Counters {
            peers: sockets
                .lines()
                .filter_map(|line| line.split_whitespace().nth(3))
                .map(String::from)
                .collect(),
            payload_bytes: sum("bytes_sent:") + sum("bytes_received:"),
            segments: sum("segs_out:") + sum("segs_in:"),
        })
    }
}

pub fn measure(contender: &Contender, period: Duration) -> io::Result<Idle> {
    let center = contender.start_center()?;
    let site = contender.start_sites(&[0], Transport::Tls(center.tls))?;
    let mut sensor = Sensor::connect(site.as_ref(), Transport::Tls(center.tls))?;
    warm_up(&mut sensor, &mut Backend::subscribe(&center)?)?;
    wait::pass(SETTLE_TIME);

    let before = Counters::read(center.tls)?;
    let end = Instant::now() + period;
    while Instant::now() < end {
        sensor.ping()?;
        pass_until(end.min(Instant::now() + PING_INTERVAL));
    }
    let after = Counters::read(center.tls)?;
    if before.peers.is_empty() || before.peers != after.peers {
        let change = format!("from {:?} to {:?}", before.peers, after.peers);
        return Err(io::Error::other(format!(
            "the connections changed {change}, so the counters are incomplete"
        )));
    }
    let payload_bytes = after.payload_bytes - before.payload_bytes;
    let header_bytes = (after.segments - before.segments) * HEADER_BYTES as u64;
    let monthly = |bytes: u64| (bytes as f64 * MONTH.div_duration_f64(period)) as u64;
    Ok(Idle { payload_bytes: monthly(payload_bytes), ip_bytes: monthly(payload_bytes + header_bytes) })
}
