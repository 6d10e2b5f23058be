//! The nodes and the fleet of a run, and the measurements and checks that all its phases share.

use std::fmt::Display;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use std::{fs, io};

use cluster_tests::attack::Process;
use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::load::Probe;
use cluster_tests::report::{Table, ms, quantile, seconds};
use cluster_tests::worker::Worker;
use cluster_tests::{http, wait};

use super::fleet::Handle;
use super::{Args, Transport};

/// How long a step may take before the run continues without it.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const PUBACK_TARGET: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A node logs this whenever it gets a lease after a time without one. Polling a metric could miss a short lapse.
const LEASE_REGAINED: &str = "this node holds a lease";

/// The results of a run. Each is also printed as it arrives.
pub struct Report {
    began: Instant,
    pub figures: Vec<(String, String)>,
    pub phases: Table,
    pub failures: Vec<String>,
}

impl Report {
    fn new() -> Self {
        let columns = [
            "time",
            "PUBACK p99",
            "PUBACK max",
            "elections",
            "CPU per node, s",
            "peak memory per node, MB",
            "clients' CPU, s",
            "clients' memory, MB",
            "clients' max lag",
        ];
        let phases = Table::new("phase", columns);
        Report { began: Instant::now(), figures: Vec::new(), phases, failures: Vec::new() }
    }

    pub fn log(&self, text: impl Display) {
        log(self.began, text);
    }

    pub fn figure(&mut self, title: impl Display, value: impl Display) {
        self.log(format_args!("{title}: {value}"));
        self.figures.push((title.to_string(), value.to_string()));
    }

    pub fn fail(&mut self, failure: String) {
        self.log(format_args!("FAILED: {failure}"));
        self.failures.push(failure);
    }

    /// Reports a count that must be zero.
    pub fn zero(&mut self, title: &str, count: usize) {
        self.figure(title, count);
        if count > 0 {
            self.fail(format!("{title}: {count}"));
        }
    }

    /// Reports a time with a target.
    pub fn timed(&mut self, title: &str, took: Duration, target: Duration) {
        self.figure(title, seconds(took));
        if took > target {
            self.fail(format!("{title}: {}, more than {target:?}", seconds(took)));
        }
    }
}

fn log(began: Instant, text: impl Display) {
    eprintln!("[{:7.1} s] {text}", began.elapsed().as_secs_f64());
}

/// A process that connects the fleet to one node over TLS.
struct Relay(Child);

impl Drop for Relay {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The nodes whose clients a phase disconnects on purpose.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disrupts {
    Nothing,
    /// This node stops or drains.
    Node(usize),
    /// All nodes disconnect clients, but keep their leases.
    Clients,
}

/// A phase in progress, with the counters from its beginning.
pub struct Phase {
    name: String,
    disrupts: Disrupts,
    pub began: Instant,
    probe: Option<Probe>,
    _progress: Worker<()>,
    term: f64,
    node_cpu_s: Vec<f64>,
    client_cpu_s: f64,
    leases: Vec<usize>,
    lost: Vec<usize>,
}

impl Phase {
    /// Runs `work`, and returns the bystander's PUBACK latencies meanwhile.
    pub fn probed(&self, work: impl FnOnce()) -> Vec<Duration> {
        match &self.probe {
            Some(probe) => probe.during(work).0,
            None => {
                work();
                Vec::new()
            }
        }
    }
}

pub struct Rig {
    /// Dropped first: a relay reports an error if the fleet closes its socket with input unread.
    relays: Vec<Relay>,
    pub fleet: Handle,
    _fleet_thread: Worker<()>,
    pub cluster: Cluster,
    transport: Transport,
    /// Nodes 1 to this one are in the cluster, or about to join it.
    pub members: usize,
    /// Per node: the CPU seconds of its earlier processes, and the last reading of the current one.
    cpu_s: Vec<(f64, f64)>,
    pub report: Report,
}

impl Rig {
    pub fn start(args: &Args, transport: Transport) -> io::Result<Self> {
        let report = Report::new();
        let binary = match transport {
            Transport::InProcess if cfg!(feature = "in-memory") => Some(std::env::current_exe()?),
            Transport::InProcess => {
                return Err(io::Error::other("this build has no in-process transport: use scripts/bench"));
            }
            Transport::Tls => None,
        };
        args.logs.iter().try_for_each(fs::create_dir_all)?;
        let setup =
            Setup { binary, settings: args.set.clone(), log_dir: args.logs.clone(), ..Setup::default() };
        let cluster = Cluster::set_up(args.nodes, setup).map_err(io::Error::other)?;
        let (fleet, thread) = Handle::start(Duration::from_secs(args.keep_alive.into()));
        let mut rig = Rig {
            fleet,
            _fleet_thread: thread,
            relays: Vec::new(),
            cluster,
            transport,
            members: 0,
            cpu_s: Vec::new(),
            report,
        };
        rig.report.log(format_args!("driver: pid {}", std::process::id()));
        (1..=args.nodes).try_for_each(|node| rig.add(node))?;
        Ok(rig)
    }

