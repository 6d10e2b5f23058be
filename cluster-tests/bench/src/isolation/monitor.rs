//! Samples a node's memory account and the anonymous memory of its process.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_tests::attack::Process;
use cluster_tests::worker::Worker;
use cluster_tests::{http, wait};

const SCRAPE_INTERVAL: Duration = Duration::from_millis(250);
const ACCOUNTED: &str = "rookery_memory_accounted_bytes";

/// Zero if the process has exited.
pub fn anonymous_bytes(pid: u32) -> u64 {
    Process(pid).try_memory_kb().unwrap_or(0) << 10
}

/// A node's metrics, and its anonymous memory at that moment.
#[derive(Clone, Default)]
pub struct Sample {
    pub anonymous_bytes: u64,
    pub metrics: String,
}

impl Sample {
    pub fn take(pid: u32, api: SocketAddr) -> Option<Self> {
        let (status, metrics) = http::get(api, "/metrics").ok()?;
        (status == 200).then(|| Sample { anonymous_bytes: anonymous_bytes(pid), metrics })
    }

    pub fn metric(&self, name: &str) -> Option<u64> {
        http::metric(&self.metrics, name).map(|value| value as u64)
    }

    /// `None` for a release without a memory account.
    pub fn accounted_bytes(&self) -> Option<u64> {
        self.metric(ACCOUNTED)
    }

    /// The accounted bytes by category.
    pub fn categories(&self) -> impl Iterator<Item = (&str, u64)> {
        self.metrics.lines().filter_map(|line| {
            let (category, rest) =
                line.strip_prefix(ACCOUNTED)?.split_once("category=\"")?.1.split_once('"')?;
            Some((category, rest.rsplit_once(' ')?.1.parse::<f64>().ok()? as u64))
        })
    }
}

#[derive(Default)]
pub struct Samples {
    /// The first sample within 2 % of the most anonymous memory. A later one may follow the release of that memory,
    /// and precede the purge of its pages.
    pub peak: Sample,
    pub last: Sample,
    pub has_lost_lease: bool,
}

/// One thread per node, so that a stalled node does not hide the others' peaks.
pub fn watch(pid: u32, api: SocketAddr) -> Worker<Samples> {
    Worker::spawn(move |stop| {
        let mut samples = Samples::default();
        while !stop.is_requested() {
            if let Some(sample) = Sample::take(pid, api) {
                if sample.anonymous_bytes > samples.peak.anonymous_bytes + samples.peak.anonymous_bytes / 50 {
                    samples.peak = sample.clone();
                }
                samples.has_lost_lease |= sample.metric("rookery_lease_valid") == Some(0);
                samples.last = sample;
            }
            wait::within(SCRAPE_INTERVAL, || stop.is_requested().then_some(()));
        }
        samples
    })
}
