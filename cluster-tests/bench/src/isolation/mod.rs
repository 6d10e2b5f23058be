//! Generates greedy workloads, runs them against three nodes with the limits of a small container, and checks from outside
//! what the nodes and a bystander notice.

mod bystander;
mod crowd;
mod fleet;
mod greedy;
mod monitor;
mod operation;
mod outcome;
mod packets;
mod rig;
mod rollout;
mod site;
mod tally;
mod workload;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use cluster_tests::attack::Rng;
use cluster_tests::report::{Table, environment};

use self::outcome::{Oracle, Outcome, SUMMARY_HEADINGS};
use self::rig::Rig;
use self::workload::Workload;
use super::{Failures, at_least, duration};

#[derive(clap::Args)]
#[command(after_help = "Needs root. Exit code 1: a workload violates an oracle.")]
pub struct Args {
    /// Seeds of workloads. [default: 1]
    #[arg(long, value_delimiter = ',')]
    seed: Vec<u64>,
    /// Go on with the seeds after the last one until this many seconds have passed.
    #[arg(long, value_parser = duration)]
    search_seconds: Option<Duration>,
    /// Run this workload instead, in the form that is printed for a failure.
    #[arg(long, conflicts_with_all = ["seed", "search_seconds"])]
    workload: Option<Workload>,
    /// Instead of a workload, check that a 1 GiB container admits the documented number of sessions.
    #[arg(long, conflicts_with_all = ["seed", "search_seconds", "workload"])]
    capacity: bool,
    /// Always put the greedy user and the bystander in two tenants. By default, only some workloads do.
    #[arg(long)]
    tenants: bool,
    /// Workloads per seed. Each after the first pushes the most straining one further.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    trials: usize,
    /// The most trials to spend on shrinking a failure.
    #[arg(long, default_value_t = 20)]
    shrink: usize,
    /// Length of a workload.
    #[arg(long, default_value = "8", value_parser = duration)]
    seconds: Duration,
    /// Clients and topics, in percent. Lower it for a debug build.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
    /// The oracles to check. [default: all]
    #[arg(long, value_delimiter = ',')]
    check: Vec<Oracle>,
    /// Save the node logs of each seed's last trial, and the metrics at its peak and end, in this directory.
    #[arg(long, value_name = "DIRECTORY")]
    logs: Option<PathBuf>,
}

pub fn run(args: &Args) -> Failures {
    if args.capacity {
        return fleet::check_capacity(args.scale());
    }
    let (mut summary, mut failures, start) =
        (Table::new("seed", SUMMARY_HEADINGS), Vec::new(), Instant::now());
    let given = if args.seed.is_empty() { &[1] } else { &args.seed[..] };
    let has_time = |_: &u64| args.search_seconds.is_some_and(|most| start.elapsed() < most);
    for seed in given.iter().copied().chain((given[given.len() - 1] + 1..).take_while(has_time)) {
        println!("### seed {seed}\n");
        match args.search(seed) {
            Ok((workload, outcome)) => {
                let violated = args.violated(&outcome);
                summary.row(seed, outcome.summary(&violated));
                if let Some(&oracle) = violated.first() {
                    let shrunk = args.shrunk(workload, oracle);
                    failures.push(format!("seed {seed} violates `{oracle}` with `--workload '{shrunk}'`"));
                }
            }
            Err(error) => {
                summary.row(seed, SUMMARY_HEADINGS.map(|_| "–"));
                failures.push(format!("seed {seed} was not measured: {error}"));
            }
        }
    }
    println!("{}{summary}", environment()?);
    Ok(failures)
}

impl Args {
    fn scale(&self) -> f64 {
        f64::from(self.percent) / 100.0
    }

    fn violated(&self, outcome: &Outcome) -> Vec<Oracle> {
        let checked = if self.check.is_empty() { Oracle::value_variants() } else { &self.check };
        checked.iter().copied().filter(|oracle| outcome.violates(*oracle)).collect()
    }

    /// The first workload of a seed that violates an oracle, otherwise the most straining one.
    fn search(&self, seed: u64) -> io::Result<(Workload, Outcome)> {
        let (rng, name) = (&mut Rng::new(seed, 0), format!("seed-{seed}"));
        let place = |workload: Workload| if self.tenants { workload.in_tenants() } else { workload };
        let mut workload = place(self.workload.clone().unwrap_or_else(|| Workload::of_seed(seed, rng)));
        let mut outcome = self.trial(&workload, &name)?;
        for _ in 1..if self.workload.is_some() { 1 } else { self.trials } {
            if !self.violated(&outcome).is_empty() {
                break;
            }
            let pushed = place(workload.pushed(rng));
            let next = self.trial(&pushed, &name)?;
            if next.strain() > outcome.strain() || !self.violated(&next).is_empty() {
                (workload, outcome) = (pushed, next);
            }
        }
        Ok((workload, outcome))
    }

    fn shrunk(&self, workload: Workload, oracle: Oracle) -> Workload {
        let mut trials = 0..self.shrink;
        workload.shrunk(|smaller| {
            trials.next().is_some()
                && self.trial(smaller, "shrunk").is_ok_and(|outcome| outcome.violates(oracle))
        })
    }

    fn trial(&self, workload: &Workload, name: &str) -> io::Result<Outcome> {
        println!("`{workload}`\n");
        // The harness panics if a cluster does not form, which must not cost the other seeds.
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut rig = Rig::start(workload, self.scale())?;
            let outcome = rig.run(workload, self.seconds);
            if let Some(directory) = &self.logs {
                rig.save_logs(directory, name, outcome.as_ref().ok())?;
            }
            outcome
        }));
        let outcome = result.unwrap_or_else(|_| Err(io::Error::other("the benchmark panicked")))?;
        println!("{outcome}");
        Ok(outcome)
    }
}
