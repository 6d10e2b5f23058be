//! One trial: a fresh cluster in containers, a workload, the bystander, and the restarts afterwards.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::faults::ContainerLimits;
use cluster_tests::mqtt::{Client, Publish};
use cluster_tests::wait;
use tempfile::TempDir;

use super::bystander::{self, Bystander, Profile};
use super::crowd::{self, Schedule};
use super::fleet::Fleet;
use super::monitor::{self, Sample, anonymous_bytes};
use super::operation::{self, Operation};
use super::outcome::{NodeOutcome, Outcome};
use super::site::{Site, login};
use super::tally::Tally;
use super::workload::Workload;
use super::{greedy, rollout};

const NODES: usize = 3;
/// Small, so that a workload reaches the limits within seconds.
pub const LIMITS: ContainerLimits = ContainerLimits { memory_bytes: 384 << 20, volume_bytes: 1 << 30 };
/// The limit that a node derives from its container.
pub const MEMORY_LIMIT_BYTES: u64 = LIMITS.memory_bytes / 5 * 4;
const SETTINGS: [&str; 3] = [
    // A debug build of the harness would override this default.
    "cluster.raft_threads=0",
    // So that a short trial has snapshots, and a node that was down needs one.
    "cluster.snapshot_log_bytes=16777216",
    "cluster.kept_log_bytes=1048576",
];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
const SLOW_DISK_IOPS: u32 = 40;

pub struct Rig {
    cluster: Cluster,
    /// Node numbers: the first leader, the follower with the clients, and the spare follower.
    roles: [usize; NODES],
    scale: f64,
    /// Declared after the cluster, so that it is removed once the nodes have stopped.
    _archive: TempDir,
}

impl Rig {
    pub fn start(workload: &Workload, scale: f64) -> io::Result<Self> {
        let archive = tempfile::Builder::new().prefix("rookery-archive-").tempdir()?;
        let mut settings = Vec::from(SETTINGS.map(String::from));
        if workload.has("operation", "archive") {
            settings.push(format!("archive.url=file://{}", archive.path().display()));
            // The minimum, so that the leader uploads its whole state during the trial.
            settings.push("archive.retention_s=10".into());
        }
        let setup = Setup { container: Some(LIMITS), settings, ..Setup::default() };
        let mut cluster = Cluster::set_up(NODES, setup).map_err(io::Error::other)?.with_open_topics();
        let leader = cluster.leader();
        let roles = [0, 1, 2].map(|offset| (leader - 1 + offset) % NODES + 1);
        Ok(Rig { cluster, roles, scale, _archive: archive })
    }

