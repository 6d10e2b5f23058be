//! Compares subscriptions that the server makes at CONNECT with the same subscriptions made by SUBSCRIBE. Two nodes take
//! turns, so that other load on this machine affects both.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::load::{CpuTimer, Fleet};
use cluster_tests::report::{Table, median, quantile, short};
use cluster_tests::wait;

use super::{Failures, at_least};

/// The node's work for the last clients counts too.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 9, value_parser = at_least(1))]
    rounds: usize,
    #[arg(long, default_value_t = 10_000, value_parser = at_least(1))]
    clients: usize,
    /// Connections per second.
    #[arg(long, default_value_t = 2_000, value_parser = at_least(1))]
    rate: usize,
}

pub fn run(&Args { rounds, clients, rate }: &Args) -> Failures {
    // Four filters per client, and sixteen that clients share, like the groups of a chat.
    let filters: Vec<String> =
        (0..4).map(|n| format!("own/%c/{n}")).chain((0..16).map(|n| format!("group/{n}"))).collect();
    let start = |toml: &str| Cluster::start_with(1, &format!("[limits]\naccept_rate = 0\n{toml}"));
    let nodes = [
        ("auto-subscribe", start(&format!("[clients]\nsubscriptions = {filters:?}")), &[][..]),
        ("SUBSCRIBE", start(""), &filters),
    ];
    let (mut runs, mut failures) = ([Vec::new(), Vec::new()], Vec::new());
    for turn in (0..rounds).flat_map(|round| [round % 2, 1 - round % 2]) {
        let (title, node, requested) = &nodes[turn];
        let cpu = CpuTimer::start(&node.pids());
        let fleet = Fleet::measure(node.mqtt(1), clients, rate, requested)?;
        wait::pass(SETTLE_TIME);
        let (counters, times) = (fleet.counters(), fleet.latencies());
        let totals = [cpu.seconds() * 1e6, counters.packets as f64, counters.bytes as f64];
        let latencies = [0.5, 0.99].map(|share| quantile(&times, share).as_secs_f64() * 1e3);
        runs[turn].push([&totals.map(|total| total / clients as f64)[..], &latencies].concat());
        let subscriptions = || node.metric(1, "rookery_subscriptions") as usize;
        if subscriptions() != clients * filters.len() {
            failures.push(format!(
                "{title}: {} of {} subscriptions",
                subscriptions(),
                clients * filters.len()
            ));
        }
        if requested.is_empty() && counters.packets != 2 * clients {
            failures.push("a client saw more than CONNECT and CONNACK".into());
        }
        drop(fleet);
        wait::eventually("the subscriptions end", UNSUBSCRIBE_TIMEOUT, || {
            (subscriptions() == 0).then_some(())
        });
    }
    let headings = ["CPU µs per client", "packets", "bytes", "ready, p50 ms", "p99 ms"];
    let mut table = Table::new("20 subscriptions", headings);
    for ((title, ..), runs) in nodes.iter().zip(&runs) {
        table.row(title, (0..headings.len()).map(|column| short(median(runs.iter().map(|run| run[column])))));
    }
    let ratio = median(runs[0].iter().zip(&runs[1]).map(|(server, client)| server[0] / client[0]));
    println!("{table}\nAuto-subscribe takes {ratio:.2} times the CPU; medians of {rounds} rounds.");
    Ok(failures)
}
