//! Selects the faults of `bench failover`, and keeps their results between runs.

use std::time::Duration;
use std::{env, fs, io};

use clap::ValueEnum;
use clap::builder::PossibleValue;
use cluster_tests::cluster::Cluster;
use cluster_tests::failover::sick::{self, Fault};
use cluster_tests::failover::{self, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Failures, Output, at_least};

#[derive(clap::Args)]
pub struct Args {
    /// Which node to kill, or how the leader fails; all by default. With --write, the other faults of the same section
    /// keep the results of their last run.
    #[arg(value_name = "FAULT")]
    cases: Vec<Case>,
    /// Kills per role.
    #[arg(long, default_value_t = 10, value_parser = at_least(1))]
    kills: usize,
    /// How long the leader stays sick. For a hung disk, this counts from when `apply` has stalled.
    #[arg(long, default_value_t = 12, value_parser = at_least(sick::WAIT_MAX.as_secs() + 1))]
    seconds: usize,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Kill(Role),
    Sick(Fault),
}

impl ValueEnum for Case {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Case::Kill(Role::Leader),
            Case::Kill(Role::Follower),
            Case::Kill(Role::Owner),
            Case::Sick(Fault::HungDisk),
            Case::Sick(Fault::PausedLeader),
            Case::Sick(Fault::BlockedPort),
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Case::Kill(role) => role.to_possible_value(),
            Case::Sick(fault) => fault.to_possible_value(),
        }
    }
}

impl Args {
    fn selects(&self, case: Case) -> bool {
        self.cases.is_empty() || self.cases.contains(&case)
    }

    /// Measures a selected case and saves the result. Otherwise, loads the saved result if the page needs it.
    fn result<T: Serialize + DeserializeOwned>(
        &self,
        case: Case,
        measure: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        let value = case.to_possible_value().expect("no case is hidden");
        let name = value.get_name();
        let file = env::current_exe()?.with_file_name(format!("failover-{name}.json"));
        if self.selects(case) {
            let result = measure()?;
            fs::write(file, serde_json::to_vec(&result)?)?;
            return Ok(Some(result));
        }
        if !self.output.write {
            return Ok(None);
        }
        let saved = fs::read(file).map_err(|_| io::Error::other(format!("measure {name} first")))?;
        Ok(Some(serde_json::from_slice(&saved)?))
    }
}

pub fn run(args: &Args) -> Failures {
    let mut failures = Vec::new();
    if Role::ALL.into_iter().any(|role| args.selects(Case::Kill(role))) {
        failures.extend(kills(args)?);
    }
    if Fault::ALL.into_iter().any(|fault| args.selects(Case::Sick(fault))) {
        failures.extend(sick_leaders(args)?);
    }
    Ok(failures)
}

fn kills(args: &Args) -> Failures {
    let mut all = Vec::new();
    let mut failures = Vec::new();
    for role in Role::ALL {
        let measure = || Ok(failover::measure(&mut Cluster::start(3), role, args.kills));
        let Some(figures) = args.result(Case::Kill(role), measure)? else { continue };
        if args.selects(Case::Kill(role)) && figures.wrong() > 0 {
            failures.push(format!("{role}: {} violations", figures.wrong()));
        }
        for missed in failover::missed_bounds(&figures) {
            eprintln!("warning: {role} killed: {missed}");
        }
        all.push(figures);
    }
    args.output.section("failover", &failover::tables(&all))?;
    Ok(failures)
}

fn sick_leaders(args: &Args) -> Failures {
    let duration = Duration::from_secs(args.seconds as u64);
    let mut all = Vec::new();
    let mut failures = Vec::new();
    for fault in Fault::ALL {
        // A host that cannot inject one fault still measures the others.
        match args.result(Case::Sick(fault), || sick::measure(fault, duration)) {
            Ok(outcome) => all.extend(outcome),
            Err(error) => failures.push(format!("{fault}: not measured: {error}")),
        }
    }
    failures.extend(all.iter().flat_map(sick::Outcome::failures));
    args.output.with_failures("sick leader", sick::tables(&all), failures)
}