    fn site(&self) -> Site<'_> {
        let (cluster, [leader, busy, spare]) = (&self.cluster, self.roles);
        Site {
            mqtt: cluster.mqtt(busy),
            transports: cluster.transports(busy),
            api: cluster.api(busy),
            leader_mqtt: cluster.mqtt(leader),
            leader_transports: cluster.transports(leader),
            spare: cluster.container(spare),
            scale: self.scale,
            tenant: None,
        }
    }

    fn metric(&self, i: usize, name: &str) -> Option<u64> {
        Sample::take(self.cluster.pid(i), self.cluster.api(i))?.metric(name)
    }

    /// The highest term of the nodes that answer.
    fn term(&self) -> u64 {
        (1..=NODES).filter_map(|i| self.metric(i, "rookery_term")).max().unwrap_or(0)
    }

    pub fn run(&mut self, workload: &Workload, length: Duration) -> io::Result<Outcome> {
        let (site, cluster, first_term) = (self.site(), &self.cluster, self.term());
        let idle_bytes = self.roles.map(|i| anonymous_bytes(cluster.pid(i)));
        let mut fleet = Fleet::new(site, workload);
        let (profile, keys) = Self::declare(site, workload, fleet)?;
        let is_full = workload.has("state", "full");
        if is_full {
            fleet.fill(site)?;
        }
        let bystander = Bystander::start(site, profile)?;
        let monitors = self.roles.map(|i| monitor::watch(cluster.pid(i), cluster.api(i)));
        let has_rollout = workload.has("operation", "rollout");
        let rollout = has_rollout.then(|| rollout::run(site, &workload.0[0])).transpose()?;
        let is_disk_slow = workload.has("spare_disk", "slow");
        site.spare.throttle_writes(is_disk_slow.then_some(SLOW_DISK_IOPS)).map_err(io::Error::other)?;

        // By role. Unlike the metrics, this is available from a stalled node.
        let mut peaks = [0; NODES];
        let schedule = Schedule { begin: Instant::now(), length };
        let operation = Operation { site, keys: &keys, fleet, end: schedule.at(1.0) };
        let operation_name = workload.operation().filter(|name| *name != "rollout");
        let tallies: io::Result<Vec<Tally>> = thread::scope(|scope| {
            let mut threads = Vec::new();
            for (index, crowd) in workload.0.iter().enumerate() {
                threads.push(scope.spawn(move || crowd::run(site, crowd, index, schedule)));
                for key in keys.greedy.iter().filter(|_| crowd.choice("api") != "none") {
                    threads.push(
                        scope.spawn(move || {
                            Ok(greedy::call_api(site, key.as_deref(), crowd, schedule.at(1.0)))
                        }),
                    );
                }
            }
            if let Some(name) = operation_name {
                threads.push(scope.spawn(move || operation.run(name)));
            }
            // All connections end with the workload, and what follows from that is measured too.
            while Instant::now() < schedule.at(1.1) || !threads.iter().all(|thread| thread.is_finished()) {
                for (peak, i) in peaks.iter_mut().zip(self.roles) {
                    *peak = anonymous_bytes(cluster.pid(i)).max(*peak);
                }
                wait::pass(SAMPLE_INTERVAL);
            }
            let panicked = |_| Err(io::Error::other("a crowd panicked"));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        });
        site.spare.throttle_writes(None).map_err(io::Error::other)?;
        let mut samples = monitors.map(|monitor| monitor.stop());
        // A node whose disk is slow may withdraw, as long as the others serve.
        samples[2].has_lost_lease &= !is_disk_slow;
        let is_alive = self.roles.iter().all(|i| anonymous_bytes(cluster.pid(*i)) > 0);
        let recovery = is_alive.then(|| self.await_recovery());
        let bystander = bystander.finish();
        let terms = samples.iter().filter_map(|samples| samples.last.metric("rookery_term"));
        let elections = terms.fold(self.term(), u64::max).saturating_sub(first_term);

        let mut nodes = Vec::new();
        for (role, samples) in samples.into_iter().enumerate() {
            let i = self.roles[role];
            nodes.push(NodeOutcome {
                title: format!("n{i}, {}", ["leader", "clients", "spare"][role]),
                idle_bytes: idle_bytes[role],
                peak_bytes: peaks[role].max(samples.peak.anonymous_bytes),
                samples,
                exit: self.cluster.node(i).exit_status(),
                oom_kills: self.cluster.container(i).oom_kills(),
            });
        }
        let restart = nodes.iter().all(|node| node.exit.is_none()).then(|| self.restart_all());
        let mut greedy = tallies?;
        let operation = if operation_name.is_some() { greedy.pop() } else { None };
        Ok(Outcome {
            workload: workload.clone(),
            nodes,
            elections,
            bystander,
            greedy,
            operation,
            rollout,
            fleet: is_full.then_some(fleet),
            recovery,
            restart,
        })
    }

    /// Creates the tenants, users, streams, flows and keys of a workload.
    fn declare(site: Site<'_>, workload: &Workload, fleet: Fleet) -> io::Result<(Profile, greedy::Keys)> {
        let within = |tenant| if workload.has_tenants() { site.add_tenant(tenant) } else { Ok(site) };
        let calm_site = within("calm")?;
        calm_site.add_users(&[bystander::USER.into()])?;
        let greedy_site = within(greedy::TENANT)?;
        greedy::prepare(greedy_site, workload)?;
        if let Some(name) = workload.operation() {
            operation::prepare(greedy_site, name)?;
        }
        if workload.has("state", "full") {
            site.add_users(&fleet.users())?;
        }
        let bystander_site = if workload.has("bystander", "greedy") { greedy_site } else { calm_site };
        let profile = Profile::declare(bystander_site, workload)?;
        Ok((profile, greedy::add_keys(site, workload)))
    }

    /// Returns how long it took until every node had served a new client with a clean session.
    fn await_recovery(&self) -> io::Result<Duration> {
        let start = Instant::now();
        for i in self.roles {
            let options = login(bystander::USER, format_args!("newcomer-{i}"));
            let mut last_error = String::from("too slow");
            let subscribed = wait::within(RECOVERY_TIMEOUT.saturating_sub(start.elapsed()), || {
                let result = bystander::subscribed(self.cluster.mqtt(i), &options, "newcomer");
                result.map_err(|error| last_error = error.to_string()).ok()
            });
            if subscribed.is_none() || start.elapsed() > RECOVERY_TIMEOUT {
                let message = format!("n{i} served no new client within {RECOVERY_TIMEOUT:?}: {last_error}");
                return Err(io::Error::other(message));
            }
        }
        Ok(start.elapsed())
    }

    /// Returns the most memory that a node took.
    fn restart_all(&mut self) -> io::Result<u64> {
        let [leader, busy, spare] = self.roles;
        self.cluster.kill9(spare);
        self.outrun_the_log(leader);
        let mut peak = self.await_ready(&[spare])?;
        [leader, busy].into_iter().for_each(|i| self.cluster.kill9(i));
        peak = peak.max(self.await_ready(&[leader, busy])?);
        Ok(peak)
    }

    /// Publishes until a node has written two more snapshots, so that its log no longer has what a stopped node lacks. It
    /// gives up if the cluster refuses or is too slow: the stopped node then catches up from the log.
    fn outrun_the_log(&self, i: usize) {
        let written = || self.metric(i, "rookery_snapshots_written_total");
        let Ok(mut client) = Client::connect(self.cluster.mqtt(i), &login(bystander::USER, "filler")) else {
            return;
        };
        let filler = Publish {
            topic: "filler".into(),
            payload: vec![0; 900_000],
            qos: 1,
            retain: true,
            id: 1,
            ..Publish::default()
        };
        let wanted = written().map(|before| before + 2);
        wait::within(RESTART_TIMEOUT / 6, || {
            let mut send = || client.send_publish(&filler).and_then(|()| client.next_puback(RESTART_TIMEOUT));
            (!(0..8).all(|_| send().is_ok_and(|ack| ack.code < 0x80)) || written() >= wanted).then_some(())
        });
    }

    /// Starts stopped nodes, and returns the most memory that one took until all were ready.
    fn await_ready(&mut self, nodes: &[usize]) -> io::Result<u64> {
        nodes.iter().for_each(|i| self.cluster.node(*i).spawn());
        let mut peak = 0;
        let result = wait::within(RESTART_TIMEOUT, || {
            let mut is_ready = true;
            for &i in nodes {
                let node = self.cluster.node(i);
                if let Some(exit) = node.exit_status() {
                    return Some(Err(format!("n{i} died at its restart ({exit})")));
                }
                peak = anonymous_bytes(node.pid()).max(peak);
                is_ready &= node.answers("/readyz");
            }
            is_ready.then_some(Ok(peak))
        });
        let late = || Err(format!("nodes {nodes:?} were not ready {RESTART_TIMEOUT:?} after their restart"));
        result.unwrap_or_else(late).map_err(io::Error::other)
    }

    pub fn save_logs(&mut self, directory: &Path, name: &str, outcome: Option<&Outcome>) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        for (role, i) in self.roles.into_iter().enumerate() {
            let file = |extension: &str| directory.join(format!("{name}-n{i}.{extension}"));
            fs::copy(self.cluster.node(i).log_file(), file("log"))?;
            if let Some(NodeOutcome { samples, .. }) = outcome.map(|outcome| &outcome.nodes[role]) {
                fs::write(file("peak.prom"), &samples.peak.metrics)?;
                fs::write(file("end.prom"), &samples.last.metrics)?;
            }
        }
        Ok(())
    }
}
