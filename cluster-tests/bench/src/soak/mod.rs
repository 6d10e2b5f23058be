//! Runs three nodes for a long time while everything that has a name is replaced, to find what leaks.
//!
//! ```text
//! site    the cluster and its configuration
//! churn   clients, users and definitions that come and go
//! ledger  numbered messages, and the destinations that must receive them
//! usage   what the nodes hold, and how much that may grow
//! ```
//!
//! No check depends on speed: a slow machine only does less work.

mod churn;
mod ledger;
mod site;
mod usage;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_tests::args::duration;
use cluster_tests::cluster::Cluster;
use cluster_tests::report::thousands;
use cluster_tests::wait;
use serde_json::json;

use self::churn::Churn;
use self::ledger::Ledger;
use self::site::Site;
use self::usage::{History, Sample};
use super::{Failures, at_least};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const LEADER_TRANSFERS: u32 = 12;
/// Time for everything to expire and be collected. Only a failure waits this long.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(420);

#[derive(clap::Args)]
pub struct Args {
    /// How long the churn lasts. Growth under load is judged only from 1,200 seconds on.
    #[arg(long, default_value = "3600", value_parser = duration)]
    seconds: Duration,
    /// Fixes the sequence of operations, but not their timing.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Churn operations per second, at most. Each opens one or two connections.
    #[arg(long, default_value_t = 24, value_parser = at_least(1))]
    rate: usize,
}

pub fn run(args: &Args) -> Failures {
    let archive = tempfile::tempdir()?;
    let mut cluster = site::start_cluster(archive.path());
    let failures = soak(&mut cluster, archive.path(), args);
    if !failures.as_ref().is_ok_and(Vec::is_empty) {
        cluster.keep_logs();
    }
    failures
}

fn soak(cluster: &mut Cluster, archive: &Path, args: &Args) -> Failures {
    let site = Arc::new(Site::set_up(cluster, archive)?);
    let mut ledger = Ledger::open(&site)?;
    // Lets every node apply the setup, which would otherwise count as residue.
    wait::pass(SAMPLE_INTERVAL);
    let mut history = History::new(Sample::take(cluster, &site)?);

    let began = Instant::now();
    let churn = Churn::start(&site, args);
    ledger.start_publishing();
    let transfer_interval = args.seconds / LEADER_TRANSFERS;
    let mut next_transfer = transfer_interval;
    let mut next_progress = PROGRESS_INTERVAL;
    while began.elapsed() < args.seconds {
        wait::pass(SAMPLE_INTERVAL);
        let sample = Sample::take(cluster, &site)?;
        if began.elapsed() >= next_progress {
            next_progress += PROGRESS_INTERVAL;
            let minutes = began.elapsed().as_secs() / 60;
            let messages = thousands(ledger.acknowledged());
            eprintln!("{minutes} min: {}, {messages} messages; {sample}", churn.progress());
        }
        history.add(sample);
        if began.elapsed() >= next_transfer {
            next_transfer += transfer_interval;
            // A busy follower may be too far behind to take over.
            if let Err(error) = site.request(0, "POST", "/cluster/transfer-leader", &json!({})) {
                eprintln!("the leader was not transferred: {error}");
            }
        }
    }
    let mut failures = churn.stop();
    failures.extend(ledger.audit()?);
    if args.seconds >= usage::GROWTH_MIN_DURATION {
        failures.extend(history.growth());
    }
    failures.extend(settle(cluster, &site, &history)?);
    Ok(failures)
}

/// Waits until the nodes are back at their baseline, and prints the results. Returns what is left over.
fn settle(cluster: &mut Cluster, site: &Site, history: &History) -> Failures {
    let began = Instant::now();
    let mut next_progress = PROGRESS_INTERVAL;
    loop {
        wait::pass(SAMPLE_INTERVAL);
        let end = Sample::take(cluster, site)?;
        let mut residue = history.residue(&end);
        if residue.is_empty() {
            residue = usage::remaining_names(site)?;
        }
        if !residue.is_empty() && began.elapsed() >= next_progress {
            next_progress += PROGRESS_INTERVAL;
            eprintln!("waiting for the cleanup: {}", residue.join("; "));
        }
        if residue.is_empty() || began.elapsed() > SETTLE_TIMEOUT {
            println!("{}\nThe end is {:.0?} after the load.", history.table(&end), began.elapsed());
            return Ok(residue);
        }
    }
}
