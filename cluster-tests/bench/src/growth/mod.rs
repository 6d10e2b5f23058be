//! Prints what many persistent sessions cost a node.

mod rig;
mod stall;

use std::io;

use clap::ValueEnum;
use cluster_tests::growth::{Grown, churn};
use cluster_tests::report::{Table, environment, mb, seconds, thousands};

use super::at_least;
#[cfg(feature = "in-memory")]
pub use stall::connected_bytes;
use stall::stall;

/// Memory samples during the churn, and how many of them are warm-up.
const SAMPLES: usize = 20;
const WARM_UP: usize = 5;
const SHOWN_EVERY: usize = 4;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// How long a snapshot blocks apply.
    Stall,
    /// Memory, restart time, and publish latency during a snapshot.
    Restart,
    /// Backup and restore.
    Backup,
    /// Memory under session churn.
    Churn,
}

#[derive(clap::Args)]
pub struct Args {
    /// All of them by default.
    parts: Vec<Part>,
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least(1))]
    sessions: usize,
}

pub fn run(&Args { ref parts, sessions }: &Args) -> io::Result<()> {
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        let mut table =
            Table::new(&format!("{part:?}"), [format!("{} sessions", thousands(sessions as u64))]);
        match part {
            Part::Stall => stall(sessions, &mut table)?,
            Part::Restart => {
                let mut grown = Grown::make(sessions);
                table.add("time to create the sessions", seconds(grown.made));
                grown.restart(&mut table);
                grown.latency(&mut table);
            }
            Part::Backup => Grown::make(sessions).back_up(&mut table),
            Part::Churn => add_churn(&mut table, sessions),
        }
        println!("{}{table}", environment()?);
    }
    Ok(())
}

fn add_churn(table: &mut Table, sessions: usize) {
    let churned = churn(SAMPLES, sessions.div_ceil(SAMPLES));
    table.add("time to create and expire all sessions", seconds(churned.took));
    for sample in churned.samples.iter().skip(SHOWN_EVERY - 1).step_by(SHOWN_EVERY) {
        table.add(format!("resident memory after {} sessions", sample.made), mb(sample.memory_kb * 1024));
    }
    for (from, name) in [(WARM_UP, "the first quarter"), (SAMPLES / 2, "the first half")] {
        let bytes = churned.bytes_per_session(from);
        table.add(format!("memory growth per session after {name}"), format!("{bytes:.2} B"));
    }
}
