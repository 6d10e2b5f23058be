//! Greedy workloads against three nodes with the limits of a small container, and what a bystander notices of them.

mod bystander;
mod greedy;
mod monitor;
mod outcome;
mod site;
mod workloads;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use clap::ValueEnum as _;

use self::bystander::Bystander;
use self::monitor::{Sample, anonymous_bytes};
use self::outcome::{NodeOutcome, Outcome, SUMMARY_HEADINGS};
use self::site::Site;
use self::workloads::Workload;
use super::{Failures, Output, duration};
use crate::cluster::{Cluster, Setup};
use crate::faults::ContainerLimits;
use crate::report::{Table, seconds};
use crate::wait;

const NODES: usize = 3;
const LIMITS: ContainerLimits = ContainerLimits { memory_bytes: 1 << 30, volume_bytes: 2 << 30 };
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the allocator to return what a node needed only to join.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
#[command(
    after_help = "Needs root. Exit code 1: a node dies or cannot restart, an election happens, the bystander loses a \
                  message or is refused, the wildcard readers do not finish, or the flow stalls."
)]
pub struct Args {
    /// All of them by default.
    #[arg(conflicts_with = "write")]
    workloads: Vec<Workload>,
    /// Run the workloads only one at a time, or only all at once. [default: both]
    #[arg(long, conflicts_with = "write")]
    only: Option<Mode>,
    /// Length of a phase with one workload. Filling the memory takes twice as long, and filling the disk three times.
    #[arg(long, default_value = "12", value_parser = duration)]
    seconds: Duration,
    /// Length of the phase with all workloads.
    #[arg(long, default_value = "60", value_parser = duration)]
    together_seconds: Duration,
    /// Clients, topics and filters of the workloads, in percent. Lower it for a smoke test.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100), conflicts_with = "write")]
    percent: u8,
    /// Save each phase's node logs, and the metrics at its peak and end, in this directory.
    #[arg(long, value_name = "DIRECTORY")]
    logs: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    Alone,
    Together,
}

struct Phase {
    name: String,
    workloads: Vec<Workload>,
    length: Duration,
    /// Continues on the previous phase's cluster, if that survived.
    reuses_cluster: bool,
}

fn phases(args: &Args) -> Vec<Phase> {
    let is_selected = |workload: &Workload| args.workloads.is_empty() || args.workloads.contains(workload);
    let workloads: Vec<_> = Workload::value_variants().iter().copied().filter(is_selected).collect();
    let (mut phases, mut is_disk_full) = (Vec::new(), false);
    for &workload in workloads.iter().filter(|_| args.only != Some(Mode::Together)) {
        let reuses_cluster = is_disk_full && workload.needs_full_disk();
        is_disk_full = workload.needs_full_disk();
        let factor = if is_disk_full && !reuses_cluster {
            3
        } else if workload.fills_state() {
            2
        } else {
            1
        };
        let length = args.seconds * factor;
        phases.push(Phase { name: workload.name(), workloads: vec![workload], length, reuses_cluster });
    }
    if args.only.map_or(workloads.len() > 1, |mode| mode == Mode::Together) {
        let length = args.together_seconds;
        phases.push(Phase { name: "together".into(), workloads, length, reuses_cluster: false });
    }
    phases
}

pub fn run(args: &Args) -> Failures {
    let (mut summary, mut failures, mut previous) = (Table::new("", SUMMARY_HEADINGS), Vec::new(), None);
    for phase in phases(args) {
        println!("### {}\n", phase.name);
        let (start, reused) = (Instant::now(), previous.take().filter(|_| phase.reuses_cluster));
        // The harness panics if a cluster does not form, which must not cost the other phases.
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut rig = reused.map_or_else(|| Rig::start(f64::from(args.percent) / 100.0), Ok)?;
            let outcome = rig.run(&phase);
            if let Some(directory) = &args.logs {
                rig.save_logs(directory, &phase.name, outcome.as_ref().ok())?;
            }
            outcome.map(|outcome| (rig, outcome))
        }));
        let failed = match result.unwrap_or_else(|_| Err(io::Error::other("the benchmark panicked"))) {
            Ok((rig, outcome)) => {
                print!("{outcome}");
                summary.row(&phase.name, outcome.summary());
                previous = (outcome.killed() == 0).then_some(rig);
                outcome.failures()
            }
            Err(error) => {
                println!("- **not measured**: {error}");
                summary.row(&phase.name, SUMMARY_HEADINGS.map(|_| "–"));
                vec![error.to_string()]
            }
        };
        println!("- {} with setup and checks\n", seconds(start.elapsed()));
        failures.extend(failed.into_iter().map(|failure| format!("{}: {failure}", phase.name)));
    }
    drop(previous);
    args.output.with_failures("isolation", summary, failures)
}

/// A cluster in containers, with the bystander's user.
struct Rig {
    cluster: Cluster,
    /// Node numbers: the first leader, the follower with the clients, and the spare follower.
    roles: [usize; NODES],
    /// The anonymous memory of each empty node, by role.
    idle_bytes: [u64; NODES],
    scale: f64,
}

