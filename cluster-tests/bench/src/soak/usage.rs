//! What the nodes hold, and by how much it may grow.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs, io};

use cluster_tests::attack::Process;
use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::report::{Table, median, short};

use super::churn::TRANSIENT;
use super::site::{NODES, Site};

/// In a shorter run, caches and the Raft log are still filling in the second third.
pub(super) const GROWTH_MIN_DURATION: Duration = Duration::from_secs(1_200);
const MB: f64 = 1e6;

#[derive(Clone, Copy)]
enum Source {
    Memory,
    Descriptors,
    Threads,
    /// A directory in the node's data directory.
    Disk(&'static str),
    Archive,
    Metric(&'static str),
}

/// A quantity of a node, and its tolerances.
struct Measure {
    name: &'static str,
    source: Source,
    /// How far the median of the last third of the load may exceed that of the second third.
    growth: f64,
    /// How far it may stay above the baseline after the cleanup.
    residue: f64,
}

const fn measure(name: &'static str, source: Source, growth: f64, residue: f64) -> Measure {
    Measure { name, source, growth, residue }
}

/// A gauge that follows the load, and must return to its baseline exactly.
const fn gauge(name: &'static str) -> Measure {
    measure(name, Source::Metric(name), f64::INFINITY, 0.0)
}

/// The measures that a progress line shows come first.
const SHOWN: usize = 8;
const MEASURES: [Measure; 24] = [
    // A busy machine grows the thread pools, and the allocator keeps about 2 MB for each thread.
    measure("memory", Source::Memory, 24.0 * MB, 64.0 * MB),
    measure("accounted", Source::Metric("rookery_memory_accounted_bytes"), 6.0 * MB, 12.0 * MB),
    measure("descriptors", Source::Descriptors, 30.0, 40.0),
    // Some pools start on first use.
    measure("threads", Source::Threads, 20.0, 25.0),
    // The log grows and shrinks in segments of 16 MiB, and keeps up to four spare ones.
    measure("Raft log", Source::Disk("raft"), 52.0 * MB, 102.0 * MB),
    measure("message store", Source::Disk("messages"), 40.0 * MB, 24.0 * MB),
    measure("archive", Source::Archive, 40.0 * MB, 24.0 * MB),
    measure(
        "state",
        Source::Metric("rookery_memory_accounted_bytes{category=\"sessions\"}"),
        0.5 * MB,
        0.1 * MB,
    ),
    measure("snapshots", Source::Disk("snapshot"), 8.0 * MB, 8.0 * MB),
    measure("node metadata", Source::Disk("meta"), 8.0 * MB, 16.0 * MB),
    measure("flow buffers", Source::Disk("flows"), 24.0 * MB, 40.0 * MB),
    gauge("rookery_connections"),
    gauge("rookery_sockets"),
    gauge("rookery_sessions"),
    gauge("rookery_subscriptions"),
    gauge("rookery_routes"),
    gauge("rookery_retained_messages"),
    gauge("rookery_delayed_messages"),
    gauge("rookery_shared_waiting"),
    gauge("rookery_stream_messages"),
    gauge("rookery_queue_jobs"),
    gauge("rookery_queue_dead_letters"),
    gauge("rookery_flow_waiting"),
    gauge("rookery_erasures_pending"),
];

/// Every measure of every node.
#[derive(Clone)]
pub(super) struct Sample([[f64; NODES]; MEASURES.len()]);

impl Sample {
    /// Fails if a node has exited.
    pub fn take(cluster: &mut Cluster, site: &Site) -> io::Result<Self> {
        let mut sample = Sample([[0.0; NODES]; MEASURES.len()]);
        for index in 0..NODES {
            let node = cluster.node(index + 1);
            if let Some(status) = node.exit_status() {
                return Err(io::Error::other(format!("{} has exited with {status}", node.name)));
            }
            let metrics = String::from_utf8(site.download(index, "/metrics")?).map_err(io::Error::other)?;
            let process = Process(node.pid());
            for (measure, values) in MEASURES.iter().zip(&mut sample.0) {
                let value = match measure.source {
                    Source::Memory => process.try_memory_kb().map(|kb| kb as f64 * 1024.0),
                    Source::Descriptors => Some(process.descriptors() as f64),
                    Source::Threads => {
                        Some(fs::read_dir(format!("/proc/{}/task", node.pid()))?.count() as f64)
                    }
                    Source::Disk(directory) => Some(allocated_bytes(&node.data_dir().join(directory))),
                    Source::Archive => Some(allocated_bytes(&site.archive)),
                    Source::Metric(name) => http::metric(&metrics, name),
                };
                let missing = || io::Error::other(format!("{} does not report {}", node.name, measure.name));
                values[index] = value.ok_or_else(missing)?;
            }
        }
        Ok(sample)
    }

    fn highest(&self, measure: usize) -> f64 {
        self.0[measure].into_iter().fold(0.0, f64::max)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown =
            (0..SHOWN).map(|index| format!("{} {}", MEASURES[index].name, short(self.highest(index))));
        f.write_str(&Vec::from_iter(shown).join(", "))
    }
}

/// Disk usage below a path. Files may vanish meanwhile.
fn allocated_bytes(path: &Path) -> f64 {
    let own = fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own as f64 + entries.map(|entry| allocated_bytes(&entry.path())).sum::<f64>()
}

pub(super) struct History {
    baseline: Sample,
    under_load: Vec<Sample>,
}

impl History {
    pub fn new(baseline: Sample) -> Self {
        History { baseline, under_load: Vec::new() }
    }

    pub fn add(&mut self, sample: Sample) {
        self.under_load.push(sample);
    }

    /// The medians of one third of the load, counted from 0. Unlike a slope, they ignore bursts and stalls.
    fn third(&self, third: usize) -> Sample {
        let count = self.under_load.len();
        let samples = &self.under_load[count * third / 3..count * (third + 1) / 3];
        let median_of =
            |measure: usize, node: usize| median(samples.iter().map(|sample| sample.0[measure][node]));
        Sample(std::array::from_fn(|measure| std::array::from_fn(|node| median_of(measure, node))))
    }

    /// What still grew after the first third, in which caches fill.
    pub fn growth(&self) -> Vec<String> {
        excess(&self.third(1), &self.third(2), |measure| measure.growth, "under load")
    }

    /// What has not returned to its baseline.
    pub fn residue(&self, end: &Sample) -> Vec<String> {
        excess(&self.baseline, end, |measure| measure.residue, "since the baseline")
    }

    pub fn table(&self, end: &Sample) -> Table {
        let headings = ["baseline", "first third", "second third", "last third", "end"];
        let columns = [self.baseline.clone(), self.third(0), self.third(1), self.third(2), end.clone()];
        let mut table = Table::new("highest of the nodes", headings);
        for (index, measure) in MEASURES.iter().enumerate() {
            table.row(measure.name, columns.iter().map(|sample| short(sample.highest(index))));
        }
        table
    }
}

/// Describes each measure that rose by more than its tolerance on some node.
fn excess(before: &Sample, after: &Sample, tolerance: fn(&Measure) -> f64, when: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (index, measure) in MEASURES.iter().enumerate() {
        for (node, (from, to)) in (1..).zip(before.0[index].into_iter().zip(after.0[index])) {
            if to - from > tolerance(measure) {
                let [from, to, allowed] = [from, to, tolerance(measure)].map(short);
                found.push(format!(
                    "n{node}: {} grew from {from} to {to} {when}; {allowed} is allowed",
                    measure.name
                ));
            }
        }
    }
    found
}

/// Searches the replicated state, as a backup has it, and the metrics' labels for names that should be gone.
pub(super) fn remaining_names(site: &Site) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for node in 0..NODES {
        for path in ["/api/v1/backup", "/metrics"] {
            let body = site.download(node, path)?;
            let text = String::from_utf8_lossy(&body);
            if let Some(first) = text.find(TRANSIENT) {
                let count = text.matches(TRANSIENT).count();
                let excerpt: String = text[first..].chars().take(60).collect();
                found.push(format!("n{}: {path} still has {count} names, such as {excerpt:?}", node + 1));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample in which only the last node's memory is above zero.
    fn sample(memory_mb: f64) -> Sample {
        let mut sample = Sample([[0.0; NODES]; MEASURES.len()]);
        sample.0[0][NODES - 1] = memory_mb * MB;
        sample
    }

    fn history(memory_mb: fn(f64) -> f64) -> History {
        let under_load = (0..60).map(|minute| sample(memory_mb(minute.into()))).collect();
        History { baseline: sample(10.0), under_load }
    }

    #[test]
    fn a_leak_on_one_node_is_growth_but_a_filling_cache_or_a_burst_is_not() {
        assert_eq!(history(|minute| 10.0 + 2.0 * minute).growth().len(), 1);
        assert!(history(|minute| (10.0 + 3.0 * minute).min(60.0)).growth().is_empty());
        assert!(history(|minute| if minute > 55.0 { 500.0 } else { 30.0 }).growth().is_empty());
    }

    #[test]
    fn memory_may_stay_near_its_baseline_but_a_gauge_must_return_exactly() {
        let history = history(|_| 30.0);
        let mut end = sample(20.0);
        assert!(history.residue(&end).is_empty());
        end.0[MEASURES.len() - 1][0] = 1.0;
        assert_eq!(history.residue(&end).len(), 1);
        assert_eq!(history.residue(&sample(200.0)).len(), 1);
    }
}
