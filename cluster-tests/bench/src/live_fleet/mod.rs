//! A million connected devices on three node processes: steady traffic, the operator's tools, the loss of the leader and
//! a rolling restart. The devices live in this process, so their ledger survives every node.

mod fleet;
#[cfg(feature = "in-memory")]
pub mod node;
mod rig;
mod tools;
mod wills;

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::builder::RangedU64ValueParser;
use cluster_tests::cluster::cli;
use cluster_tests::reconnect::users;
use cluster_tests::report::{Table, quantile, seconds, thousands};
use cluster_tests::wait;

use super::{Failures, Output, at_least, duration};
use rig::{Disrupts, Report, Rig};

const RECONNECT_TARGET: Duration = Duration::from_secs(60);
/// The default of `cluster.failover_promise_ms`.
const FIRST_WILL_TARGET: Duration = Duration::from_secs(3);
/// A message that has not arrived this long after the traffic has ended is lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The bystander is anonymous, and its topic has one level.
const BYSTANDER_RULE: &str = "allow anonymous publish,subscribe +\n";

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Transport {
    /// Nodes read and write memory instead of sockets.
    InProcess,
    /// Real sockets, and the real binary. Each node's descriptors limit its clients.
    Tls,
}

impl Transport {
    fn title(self) -> &'static str {
        match self {
            Transport::InProcess => "in-process transport",
            Transport::Tls => "sockets with TLS",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Step {
    /// Steady traffic.
    Hold,
    /// The dashboard's requests, and `clients ls`.
    Browse,
    Backup,
    /// Another node joins, gets its share of the clients, is drained, and leaves.
    Scale,
    /// SIGKILL to the leader, which restarts once its clients are back.
    Kill,
    /// Each node in turn is drained, and gets SIGTERM.
    Restart,
}

#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 1_000_000, value_parser = RangedU64ValueParser::<usize>::new().range(100..=10_000_000))]
    clients: usize,
    #[arg(long, default_value_t = 3, value_parser = RangedU64ValueParser::<usize>::new().range(3..=16))]
    nodes: usize,
    /// What happens between connecting and checking the ledger. The order is always that of the default.
    #[arg(long, value_delimiter = ',', default_value = "hold,browse,backup,scale,kill,restart")]
    phases: Vec<Step>,
    /// Duration of the hold phase, in seconds.
    #[arg(long, default_value = "1200", value_parser = duration)]
    hold: Duration,
    /// Seconds between two messages of a device.
    #[arg(long, default_value = "300", value_parser = duration)]
    interval: Duration,
    /// In seconds.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u16).range(1..))]
    keep_alive: u16,
    /// Clients per second that the rebalance and the drain disconnect.
    #[arg(long, default_value_t = 5_000, value_parser = at_least(1))]
    rate: usize,
    /// Restart the nodes without draining them first.
    #[arg(long)]
    no_drain: bool,
    /// One run for each, side by side. With tls, --write fills the calibration section.
    #[arg(long, value_delimiter = ',', default_value = "in-process")]
    transport: Vec<Transport>,
    /// Keep the nodes' logs in this directory.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// A setting of the nodes.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Failures {
    let reports = args.transport.iter().map(|transport| measure(args, *transport));
    let reports: Vec<Report> = reports.collect::<io::Result<_>>()?;
    let mut figures = Table::new("", args.transport.iter().map(|transport| transport.title()));
    for (title, _) in &reports[0].figures {
        let value = |report: &Report| {
            report
                .figures
                .iter()
                .find(|figure| figure.0 == *title)
                .map_or("–".into(), |figure| figure.1.clone())
        };
        figures.row(title, reports.iter().map(value));
    }
    let mut text = figures.to_string();
    let mut failures = Vec::new();
    for (transport, report) in args.transport.iter().zip(reports) {
        text += &format!("\nPhases, {}:\n\n{}", transport.title(), report.phases);
        failures.extend(report.failures.iter().map(|failure| format!("{}, {failure}", transport.title())));
    }
    let section = if args.transport.contains(&Transport::Tls) { "calibration" } else { "live fleet" };
    args.output.with_failures(section, text, failures)
}

fn measure(args: &Args, transport: Transport) -> io::Result<Report> {
    let mut rig = Rig::start(args, transport)?;
    rig.report.figure("nodes / clients", format!("{} / {}", args.nodes, thousands(args.clients as u64)));
    rig.report
        .figure("keep-alive / message interval", format!("{} s / {:?}", args.keep_alive, args.interval));
    connect(&mut rig, args.clients)?;
    rig.fleet.lock().set_traffic(Some(args.interval));
    let runs = |step| args.phases.contains(&step);
    if runs(Step::Hold) {
        hold(&mut rig, args.hold);
    }
    if runs(Step::Browse) {
        tools::browse(&mut rig);
    }
    if runs(Step::Backup) {
        tools::backup(&mut rig);
    }
    if runs(Step::Scale) {
        tools::scale(&mut rig, args.rate)?;
    }
    if runs(Step::Kill) {
        kill_leader(&mut rig);
    }
    if runs(Step::Restart) {
        (1..=args.nodes).for_each(|node| restart(&mut rig, node, args));
    }
    check_ledger(&mut rig);
    Ok(rig.report)
}

fn total_cpu_s(rig: &mut Rig) -> f64 {
    rig.node_cpu_s().iter().sum()
}

/// Reports the CPU time that all nodes have spent since `before_s`, per item.
fn report_cpu(rig: &mut Rig, item: &str, before_s: f64, count: usize) {
    let cpu_us = (total_cpu_s(rig) - before_s) * 1e6 / count.max(1) as f64;
    rig.report.figure(format!("CPU of all nodes per {item}"), format!("{cpu_us:.0} µs"));
}

fn connect(rig: &mut Rig, clients: usize) -> io::Result<()> {
    let api = rig.cluster.api(1);
    let idle_bytes = rig.node_memory();
    let began = Instant::now();
    rig.report.log("== provision");
    let credentials = users::generate(api, clients + 1);
    rig.report.figure("`users generate`", seconds(began.elapsed()));
    let rules = fleet::rules(&credentials[clients].0) + BYSTANDER_RULE;
    let output = cli::run_json(api, &["rules", "set", "-"], &rules);
    if output.code != Some(0) {
        return Err(io::Error::other(format!("`rules set` failed: {}", output.stderr)));
    }
    rig.phase("connect", Disrupts::Nothing, |rig| {
        let cpu_s = total_cpu_s(rig);
        let began = Instant::now();
        rig.fleet.lock().connect(credentials);
        rig.settle();
        rig.report.figure("time to connect and subscribe", seconds(began.elapsed()));
        report_cpu(rig, "first connect, with its subscriptions", cpu_s, clients);
    });
    let bytes = rig.node_memory().saturating_sub(idle_bytes) / clients as u64;
    rig.report.figure("memory of all nodes per client, with its user", format!("{} B", thousands(bytes)));
    Ok(())
}

fn hold(rig: &mut Rig, time: Duration) {
    rig.phase("hold", Disrupts::Nothing, |rig| {
        let cpu_s = total_cpu_s(rig);
        let before = rig.fleet.lock().counters.acknowledged;
        wait::pass(time);
        let messages = rig.fleet.lock().counters.acknowledged - before;
        rig.report.figure("messages per second", thousands((messages as f64 / time.as_secs_f64()) as u64));
        report_cpu(rig, "message, with its share of pings", cpu_s, messages);
    });
}

/// The clients of a node that is about to stop.
struct Displaced {
    node: usize,
    count: usize,
    lost_before: usize,
    since: Instant,
}

impl Displaced {
    fn on(rig: &Rig, node: usize) -> Self {
        let counters = rig.fleet.lock().counters.clone();
        let count = counters.ready[node - 1];
        Displaced { node, count, lost_before: counters.lost[node - 1], since: Instant::now() }
    }