    /// Makes a node that was just started known to the clients.
    pub fn add(&mut self, node: usize) -> io::Result<()> {
        let listener = match self.transport {
            Transport::InProcess => self.cluster.mqtt(node),
            Transport::Tls => {
                let listener = self.cluster.tls(node);
                let mut relay = Command::new(std::env::current_exe()?);
                relay.arg("relay").arg(listener.to_string()).arg(self.cluster.ca_file());
                self.relays.push(Relay(relay.spawn()?));
                listener
            }
        };
        self.fleet.lock().add_node(listener);
        self.cpu_s.push((0.0, 0.0));
        self.members = node;
        self.announce(node);
        Ok(())
    }

    fn announce(&mut self, node: usize) {
        let log = self.cluster.node(node).log_file();
        let pid = self.cluster.pid(node);
        let api = self.cluster.api(node);
        self.report.log(format_args!("n{node}: pid {pid}, API {api}, log {}", log.display()));
    }

    /// Polls until the condition holds, or reports a failure after [`STEP_TIMEOUT`].
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        if wait::within(STEP_TIMEOUT, || holds(self).then_some(())).is_none() {
            self.report.fail(format!("not within {STEP_TIMEOUT:?}: {what}"));
        }
    }

    /// Waits until all clients are connected and all wills without a delay have arrived.
    pub fn settle(&mut self) {
        self.until("all clients are connected", |rig| rig.fleet.lock().is_complete());
        // A will that is missing for good must not hold up every phase, so this waits only while some arrive.
        let mut awaited = self.fleet.lock().wills.awaited;
        while awaited > 0 {
            let progress = || Some(self.fleet.lock().wills.awaited).filter(|now| *now != awaited);
            awaited = wait::within(3 * PROGRESS_INTERVAL, progress).unwrap_or(0);
        }
    }

    pub fn leader(&self) -> Option<usize> {
        (1..=self.members).find(|node| Metrics::scrape(self.cluster.api(*node)).get("rookery_leader") == 1.0)
    }

    /// Sends a signal, and waits until the node has exited.
    pub fn stop(&mut self, node: usize, signal: &str) {
        if self.process(node).is_some() {
            self.cluster.node(node).signal(signal);
        }
        self.until("the node exits", |rig| rig.process(node).is_none());
        self.cluster.kill9(node);
    }

    /// Starts a node that has stopped, and waits until it is ready.
    pub fn restart(&mut self, node: usize) {
        let (earlier_s, last_s) = self.cpu_s[node - 1];
        self.cpu_s[node - 1] = (earlier_s + last_s, 0.0);
        self.cluster.node(node).spawn();
        self.announce(node);
        self.wait_ready(node);
    }

    pub fn wait_ready(&mut self, node: usize) {
        self.until(&format!("n{node} is ready"), |rig| {
            wait::pass(Duration::from_millis(100));
            rig.process(node).is_none() || rig.cluster.node(node).answers("/readyz")
        });
    }

