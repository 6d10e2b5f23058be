//! Prints what many persistent sessions cost a node.

use std::io;

use clap::ValueEnum;

use super::at_least;
use crate::growth::{Arenas, Grown, Split, churn, share, stall};
use crate::report::{Table, mb, seconds};

/// Nodes for 100 million clients.
const SPLIT_NODES: usize = 120;
/// Memory samples during the churn, and how many of them are warm-up.
const SAMPLES: usize = 20;
const WARM_UP: usize = 5;
const SHOWN_EVERY: usize = 4;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// How long a snapshot blocks apply.
    Stall,
    /// Restart time, and publishes during a snapshot.
    Restart,
    /// Backup and restore.
    Backup,
    /// Memory while sessions come and go.
    Churn,
    /// What one of 120 nodes would apply and keep if the log were sharded.
    Split,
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
        let mut table = Table::new(&format!("{part:?}"), [format!("{sessions} sessions")]);
        match part {
            Part::Stall => stall(sessions, &mut table)?,
            Part::Restart => {
                let mut grown = Grown::make(sessions);
                table.add("made, subscribed and left in", seconds(grown.made));
                grown.restart(&mut table);
                grown.latency(&mut table);
            }
            Part::Backup => Grown::make(sessions).back_up(&mut table),
            Part::Churn => add_churn(&mut table, sessions),
            Part::Split => add_split(&mut table, sessions),
        }
        println!("{table}");
    }
    Ok(())
}

fn add_churn(table: &mut Table, sessions: usize) {
    for (arenas, how) in [(Arenas::Many, "as nodes run"), (Arenas::One, "one arena")] {
        let c = churn(arenas, SAMPLES, sessions.div_ceil(SAMPLES));
        table.add(format!("made and expired in, {how}"), seconds(c.took));
        for sample in c.samples.iter().skip(SHOWN_EVERY - 1).step_by(SHOWN_EVERY) {
            table.add(format!("resident memory after {}, {how}", sample.made), mb(sample.memory_kb * 1024));
        }
        for (from, name) in [(WARM_UP, "the first quarter"), (SAMPLES / 2, "the first half")] {
            table.add(
                format!("growth per session after {name}, {how}"),
                format!("{:.2} B", c.bytes_per_session(from)),
            );
        }
    }
}

fn add_split(table: &mut Table, clients: usize) {
    table.add("nodes", SPLIT_NODES);
    // No state is freed before the end: the next one would reuse its memory.
    let mut kept = Vec::new();
    for (is_persistent, kind) in [(false, "clean"), (true, "persistent")] {
        for (split, how) in [
            (Split::Not, "one log"),
            (Split::ByClient, "by client id"),
            (Split::ByClientAndFilter, "by client id and filter"),
        ] {
            let s = share(split, SPLIT_NODES, clients, is_persistent);
            let each = |all: f64| all / clients as f64;
            table.add(
                format!("{kind}, {how}: commands for a client"),
                format!("{:.2}", each(s.commands as f64)),
            );
            table.add(format!("{kind}, {how}: CPU"), format!("{:.2} µs", each(s.cpu.as_secs_f64() * 1e6)));
            table.add(format!("{kind}, {how}: memory"), format!("{:.0} B", each(s.memory_bytes as f64)));
            kept.push(s);
        }
    }
}
