//! Creates persistent sessions that expire, batch after batch.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::slope;
use crate::attack::Process;
use crate::cluster::Cluster;
use crate::load::Sessions;
use crate::mqtt::{Client, Options};
use crate::{fresh, wait};

const AT_WORK: usize = 256;
/// The index of the log takes memory that grows with the log. A short log soon reaches its full length.
const SHORT_LOG: &str = "snapshot_log_bytes = 1048576\nkept_log_bytes = 1048576\n";
/// Session expiry: each session ends a second after its client has disconnected.
const EXPIRY_S: u32 = 1;
/// More bytes than the node caches of its log, and the number of messages for them.
const FILL_BYTES: usize = 16 << 20;
const FILLS: usize = 256;
/// Time for the sessions of a batch to expire.
const GONE_TIMEOUT: Duration = Duration::from_secs(60);

/// A measurement taken when all sessions made so far had expired.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Sessions made so far.
    pub made: usize,
    pub memory_kb: u64,
}

#[derive(Clone, Debug)]
pub struct Churn {
    pub samples: Vec<Sample>,
    pub took: Duration,
}

/// Makes `batches` times `batch` sessions on a new node, and waits after each batch until they have expired.
///
/// # Panics
/// When they do not expire.
pub fn churn(batches: usize, batch: usize) -> Churn {
    let cluster = Cluster::start_with(1, SHORT_LOG);
    let process = Process(cluster.pid(1));
    let all = Sessions {
        brokers: cluster.mqtt_all(),
        prefix: fresh("passer"),
        expiry_s: EXPIRY_S,
        parallel: AT_WORK,
    };
    fill_log(cluster.mqtt(1));
    let begun = Instant::now();
    let samples = (0..batches).map(|turn| {
        let made = (turn + 1) * batch;
        all.make(turn * batch..made).expect("the sessions are made");
        wait::eventually("all sessions have expired", GONE_TIMEOUT, || {
            (cluster.metric(1, "rookery_persistent_sessions") == 0.0).then_some(())
        });
        Sample { made, memory_kb: process.memory_kb() }
    });
    let samples = samples.collect();
    Churn { samples, took: begun.elapsed() }
}

/// Fills the node's in-memory cache of the log, so that it does not grow during the measurement.
fn fill_log(broker: SocketAddr) {
    let mut client = Client::connect(broker, &Options::v5(&fresh("filler"))).expect("connects");
    let (topic, payload) = (fresh("filler"), vec![0; FILL_BYTES / FILLS]);
    for _ in 0..FILLS {
        assert_eq!(client.retain(&topic, &payload, 1).expect("acknowledged"), 0);
    }
}

impl Churn {
    /// Growth of the memory in bytes per session, after the first `warm_up` samples.
    pub fn bytes_per_session(&self, warm_up: usize) -> f64 {
        let points = self.samples[warm_up..].iter().map(|s| (s.made as f64, s.memory_kb as f64 * 1024.0));
        slope(&points.collect::<Vec<_>>())
    }
}