impl Rig {
    fn start(scale: f64) -> io::Result<Self> {
        // A debug build of the harness would override this default.
        let settings = vec!["cluster.raft_threads=0".into()];
        let setup = Setup { container: Some(LIMITS), settings, ..Setup::default() };
        let mut cluster = Cluster::set_up(NODES, setup).map_err(io::Error::other)?;
        let leader = cluster.leader();
        let roles = [0, 1, 2].map(|offset| (leader - 1 + offset) % NODES + 1);
        wait::pass(SETTLE_TIME);
        let idle_bytes = roles.map(|i| anonymous_bytes(cluster.pid(i)));
        let rig = Rig { cluster, roles, idle_bytes, scale };
        rig.site().command(&["rules", "add", "allow user * any #"])?;
        rig.site().add_user(bystander::USER)?;
        Ok(rig)
    }

    fn site(&self) -> Site<'_> {
        let (cluster, [leader, busy, spare]) = (&self.cluster, self.roles);
        Site {
            mqtt: cluster.mqtt(busy),
            api: cluster.api(busy),
            leader_mqtt: cluster.mqtt(leader),
            spare: cluster.container(spare),
            scale: self.scale,
        }
    }

    /// The highest term of the nodes that answer.
    fn term(&self) -> u64 {
        let term = |i| Sample::take(self.cluster.pid(i), self.cluster.api(i))?.metric("rookery_term");
        (1..=NODES).filter_map(term).max().unwrap_or(0)
    }

    fn run(&mut self, phase: &Phase) -> io::Result<Outcome> {
        let (site, cluster, first_term) = (self.site(), &self.cluster, self.term());
        if phase.workloads.len() > 1 && phase.workloads.iter().any(|workload| workload.needs_full_disk()) {
            println!("Prefilled {}.\n", workloads::prefill(site)?);
        }
        let prepared: Vec<_> = phase.workloads.iter().map(|workload| workload.prepare(site)).collect();
        let bystander = Bystander::start(site)?;
        let monitors = self.roles.map(|i| monitor::watch(cluster.pid(i), cluster.api(i)));

        // Anonymous memory and disk use, by role. Unlike the metrics, these are available from a stalled node.
        let mut peaks = [(0, 0); NODES];
        let deadline = Instant::now() + phase.length;
        let results: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> =
                prepared.into_iter().map(|run| scope.spawn(move || run?(deadline))).collect();
            while Instant::now() < deadline || !threads.iter().all(|thread| thread.is_finished()) {
                for ((memory, disk), i) in peaks.iter_mut().zip(self.roles) {
                    *memory = anonymous_bytes(cluster.pid(i)).max(*memory);
                    *disk = cluster.container(i).disk_bytes().max(*disk);
                }
                wait::pass(SAMPLE_INTERVAL);
            }
            let panicked = |_| Err(io::Error::other("the workload panicked"));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        });
        let samples = monitors.map(|monitor| monitor.stop());
        let bystander = bystander.finish();
        let terms = samples.iter().filter_map(|samples| samples.last.metric("rookery_term"));
        let elections = terms.fold(self.term(), u64::max).saturating_sub(first_term);

        let mut nodes = Vec::new();
        for (role, samples) in samples.into_iter().enumerate() {
            let (i, (peak_bytes, peak_disk_bytes)) = (self.roles[role], peaks[role]);
            nodes.push(NodeOutcome {
                title: format!("n{i} ({})", ["leader", "clients", "spare"][role]),
                idle_bytes: self.idle_bytes[role],
                peak_bytes: peak_bytes.max(samples.peak.anonymous_bytes),
                peak_disk_bytes,
                samples,
                exit: self.cluster.node(i).exit_status(),
                oom_kills: self.cluster.container(i).oom_kills(),
            });
        }
        let is_alive = nodes.iter().all(|node| node.exit.is_none());
        let fills_state = phase.workloads.iter().any(|workload| workload.fills_state());
        let restart = (is_alive && fills_state).then(|| self.restart(self.roles[1]));
        let workloads = phase.workloads.iter().map(|workload| workload.name()).zip(results).collect();
        Ok(Outcome { nodes, elections, bystander, workloads, restart })
    }

    /// Kills a node, and returns how long it takes to serve again.
    fn restart(&mut self, i: usize) -> io::Result<Duration> {
        self.cluster.kill9(i);
        let (node, start) = (self.cluster.node(i), Instant::now());
        node.spawn();
        let result = wait::within(RESTART_TIMEOUT, || match node.exit_status() {
            Some(exit) => Some(Err(format!("died at its restart ({exit})"))),
            None => node.answers("/readyz").then(|| Ok(start.elapsed())),
        });
        let result =
            result.unwrap_or_else(|| Err(format!("was not ready {RESTART_TIMEOUT:?} after its restart")));
        result.map_err(|error| io::Error::other(format!("n{i} {error}")))
    }

    fn save_logs(&mut self, directory: &Path, phase: &str, outcome: Option<&Outcome>) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        for (role, i) in self.roles.into_iter().enumerate() {
            let file = |extension: &str| directory.join(format!("{phase}-n{i}.{extension}"));
            fs::copy(self.cluster.node(i).log_file(), file("log"))?;
            if let Some(NodeOutcome { samples, .. }) = outcome.map(|outcome| &outcome.nodes[role]) {
                fs::write(file("peak.prom"), &samples.peak.metrics)?;
                fs::write(file("end.prom"), &samples.last.metrics)?;
            }
        }
        Ok(())
    }
}