    /// A node's process, if it runs. Also reads its CPU time, which is gone once it has exited.
    fn process(&mut self, node: usize) -> Option<Process> {
        if !self.cluster.node(node).running() {
            return None;
        }
        let process = Process(self.cluster.pid(node));
        self.cpu_s[node - 1].1 = process.cpu_s();
        Some(process)
    }

    /// The CPU seconds of each node since the run began.
    pub fn node_cpu_s(&mut self) -> Vec<f64> {
        for node in 1..=self.members {
            self.process(node);
        }
        self.cpu_s.iter().map(|(earlier_s, last_s)| earlier_s + last_s).collect()
    }

    /// The memory of all nodes together, in bytes.
    pub fn node_memory(&mut self) -> u64 {
        (1..=self.members).filter_map(|node| self.process(node)?.try_memory_kb()).sum::<u64>() * 1024
    }

    /// The driver and its relays.
    fn client_processes(&self) -> impl Iterator<Item = Process> {
        self.relays.iter().map(|relay| relay.0.id()).chain([std::process::id()]).map(Process)
    }

    fn leases(&mut self) -> Vec<usize> {
        (1..=self.members).map(|node| self.cluster.node(node).log().matches(LEASE_REGAINED).count()).collect()
    }

    fn term(&self) -> f64 {
        let term = |node| Metrics::scrape(self.cluster.api(node)).get("rookery_term");
        (1..=self.members).map(term).fold(0.0, f64::max)
    }

    /// Runs `work` as a phase.
    pub fn phase(&mut self, name: &str, disrupts: Disrupts, work: impl FnOnce(&mut Self)) {
        let phase = self.begin(name, disrupts);
        let latencies = phase.probed(|| work(self));
        self.end(phase, &latencies);
    }

    pub fn begin(&mut self, name: &str, disrupts: Disrupts) -> Phase {
        self.report.log(format_args!("== {name}"));
        // A follower, whose PUBACKs take the longer path.
        let leader = self.leader();
        let is_bystander = |node: &usize| Some(*node) != leader && disrupts != Disrupts::Node(*node);
        let bystander = (1..=self.members).find(is_bystander).expect("at least three nodes");
        let probe = Probe::start(self.cluster.mqtt(bystander));
        if let Err(error) = &probe {
            self.report.fail(format!("{name}: the bystander cannot start: {error}"));
        }
        let apis = (1..=self.members).map(|node| self.cluster.api(node)).collect();
        let mut fleet = self.fleet.lock();
        fleet.longest_turn = Duration::ZERO;
        let lost = fleet.counters.lost.clone();
        drop(fleet);
        Phase {
            name: name.to_owned(),
            disrupts,
            probe: probe.ok(),
            _progress: print_progress(self.report.began, self.fleet.clone(), apis),
            term: self.term(),
            node_cpu_s: self.node_cpu_s(),
            client_cpu_s: self.client_processes().map(Process::cpu_s).sum(),
            leases: self.leases(),
            lost,
            began: Instant::now(),
        }
    }

