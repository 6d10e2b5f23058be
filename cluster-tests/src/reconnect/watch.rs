//! Watches nodes during a measurement.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::worker::Worker;
use crate::{http, wait};

/// What a node logs when its cluster has declared it down.
const DECLARED_DOWN: &str = "declared this node down";

#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// How often a node was declared down.
    pub downs: usize,
    /// How often a node lost its lease.
    pub lapses: usize,
    /// How often a node became the leader.
    pub leaders: usize,
    /// The highest overload level.
    pub level: u64,
    /// The longest turn of an event loop and the longest delay of Raft that were observed.
    pub loop_lag: Duration,
    pub consensus_lag: Duration,
    /// CONNECTs that were refused or redirected because of overload.
    pub refused: u64,
    pub redirected: u64,
}

/// Time between two observations. A node without a lease stays so for longer, and each observation costs the node time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Observes the nodes with these APIs and log files until it is stopped.
pub fn start(apis: Vec<SocketAddr>, logs: Vec<PathBuf>) -> Worker<Seen> {
    let downs_before = declared_down(&logs);
    Worker::spawn(move |stop| {
        let mut seen = Seen::default();
        let mut before = vec![None; apis.len()];
        while !stop.is_requested() {
            for (api, before) in apis.iter().zip(&mut before) {
                observe(*api, before, &mut seen);
            }
            wait::pass(POLL_INTERVAL);
        }
        Seen { downs: declared_down(&logs) - downs_before, ..seen }
    })
}

/// The last observation of a node: leased, leading, refused and redirected CONNECTs.
type Last = Option<(bool, bool, u64, u64)>;

fn observe(api: SocketAddr, before: &mut Last, seen: &mut Seen) {
    // The node may be too busy to answer for a moment.
    let Ok((200, text)) = http::get(api, "/metrics") else { return };
    let value = |name: &str| http::metric(&text, name).unwrap_or(0.0);
    let metric = |name: &str| value(name) as u64;
    let leased = metric("rookery_lease_valid") == 1;
    let leads = metric("rookery_leader") == 1;
    let refused = metric("rookery_connects_refused_total{reason=\"Quota exceeded\"}");
    let redirected = metric("rookery_connects_refused_total{reason=\"Use another server\"}");
    if let Some((was_leased, led, refused_before, redirected_before)) = *before {
        seen.lapses += usize::from(was_leased && !leased);
        seen.leaders += usize::from(leads && !led);
        seen.refused += refused - refused_before;
        seen.redirected += redirected - redirected_before;
    }
    seen.level = seen.level.max(metric("rookery_overload_level"));
    let lag = |name: &str| Duration::from_secs_f64(value(name));
    seen.loop_lag = seen.loop_lag.max(lag("rookery_event_loop_lag_seconds"));
    seen.consensus_lag = seen.consensus_lag.max(lag("rookery_consensus_lag_seconds"));
    *before = Some((leased, leads, refused, redirected));
}

fn declared_down(logs: &[PathBuf]) -> usize {
    let count = |log: &PathBuf| fs::read_to_string(log).unwrap_or_default().matches(DECLARED_DOWN).count();
    logs.iter().map(count).sum()
}
