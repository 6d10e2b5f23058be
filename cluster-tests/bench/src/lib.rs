//! The scenarios of the `bench` program. Each prints Markdown tables and returns the limits that were exceeded.

mod backlog;
mod bridge;
mod brokers;
mod cold_start;
mod compare;
#[cfg(feature = "in-memory")]
mod connected;
mod curves;
mod durable_fleet;
mod failover;
mod fleet;
mod flows;
mod growth;
mod isolation;
mod links;
mod live_fleet;
mod page;
mod presubscription;
mod queues;
mod rabbitmq;
mod rebalance;
mod restarts;
mod results;
mod serial;
mod soak;
mod sockets;
mod streams;
mod upkeep;
mod usage;
mod workloads;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Parser;
use cluster_tests::args::{at_least, duration};
use cluster_tests::attack::siege::{self, Siege};
use cluster_tests::cluster::{Cluster, threads};
use cluster_tests::load::relay;
use cluster_tests::reconnect;
use cluster_tests::report::{environment, write_section};

/// The limits that were exceeded.
type Failures = io::Result<Vec<String>>;

/// Benchmarks Rookery on this machine. Exits with 1 if a target is missed. ROOKERY_BIN selects the binary to measure.
#[derive(Parser)]
#[command(name = "bench")]
enum Scenario {
    /// Everything in docs/benchmarks.md: the parts of `compare`, then `streams`, `queues`, `backlog` and `flows` (15 minutes).
    Page(page::Args),
    /// Throughput, latency, CPU and memory, compared with other brokers or another build.
    Compare(compare::Args),
    /// Message loss and client-visible delays when a node is killed (5 minutes), or the leader is sick (90 seconds).
    Failover(failover::Args),
    /// Kills one of three nodes, so that all its clients reconnect to the others at once.
    Storm {
        #[command(flatten)]
        plan: reconnect::Plan,
        #[command(flatten)]
        output: Output,
    },
    /// Floods the listeners of a local node while it serves a thousand clients (5 minutes).
    Siege(Siege),
    /// Memory, snapshots, restart, backup and churn with a million persistent sessions.
    Growth(growth::Args),
    /// An hour of churn on three nodes, which must lose no message and leak nothing.
    Soak(soak::Args),
    /// Three million offline devices with a message each on three nodes; one restarts, then loses its disk.
    Fleet(fleet::Args),
    /// Restart time, CPU and memory with a million offline devices, compared with an older build.
    Restarts(restarts::Args),
    /// Provisions 100,000 generated credentials, which log in after a restart of all nodes.
    ColdStart(cold_start::Args),
    /// Rebalances the connections of three nodes to four, behind HAProxy and under load.
    Rebalance(rebalance::Args),
    /// A backlog of ten million messages, and fan-out to a million offline sessions.
    Backlog(backlog::Args),
    /// Idle CPU, restart time and memory of a node with one million and with 100 million stored messages.
    Upkeep(upkeep::Args),
    /// Live readers of a stream; one topic's history and a full replay in a stream of five million messages.
    Streams(streams::Args),
    /// Jobs per second from a work queue, by the number of workers, their prefetch, and per-key ordering (1 minute).
    Queues(queues::Args),
    /// Generated greedy workloads on three small nodes, and a bystander (a minute per seed).
    Isolation(isolation::Args),
    /// A million connected clients over an in-memory transport.
    #[cfg(feature = "in-memory")]
    Connected(connected::Args),
    /// A million connected devices on three nodes: the operator's tools, a killed leader, a rolling restart.
    LiveFleet(live_fleet::Args),
    /// 150,000 TCP connections to ten nodes, one of which is killed.
    Sockets {
        #[command(flatten)]
        plan: sockets::Plan,
        #[command(flatten)]
        output: Output,
    },
    /// CPU and memory against the number of clients, subscriptions, retained messages, sessions and nodes.
    Curves(curves::Args),
    /// Throughput of flows to real servers (5 minutes), and their CPU and memory overhead.
    Flows(flows::Args),
    /// A site bridge on a cellular link: bytes, drain time and idle traffic; a center with 200 sites (7 minutes).
    Bridge(bridge::Args),
    /// The cost of 20 subscriptions per client: auto-subscribe compared with SUBSCRIBE.
    Presubscription(presubscription::Args),
    /// A load process of `sockets`.
    #[command(hide = true)]
    SocketsLoad { config: String },
    /// A node of `live-fleet`, with the in-process transport.
    #[cfg(feature = "in-memory")]
    #[command(hide = true)]
    Serve(live_fleet::node::Args),
    /// A load process of `live-fleet --transport tls`.
    #[command(hide = true)]
    Relay { listener: SocketAddr, ca_file: PathBuf },
    /// One point of `curves`, in a fresh process.
    #[cfg(feature = "in-memory")]
    #[command(hide = true)]
    Point { curve: curves::Curve, size: usize },
}