    /// Waits until all have lost their connection and have a new one, and returns how long that took.
    fn wait(&self, rig: &mut Rig) -> Duration {
        let mut back_at = None;
        rig.until(&format!("the clients of n{} are back", self.node), |rig| {
            let fleet = rig.fleet.lock();
            if fleet.counters.lost[self.node - 1] >= self.lost_before + self.count && fleet.is_complete() {
                back_at = Some(fleet.complete_at);
            }
            back_at.is_some()
        });
        back_at.unwrap_or_else(Instant::now).saturating_duration_since(self.since)
    }
}

fn kill_leader(rig: &mut Rig) {
    rig.until("there is a leader", |rig| rig.leader().is_some());
    let Some(leader) = rig.leader() else { return };
    rig.fleet.lock().move_backend_from(leader - 1);
    rig.settle();

    let phase = rig.begin("kill the leader", Disrupts::Node(leader));
    let cpu_s = total_cpu_s(rig);
    let displaced = Displaced::on(rig, leader);
    rig.stop(leader, "KILL");
    rig.until("there is a new leader", |rig| rig.leader().is_some());
    rig.report.figure("kill: time to a new leader", seconds(displaced.since.elapsed()));
    rig.report.figure("kill: clients of the leader", thousands(displaced.count as u64));
    let latencies = phase.probed(|| {
        let took = displaced.wait(rig);
        rig.report.timed("kill: time until all clients are back", took, RECONNECT_TARGET);
        report_cpu(rig, "reconnect, with its will and the traffic meanwhile", cpu_s, displaced.count);
        rig.settle();
    });
    let fleet = rig.fleet.lock();
    let killed_at = fleet.millis(displaced.since);
    let arrivals = fleet.wills.arrivals(killed_at..);
    drop(fleet);
    let after = |share| Duration::from_millis(quantile(&arrivals, share).saturating_sub(killed_at).into());
    rig.report.figure("kill: wills without a delay", thousands(arrivals.len() as u64));
    rig.report.timed("kill: time to the first will", after(0.0), FIRST_WILL_TARGET);
    rig.report.timed("kill: time to the last will", after(1.0), RECONNECT_TARGET);
    rig.end(phase, &latencies);

    rig.phase("start the killed node", Disrupts::Node(leader), |rig| {
        let began = Instant::now();
        rig.restart(leader);
        rig.report.figure("kill: time from start to ready", seconds(began.elapsed()));
    });
}

fn restart(rig: &mut Rig, node: usize, args: &Args) {
    let name = format!("restart n{node}");
    rig.phase(&name, Disrupts::Node(node), |rig| {
        let displaced = Displaced::on(rig, node);
        if !args.no_drain {
            tools::drain(rig, node, args.rate, &format!("{name}: `node drain`"));
        }
        rig.stop(node, "TERM");
        let stopped = seconds(displaced.since.elapsed());
        rig.restart(node);
        let ready = seconds(displaced.since.elapsed());
        let back = seconds(displaced.wait(rig));
        rig.report.figure(format!("{name}: clients"), thousands(displaced.count as u64));
        rig.report
            .figure(format!("{name}: exited / ready / clients back"), [stopped, ready, back].join(" / "));
        rig.settle();
    });
}

fn check_ledger(rig: &mut Rig) {
    rig.phase("final deliveries", Disrupts::Nothing, |rig| {
        rig.fleet.lock().set_traffic(None);
        rig.settle();
        wait::within(DELIVERY_TIMEOUT, || {
            wait::pass(Duration::from_millis(200));
            let fleet = rig.fleet.lock();
            (fleet.counters.unacknowledged == 0 && fleet.undelivered() == 0).then_some(())
        });
    });
    let fleet = rig.fleet.lock();
    let counters = fleet.counters.clone();
    let wills = fleet.will_verdict();
    let report = &mut rig.report;
    let count = |count: usize| thousands(count as u64);
    report.figure("messages acknowledged", count(counters.acknowledged));
    report.figure("messages delivered twice", count(counters.duplicates));
    report.zero("acknowledged messages lost or out of order", counters.skipped + fleet.undelivered());
    report.zero("publishes never answered", counters.unacknowledged);
    report.zero("sessions lost", counters.lost_sessions);
    report.zero("unexpected packets", counters.protocol_errors);
    report.figure("failed connection attempts", count(counters.failed_attempts));
    let refusals = counters.errors.iter().filter(|((packet, code), _)| *packet == "PUBACK" && *code >= 0x80);
    report.figure("publishes refused", count(refusals.map(|(_, refused)| refused).sum()));
    report.figure("wills without a delay published", count(wills.immediate));
    report
        .figure("delayed wills published / withheld", [wills.delayed, wills.withheld].map(count).join(" / "));
    report.zero("wills missing", wills.missing);
    report.zero("wills published twice", wills.repeated);
    report.zero("wills published falsely", wills.false_wills);
}
