//! Fills and measures nodes with a large state, which may be slow to start and to answer.

use std::io;
use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::backlog::allocated_bytes;
use cluster_tests::cluster::Cluster;
use cluster_tests::load::Sessions;
use cluster_tests::report::{mb, seconds};
use cluster_tests::{http, wait};

pub const START_TIMEOUT: Duration = Duration::from_secs(300);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for the allocator to return freed memory.
const PURGE_DELAY: Duration = Duration::from_secs(3);
/// Sessions between two lines of progress.
const CHUNK: usize = 50_000;

/// Options for the speed at which sessions are created.
#[derive(clap::Args)]
pub struct Fill {
    /// Devices that connect to each node at the same time. More than 255 need --set limits.accept_rate=0.
    #[arg(long, default_value_t = 250, value_parser = super::at_least(1))]
    pub parallel: usize,
    /// A setting of the nodes.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

/// Creates the sessions of `count` devices, or as many as `limit` allows, and returns their number.
pub fn create_devices(devices: &Sessions, count: usize, limit: Option<Duration>) -> io::Result<usize> {
    let (began, mut created, mut retries) = (Instant::now(), 0, 0);
    while created < count && limit.is_none_or(|limit| began.elapsed() < limit) {
        let end = count.min(created + CHUNK);
        retries += devices.make_subscribed(created..end, |number| devices.device_filters(number))?;
        created = end;
        eprintln!("{created} sessions after {}, {retries} retries", seconds(began.elapsed()));
    }
    Ok(created)
}

/// Like [`Cluster::metric`], but retries while the node is too busy to answer.
pub fn metric(cluster: &Cluster, node: usize, name: &str) -> f64 {
    let text = wait::eventually("/metrics to answer", START_TIMEOUT, || {
        http::get(cluster.api(node), "/metrics").ok().filter(|(status, _)| *status == 200)
    });
    http::metric(&text.1, name).unwrap_or(0.0)
}

/// Waits until the nodes write no snapshot and have returned the memory that they no longer use.
pub fn settle(cluster: &Cluster, nodes: &[usize]) {
    wait::within(SNAPSHOT_TIMEOUT, || {
        wait::pass(POLL_INTERVAL);
        nodes.iter().all(|node| metric(cluster, *node, "rookery_snapshot_writing") == 0.0).then_some(())
    });
    wait::pass(PURGE_DELAY);
}

/// The sizes of a node's snapshots and Raft log on disk.
pub fn stored(cluster: &mut Cluster, node: usize) -> String {
    let data = cluster.node(node).data_dir();
    ["snapshot", "raft"].map(|dir| mb(allocated_bytes(&data.join(dir)))).join(" / ")
}

/// Starts a node's process, and returns when.
pub fn spawn(cluster: &mut Cluster, node: usize) -> Instant {
    let began = Instant::now();
    cluster.node(node).spawn();
    began
}

/// The cost of starting a node.
pub struct Start {
    pub ready: Duration,
    pub cpu_s: f64,
    pub peak_bytes: u64,
    pub settled_bytes: u64,
}

impl Start {
    /// Waits until a node that was spawned at `began` is ready and has settled.
    pub fn measure(cluster: &mut Cluster, node: usize, began: Instant) -> Self {
        wait::eventually("the node to be ready", START_TIMEOUT, || {
            assert!(cluster.node(node).running(), "n{node} has exited");
            wait::pass(POLL_INTERVAL / 2);
            cluster.node(node).answers("/readyz").then_some(())
        });
        let process = Process(cluster.pid(node));
        let (ready, cpu_s) = (began.elapsed(), process.cpu_s());
        settle(cluster, &[node]);
        let settled_bytes = process.memory_kb() * 1024;
        Start { ready, cpu_s, peak_bytes: process.take_peak_kb() * 1024, settled_bytes }
    }

    pub fn rows(&self) -> [(&'static str, String); 4] {
        let ratio = self.peak_bytes as f64 / self.settled_bytes as f64;
        [
            ("time to ready", seconds(self.ready)),
            ("CPU until ready", format!("{:.2} s", self.cpu_s)),
            ("memory afterwards", mb(self.settled_bytes)),
            ("peak memory", format!("{} ({ratio:.2} ×)", mb(self.peak_bytes))),
        ]
    }
}