    /// Checks what must hold in every phase, and adds the phase's row.
    pub fn end(&mut self, phase: Phase, latencies: &[Duration]) {
        let took = phase.began.elapsed();
        let name = &phase.name;
        let slowest = quantile(latencies, 1.0);
        if slowest > PUBACK_TARGET {
            self.report.fail(format!("{name}: a bystander's PUBACK took {}", seconds(slowest)));
        }
        self.check_survivors(&phase);
        let node_cpu_s = self.node_cpu_s();
        let cpu = (0..self.members).map(|i| format!("{:.1}", node_cpu_s[i] - phase.node_cpu_s[i]));
        let cpu = Vec::from_iter(cpu).join(" / ");
        let peak = |process: Process| megabytes(process.take_peak_kb());
        let peaks =
            Vec::from_iter((1..=self.members).map(|node| self.process(node).map_or("–".into(), peak)));
        let lag = self.fleet.lock().longest_turn;
        let cells = [
            seconds(took),
            ms(quantile(latencies, 0.99)),
            ms(slowest),
            (self.term() - phase.term).to_string(),
            cpu,
            peaks.join(" / "),
            format!("{:.1}", self.client_processes().map(Process::cpu_s).sum::<f64>() - phase.client_cpu_s),
            megabytes(self.client_processes().filter_map(Process::try_memory_kb).sum()),
            format!("{} ms", lag.as_millis()),
        ];
        let [time, p99, max, elections, cpu, peaks, client_cpu, client_memory, lag] = &cells;
        self.report.log(format_args!(
            "== {name}: {time}; PUBACK p99 {p99}, max {max}; {elections} elections; nodes {cpu} s CPU, {peaks} MB; \
             clients {client_cpu} s CPU, {client_memory} MB, lag {lag}"
        ));
        self.report.phases.row(name, cells);
    }

    fn check_survivors(&mut self, phase: &Phase) {
        let name = &phase.name;
        let leases = self.leases();
        let lost = self.fleet.lock().counters.lost.clone();
        for node in (1..=self.members).filter(|node| phase.disrupts != Disrupts::Node(*node)) {
            if self.process(node).is_none() {
                self.report.fail(format!("{name}: n{node} is not running"));
                continue;
            }
            let has_lease = Metrics::scrape(self.cluster.api(node)).get("rookery_lease_valid") == 1.0;
            let lapses = leases[node - 1] - phase.leases[node - 1] + usize::from(!has_lease);
            if lapses > 0 {
                self.report.fail(format!("{name}: n{node} lost its lease {lapses} times"));
            }
            let clients = lost[node - 1] - phase.lost[node - 1];
            if clients > 0 && phase.disrupts != Disrupts::Clients {
                self.report.fail(format!("{name}: n{node} lost {clients} clients"));
            }
        }
    }
}

fn megabytes(kb: u64) -> String {
    (kb * 1024 / 1_000_000).to_string()
}

/// A node's metrics; empty if it does not answer.
struct Metrics(String);

impl Metrics {
    fn scrape(api: SocketAddr) -> Self {
        Metrics(http::get(api, "/metrics").map(|(_, text)| text).unwrap_or_default())
    }

    fn get(&self, name: &str) -> f64 {
        http::metric(&self.0, name).unwrap_or(0.0)
    }

    fn summary(&self) -> String {
        if self.0.is_empty() {
            return "no answer".to_owned();
        }
        format!(
            "{:.0} MB{}{}, overload {}, {} wills",
            self.get("rookery_memory_bytes") / 1e6,
            if self.get("rookery_leader") == 1.0 { ", leader" } else { "" },
            if self.get("rookery_lease_valid") == 1.0 { "" } else { ", no lease" },
            self.get("rookery_overload_level"),
            self.get("rookery_wills_published_total"),
        )
    }
}

fn print_progress(began: Instant, fleet: Handle, apis: Vec<SocketAddr>) -> Worker<()> {
    Worker::spawn(move |stop| {
        while wait::within(PROGRESS_INTERVAL, || stop.is_requested().then_some(())).is_none() {
            let nodes = Vec::from_iter(apis.iter().map(|api| Metrics::scrape(*api).summary())).join(" | ");
            let fleet = fleet.lock();
            let now = fleet.counters.clone();
            let awaited = fleet.wills.awaited;
            drop(fleet);
            let errors = now.errors.iter().map(|((what, code), count)| format!(", {count} {what} {code:#x}"));
            log(
                began,
                format_args!(
                    "ready {:?}, lost {:?}, {} failed attempts; {} acked, {} unacked, {} delivered; \
                     {awaited} wills due{} | {nodes}",
                    now.ready,
                    now.lost,
                    now.failed_attempts,
                    now.acknowledged,
                    now.unacknowledged,
                    now.delivered,
                    String::from_iter(errors),
                ),
            );
        }
    })
}