#[derive(Clone, Copy, clap::Args)]
struct Output {
    /// Also write the results to their section of docs/benchmarks.md or docs/benchmarks/resilience.md.
    #[arg(long)]
    write: bool,
    /// Set by `page`, which states the commit and the machine once for all sections.
    #[arg(long, hide = true)]
    no_environment: bool,
}

impl Output {
    /// Prints a section of a page, and writes it if asked to.
    fn section(self, name: &str, text: &str) -> io::Result<()> {
        let text = if self.no_environment { text.to_owned() } else { environment()? + text };
        println!("{text}");
        if self.write { write_section(page::with_section(name), name, &text) } else { Ok(()) }
    }

    /// Like [`section`](Self::section) with the failures below the table, so that a page cannot hide a lost message.
    fn with_failures(self, name: &str, table: impl std::fmt::Display, failures: Vec<String>) -> Failures {
        let notes: String = failures.iter().map(|failure| format!("\n**Failed**: {failure}.\n")).collect();
        self.section(name, &format!("{table}{notes}"))?;
        Ok(failures)
    }
}

/// Runs a program that must succeed, and returns its output.
fn stdout(command: &mut Command) -> io::Result<String> {
    let output = command.stderr(std::process::Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{command:?} failed: {}", output.status)));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

pub fn main() -> ExitCode {
    threads::keep_default();
    let failures = run(Scenario::parse()).unwrap_or_else(|error| vec![error.to_string()]);
    failures.iter().for_each(|failure| eprintln!("FAILED: {failure}"));
    ExitCode::from(u8::from(!failures.is_empty()))
}

fn run(scenario: Scenario) -> Failures {
    match scenario {
        Scenario::Page(args) => return page::run(&args),
        Scenario::Compare(args) => return compare::run(args),
        Scenario::Failover(args) => return failover::run(&args),
        Scenario::Storm { plan, output } => {
            let outcome = reconnect::run(&mut Cluster::start_with(3, &plan.toml()), plan);
            let (mut failures, p99) = (outcome.failures(), outcome.p99());
            if p99 > reconnect::P99_MAX {
                failures.push(format!("p99 on the other nodes was {p99:.1?}"));
            }
            let leader = if plan.leader { "leader " } else { "" };
            let logins = if plan.logins.is_some() { "login " } else { "" };
            return output.with_failures(&format!("{leader}{logins}storm"), outcome.table(), failures);
        }
        Scenario::Siege(siege) => {
            let results = siege::run(&mut Cluster::start_with(3, siege::TOML), siege);
            println!("{}{}", environment()?, siege::table(&results));
            return Ok(results.iter().flat_map(siege::AttackResult::failures).collect());
        }
        Scenario::Sockets { plan, output } => {
            let (table, losses) = sockets::run(plan)?;
            let failure = (losses > 0).then(|| format!("{losses} connections or messages were lost"));
            return output.with_failures("sockets", table, Vec::from_iter(failure));
        }
        Scenario::Soak(args) => return soak::run(&args),
        Scenario::Fleet(args) => return fleet::run(&args),
        Scenario::LiveFleet(args) => return live_fleet::run(&args),
        Scenario::Restarts(args) => return restarts::run(&args),
        Scenario::ColdStart(args) => return cold_start::run(&args),
        Scenario::Rebalance(args) => return rebalance::run(&args),
        Scenario::Backlog(args) => return backlog::run(&args),
        Scenario::Upkeep(args) => return upkeep::run(&args),
        Scenario::Streams(args) => return streams::run(&args),
        Scenario::Queues(args) => return queues::run(&args),
        Scenario::Isolation(args) => return isolation::run(&args),
        Scenario::Flows(args) => return flows::run(&args),
        Scenario::Bridge(args) => return bridge::run(&args),
        Scenario::Presubscription(args) => return presubscription::run(&args),
        Scenario::Growth(args) => growth::run(&args)?,
        Scenario::Curves(args) => curves::run(&args)?,
        Scenario::SocketsLoad { config } => sockets::serve(&config)?,
        Scenario::Relay { listener, ca_file } => relay::run(listener, &ca_file)?,
        #[cfg(feature = "in-memory")]
        Scenario::Serve(args) => live_fleet::node::serve(args)?,
        #[cfg(feature = "in-memory")]
        Scenario::Connected(args) => connected::run(&args)?,
        #[cfg(feature = "in-memory")]
        Scenario::Point { curve, size } => println!("{}", connected::point(curve, size)?),
    }
    Ok(Vec::new())
}

#[test]
fn the_command_line_is_consistent() {
    <Scenario as clap::CommandFactory>::command().debug_assert();
}
