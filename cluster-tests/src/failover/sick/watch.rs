//! Observes nodes through their HTTP API during a fault.

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::worker::Worker;
use crate::{http, wait};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The default of a Kubernetes readiness probe.
const READINESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Under load, an applied index that stands still for this long has stalled.
const STALL_MIN: Duration = Duration::from_secs(1);
/// Enough for the stream to fill the message store's write buffer, even on a busy machine.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Polls `/readyz`, as a load balancer does.
pub struct ReadinessWatch(Worker<Option<Duration>>);

impl ReadinessWatch {
    pub fn start(api: SocketAddr, began: Instant) -> Self {
        ReadinessWatch(Worker::spawn(move |stop| {
            let mut unready = None;
            while !stop.is_requested() {
                if is_ready(api).unwrap_or(false) {
                    unready = None;
                } else {
                    unready.get_or_insert_with(|| began.elapsed());
                }
                wait::pass(POLL_INTERVAL);
            }
            unready
        }))
    }

    /// The time after which every check failed, so that a flapping node gets no credit; `None` if the last one passed.
    pub fn stop(self) -> Option<Duration> {
        self.0.stop()
    }
}

fn is_ready(api: SocketAddr) -> io::Result<bool> {
    let mut tcp = http::send("GET", api, "/readyz", "")?;
    tcp.set_read_timeout(Some(READINESS_TIMEOUT))?;
    let mut response = String::new();
    tcp.read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1) == Some("200"))
}

pub fn is_leader(api: SocketAddr) -> bool {
    gauge(api, "rookery_leader") == Some(1.0)
}

/// Waits until the node's applied index stands still, and returns since when.
pub fn wait_for_apply_stall(api: SocketAddr) -> Option<Instant> {
    let mut applied = None;
    let mut since = Instant::now();
    wait::within(STALL_TIMEOUT, || {
        wait::pass(POLL_INTERVAL);
        let index = gauge(api, "rookery_applied_index")?;
        if applied.replace(index) != Some(index) {
            since = Instant::now();
        }
        (since.elapsed() >= STALL_MIN).then_some(since)
    })
}

fn gauge(api: SocketAddr, name: &str) -> Option<f64> {
    let (_, exposition) = http::get(api, "/metrics").ok()?;
    http::metric(&exposition, name)
}
