//! A node with very many persistent sessions: its restart, and latency while it writes snapshots.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::attack::Process;
use crate::cluster::Cluster;
use crate::load::Sessions;
use crate::mqtt::{Client, Options};
use crate::report::{Table, mb, seconds};
use crate::{fresh, wait};

/// Clients that make sessions at the same time.
const AT_WORK: usize = 256;
/// Time for a message to arrive.
const SOON: Duration = Duration::from_secs(20);
/// Time for the log to grow enough for two snapshots.
const SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(300);
/// Payload of the publishes that fill the log.
const BULK_BYTES: usize = 60_000;

/// A new node with persistent sessions whose clients are offline.
#[derive(Debug)]
pub struct Grown {
    pub(super) cluster: Cluster,
    pub(super) sessions: Sessions,
    pub(super) count: usize,
    /// How long it took to make the sessions.
    pub made: Duration,
    /// Resident memory of the node before it had sessions.
    empty_kb: u64,
}

/// Bytes of the files in a directory.
pub fn size_of(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|e| e.metadata().ok()).map(|m| m.len()).sum()
}

impl Grown {
    /// Starts a new node and makes `count` sessions on it that never expire.
    ///
    /// # Panics
    /// When the node does not accept them all.
    pub fn make(count: usize) -> Self {
        let cluster = Cluster::start(1);
        let empty_kb = Process(cluster.pid(1)).memory_kb();
        let sessions = Sessions {
            brokers: cluster.mqtt_all(),
            prefix: fresh("device"),
            expiry_s: u32::MAX,
            parallel: AT_WORK,
        };
        let begun = Instant::now();
        sessions.make(0..count).expect("the sessions are made");
        let made = begun.elapsed();
        let grown = Self { cluster, sessions, count, made, empty_kb };
        assert!(grown.is_whole(), "sessions are missing");
        grown
    }

    fn is_whole(&self) -> bool {
        self.cluster.metric(1, "rookery_persistent_sessions") == self.count as f64
    }

    /// Kills the node and starts it again.
    ///
    /// # Panics
    /// When a session is missing afterwards, or does not receive a message published to it.
    pub fn restart(&mut self, table: &mut Table) {
        self.cluster.kill9(1);
        let data = self.cluster.node(1).data_dir();
        table.add("snapshots on disk", mb(size_of(&data.join("snapshot"))));
        table.add("Raft log on disk", mb(size_of(&data.join("raft"))));

        let begun = Instant::now();
        self.cluster.restart(1);
        table.add("restart after SIGKILL: time to ready", seconds(begun.elapsed()));
        let one = self.count / 2;
        let mut client =
            Client::connect(self.cluster.mqtt(1), &self.sessions.options(one)).expect("connects");
        assert!(client.session_present, "the session of {} is lost", self.sessions.client_id(one));
        let mut publisher = self.publisher();
        let code = publisher.publish(&self.sessions.topic(one), "for one", 1);
        assert_eq!(code.expect("acknowledged"), 0);
        assert_eq!(client.recv(SOON).expect("delivered").text(), "for one");
        table.add("restart after SIGKILL: time to first delivery", seconds(begun.elapsed()));
        client.disconnect().expect("disconnects");
        assert!(self.is_whole(), "sessions are missing");
        let resident_kb = Process(self.cluster.pid(1)).memory_kb();
        table.add("resident memory after the restart", mb(resident_kb * 1024));
        let session_bytes = resident_kb.saturating_sub(self.empty_kb) * 1024 / self.count as u64;
        table.add("memory per session, over an empty node", format!("{session_bytes} B"));
    }

    pub(super) fn publisher(&self) -> Client {
        Client::connect(self.cluster.mqtt(1), &Options::v5(&fresh("publisher"))).expect("connects")
    }

    /// Publishes to an offline session until `stop`, and returns when each message was sent and acknowledged.
    pub(super) fn probe(&self, stop: &AtomicBool) -> Vec<(Instant, Instant)> {
        let (mut client, topic) = (self.publisher(), self.sessions.topic(1));
        let mut samples = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            assert_eq!(client.publish(&topic, "probe", 1).expect("acknowledged"), 0);
            samples.push((sent, Instant::now()));
        }
        samples
    }

    /// Fills the log until two snapshots have been written, and measures other publishes meanwhile.
    ///
    /// # Panics
    /// When a publish is not acknowledged, or no snapshot is written.
    pub fn latency(&self, table: &mut Table) {
        let stop = AtomicBool::new(false);
        let metric = |name| self.cluster.metric(1, name);
        let written = || metric("rookery_snapshots_written_total") as u64;
        let before = written();
        let (mut quiet, mut during) = (Vec::new(), Vec::new());
        std::thread::scope(|scope| {
            // Both clients publish to offline sessions, so their messages go through the log.
            scope.spawn(|| {
                let (mut client, topic) = (self.publisher(), self.sessions.topic(0));
                let payload = "x".repeat(BULK_BYTES);
                while !stop.load(Ordering::Relaxed) {
                    assert_eq!(client.publish(&topic, &payload, 1).expect("acknowledged"), 0);
                }
            });
            let probe = scope.spawn(|| self.probe(&stop));
            // Observations over time of whether a snapshot is being written.
            let mut seen: Vec<(Instant, bool)> = Vec::new();
            let two = wait::within(SNAPSHOTS_TIMEOUT, || {
                seen.push((Instant::now(), metric("rookery_snapshot_writing") == 1.0));
                (written() >= before + 2 && !seen.last().is_some_and(|(_, writing)| *writing)).then_some(())
            });
            stop.store(true, Ordering::Relaxed);
            assert!(two.is_some(), "no two snapshots within {SNAPSHOTS_TIMEOUT:?}");
            for (begun, ended) in probe.join().expect("the probe ends") {
                // Counts as quiet only if all observations around the publish say so.
                let first = seen.partition_point(|(at, _)| *at <= begun).saturating_sub(1);
                let last = seen.partition_point(|(at, _)| *at < ended).min(seen.len() - 1);
                let was_writing = seen[first..=last].iter().any(|(_, writing)| *writing);
                if was_writing { &mut during } else { &mut quiet }.push(ended - begun);
            }
        });
        table.add("snapshots written under load", written() - before);
        table.add_times("PUBACK latency, no snapshot", &quiet);
        table.add_times("PUBACK latency, during a snapshot", &during);
    }
}
