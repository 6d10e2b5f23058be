//! Backs up a node with very many sessions and restores the backup to a new node.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Grown;
use crate::cluster::{Cluster, CommandOutput, cli, rookery};
use crate::report::{Table, mb, seconds};
use crate::wait;

/// Payload of the message that is queued for each session.
const MESSAGE_BYTES: usize = 100;
/// How long publishes are measured before the backup.
const QUIET: Duration = Duration::from_secs(3);

fn timed(command: impl FnOnce() -> CommandOutput) -> Duration {
    let begun = Instant::now();
    let said = command();
    assert_eq!(said.code, Some(0), "{said:?}");
    begun.elapsed()
}

impl Grown {
    /// Queues a message for every session, backs up the node and restores the backup.
    ///
    /// # Panics
    /// When a command fails or something is missing.
    pub fn back_up(&self, table: &mut Table) {
        let mut publisher = self.publisher();
        for number in 0..self.count {
            let code = publisher.publish(&self.sessions.topic(number), [b'x'; MESSAGE_BYTES], 1);
            assert_eq!(code.expect("acknowledged"), 0);
        }
        let new = Cluster::spawned(1, "");
        let file = new.path().join("backup");
        let path = file.to_str().expect("a path");
        let stop = AtomicBool::new(false);
        let (begun, made, samples) = std::thread::scope(|scope| {
            let probe = scope.spawn(|| self.probe(&stop));
            wait::pass(QUIET);
            let begun = Instant::now();
            let made = timed(|| rookery(&["backup", path, "--api", &self.cluster.api(1).to_string()]));
            stop.store(true, Ordering::Relaxed);
            (begun, made, probe.join().expect("the probe ends"))
        });
        let checked = timed(|| rookery(&["backup", "check", path]));
        let restored = timed(|| cli::cluster(new.api(1), &["init", "--restore", path]));
        assert_eq!(new.metric(1, "rookery_persistent_sessions"), self.count as f64);
        let bytes = fs::metadata(&file).expect("written").len();
        table.add("backup size, with a subscription and a message per session", mb(bytes));
        table.add("backup time", seconds(made));
        table.add("check time", seconds(checked));
        table.add("restore time, until ready", seconds(restored));
        let times: Vec<Duration> = samples.iter().map(|(sent, acked)| *acked - *sent).collect();
        let (quiet, during) = times.split_at(samples.partition_point(|(sent, _)| *sent < begun));
        table.add_times("PUBACK latency, no backup", quiet);
        table.add_times("PUBACK latency, during the backup", during);
    }
}
