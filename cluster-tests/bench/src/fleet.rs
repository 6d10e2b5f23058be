//! Millions of offline devices with a queued message each, on three nodes, one of which is killed, restarted and then
//! given an empty disk.

use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use cluster_tests::attack::Process;
use cluster_tests::backlog::allocated_bytes;
use cluster_tests::cluster::{Cluster, Setup, cli};
use cluster_tests::load::{PAYLOAD, Probe, Publisher, Sessions};
use cluster_tests::mqtt::{self, Client, Publish, Version};
use cluster_tests::report::{Table, mb, ms, quantile, seconds, thousands};
use cluster_tests::wait;

use super::usage::{self, START_TIMEOUT, metric};
use super::{Failures, Output, at_least, duration};

const NODES: [usize; 3] = [1, 2, 3];
/// The bystander's node, which is never killed.
const SURVIVOR: usize = 1;
/// Length of the phases in which the benchmark only watches.
const QUIET: Duration = Duration::from_secs(5);
/// Sessions or messages between two lines of progress.
const CHUNK: usize = 100_000;
/// Devices of the sample that are connected at the same time.
const SAMPLE_THREADS: usize = 32;
const SAMPLE_ATTEMPTS: usize = 5;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Published to each device of the sample before it reconnects: what precedes it is that device's whole queue.
const END_MARKER: &[u8] = b"end";

#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 3_000_000, value_parser = at_least(1))]
    sessions: usize,
    /// Stop creating sessions after this many seconds, and continue with those that exist.
    #[arg(long, value_parser = duration)]
    fill_seconds: Option<Duration>,
    /// Create the sessions on one node, and then add the other two, which copy them by snapshot. Takes less CPU.
    #[arg(long)]
    grow: bool,
    /// Size of the message that is queued for each session.
    #[arg(long, default_value_t = PAYLOAD, value_parser = at_least(16))]
    payload_bytes: usize,
    /// Devices that reconnect at the end.
    #[arg(long, default_value_t = 10_000, value_parser = at_least(1))]
    sample: usize,
    #[command(flatten)]
    fill: usage::Fill,
    #[command(flatten)]
    output: Output,
}

struct Scenario<'a> {
    args: &'a Args,
    cluster: Cluster,
    devices: Sessions,
    /// The sessions that exist.
    count: usize,
    publisher: Publisher,
    table: Table,
    /// Memory of each node without sessions.
    empty_bytes: [u64; 3],
}

pub fn run(args: &Args) -> Failures {
    let setup = Setup { settings: args.fill.set.clone(), ..Setup::default() };
    let mut cluster =
        Cluster::set_up(if args.grow { 1 } else { NODES.len() }, setup).map_err(io::Error::other)?;
    let probe = Probe::start(cluster.mqtt(SURVIVOR)).map_err(|error| io::Error::other(error.to_string()))?;
    let brokers = cluster.mqtt_all();
    while cluster.len() < NODES.len() {
        cluster.spawn_another();
    }
    let mut scenario = Scenario {
        args,
        devices: Sessions::of_devices(brokers, args.fill.parallel),
        count: 0,
        publisher: Publisher::new(&cluster.mqtt_all()),
        table: Table::default(),
        empty_bytes: NODES.map(|i| Process(cluster.pid(i)).memory_kb() * 1024),
        cluster,
    };
    scenario.table.report("memory per node, empty", scenario.empty_bytes.map(mb).join(" / "));
    scenario.phase(&probe, "creating the sessions", Scenario::create_sessions)?;
    if args.grow {
        scenario.phase(&probe, "two nodes join", |scenario| {
            for node in [2, 3] {
                scenario.join(&format!("n{node} joins"), node, Instant::now());
            }
        });
        scenario.devices.brokers = scenario.cluster.mqtt_all();
    }
    scenario.report_sizes("without messages");
    scenario.phase(&probe, "queueing the messages", Scenario::queue_messages)?;
    scenario.report_sizes("with a message each");
    scenario.phase(&probe, "idle", |_| wait::pass(QUIET));

    let victim = scenario.cluster.follower(&[SURVIVOR]);
    scenario.table.report("killed node", format!("n{victim}, a follower"));
    scenario.phase(&probe, "a node is killed", |scenario| {
        scenario.cluster.kill9(victim);
        wait::pass(QUIET);
    });
    scenario.phase(&probe, "it restarts", |scenario| scenario.restart(victim));
    scenario.phase(&probe, "its disk is replaced", |scenario| scenario.replace_disk(victim))?;
    let mut failures = scenario.phase(&probe, "the sample reconnects", Scenario::check_sample)?;
    drop(probe);

    for i in NODES {
        // The bystander publishes to one more session.
        let sessions = metric(&scenario.cluster, i, "rookery_persistent_sessions") - 1.0;
        failures.extend((sessions != scenario.count as f64).then(|| format!("n{i} has {sessions} sessions")));
    }
    if scenario.count < args.sessions {
        failures.push(format!("only {} sessions were created in time", scenario.count));
    }
    args.output.with_failures("fleet", scenario.table, failures)
}

impl Scenario<'_> {
    fn phase<T>(&mut self, probe: &Probe, name: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        let (latencies, result) = probe.during(|| work(self));
        let quantiles = [0.5, 0.99, 1.0].map(|share| ms(quantile(&latencies, share))).join(" / ");
        self.table.report(format!("bystander's PUBACK, {name}: p50 / p99 / max"), quantiles);
        result
    }

    /// Runs `work`, which returns the number of items it handled, and reports its time and each node's CPU per item.
    fn timed(&mut self, item: &str, work: impl FnOnce(&mut Self) -> io::Result<usize>) -> io::Result<()> {
        let pids = [self.cluster.pids(), vec![std::process::id()]].concat();
        let cpu_s = || Vec::from_iter(pids.iter().map(|pid| Process(*pid).cpu_s()));
        let (began, before) = (Instant::now(), cpu_s());
        let count = work(self)?;
        self.table.report(format!("time for {} {item}s", thousands(count as u64)), seconds(began.elapsed()));
        let each = |(after, before): (f64, f64)| format!("{:.0} µs", (after - before) * 1e6 / count as f64);
        let cpu = Vec::from_iter(cpu_s().into_iter().zip(before).map(each));
        self.table.report(format!("CPU per {item}: nodes / load generator"), cpu.join(" / "));
        Ok(())
    }

    fn create_sessions(&mut self) -> io::Result<()> {
        self.timed("session", |this| {
            this.count = usage::create_devices(&this.devices, this.args.sessions, this.args.fill_seconds)?;
            Ok(this.count)
        })
    }

    fn queue_messages(&mut self) -> io::Result<()> {
        self.timed("message", |this| {
            let (devices, bytes, began) = (&this.devices, this.args.payload_bytes, Instant::now());
            for first in (0..this.count).step_by(CHUNK) {
                let end = this.count.min(first + CHUNK);
                this.publisher.publish(first..end, |out, number, id| {
                    encode(out, devices.command_topic(number), payload(number, bytes), id);
                })?;
                eprintln!("{end} messages after {}", seconds(began.elapsed()));
            }
            Ok(this.count)
        })?;
        self.table.report("messages resent after a lost connection", self.publisher.resent_count());
        Ok(())
    }

    fn report_sizes(&mut self, state: &str) {
        usage::settle(&self.cluster, &NODES);
        let processes = NODES.map(|i| Process(self.cluster.pid(i)));
        let resident = processes.map(|process| process.memory_kb() * 1024);
        let each = NODES.map(|i| resident[i - 1].saturating_sub(self.empty_bytes[i - 1]) / self.count as u64);
        let dirs = NODES.map(|i| self.cluster.node(i).data_dir());
        let rows = [
            ("memory per node", resident.map(mb)),
            ("memory per session", each.map(|bytes| format!("{bytes} B"))),
            ("peak memory", processes.map(|process| mb(process.take_peak_kb() * 1024))),
            ("last snapshot", NODES.map(|i| mb(metric(&self.cluster, i, "rookery_snapshot_bytes") as u64))),
            ("data directory", dirs.map(|dir| mb(allocated_bytes(&dir)))),
        ];
        for (what, values) in rows {
            self.table.report(format!("{what}, {state}"), values.join(" / "));
        }
    }

    fn restart(&mut self, victim: usize) {
        self.table.report("restart: snapshot / Raft log on disk", usage::stored(&mut self.cluster, victim));
        let began = usage::spawn(&mut self.cluster, victim);
        self.report_start("restart", victim, began);
    }

    fn replace_disk(&mut self, victim: usize) -> io::Result<()> {
        let name = self.cluster.node(victim).name.clone();
        self.cluster.kill9(victim);
        fs::remove_dir_all(self.cluster.node(victim).data_dir())?;
        let api = self.cluster.api(SURVIVOR);
        wait::eventually("the old member to be forgotten", START_TIMEOUT, || {
            let said = cli::forget(api, &name);
            eprint!("{}", said.stderr);
            // 3: an attempt that timed out has succeeded.
            matches!(said.code, Some(0 | 3)).then_some(())
        });
        let began = usage::spawn(&mut self.cluster, victim);
        self.cluster.node(victim).wait_live();
        self.join("new disk", victim, began);
        wait::eventually("the stored messages to be copied", START_TIMEOUT, || {
            wait::pass(Duration::from_millis(100));
            (metric(&self.cluster, victim, "rookery_backlog_missing_messages") == 0.0).then_some(())
        });
        let bytes = allocated_bytes(&self.cluster.node(victim).data_dir());
        self.table.report("new disk: data directory", mb(bytes));
        Ok(())
    }

    /// Joins a running node without data to the cluster.
    fn join(&mut self, title: &str, node: usize, began: Instant) {
        let (token, seed) = (cli::token(self.cluster.api(SURVIVOR)), self.cluster.node(SURVIVOR).peer());
        let said = cli::try_join(self.cluster.api(node), seed, &token);
        // The node keeps catching up if the command stops waiting for it.
        if said.code != Some(0) {
            self.table
                .report(format!("{title}: `cluster join` failed"), said.stderr.trim().replace('\n', " "));
        }
        self.report_start(title, node, began);
    }

    fn report_start(&mut self, title: &str, node: usize, began: Instant) {
        let start = usage::Start::measure(&mut self.cluster, node, began);
        for (what, value) in start.rows() {
            self.table.report(format!("{title}: {what}"), value);
        }
        let received = metric(&self.cluster, node, "rookery_snapshots_received_total");
        self.table.report(format!("{title}: snapshots received"), received);
    }

    fn check_sample(&mut self) -> Failures {
        let size = self.args.sample.min(self.count);
        // Evenly spread, with an offset so that a stride of a multiple of three still covers all kinds of devices.
        let stride = self.count / size;
        let sample = Vec::from_iter((0..size).map(|k| k * stride + k % stride));
        let (devices, resent) = (&self.devices, std::mem::take(&mut self.publisher.resent));
        // This publisher's connection may have been to the killed node, or idle for minutes.
        Publisher::new(&devices.brokers).publish(0..size, |out, k, id| {
            encode(out, devices.command_topic(sample[k]), END_MARKER.to_vec(), id);
        })?;
        let (began, payload_bytes) = (Instant::now(), self.args.payload_bytes);
        let check = |number: usize| {
            let broker = |attempt: usize| devices.brokers[(number / 3 + attempt) % devices.brokers.len()];
            let mut queue = read_queue(devices, number, broker(0));
            for attempt in 1..SAMPLE_ATTEMPTS {
                queue = queue.or_else(|_| {
                    wait::pass(Duration::from_secs(1));
                    read_queue(devices, number, broker(attempt))
                });
            }
            let expected = (devices.command_topic(number), payload(number, payload_bytes));
            let copies = 1..=1 + resent.iter().filter(|range| range.contains(&number)).count();
            match queue {
                Ok(Some(got)) if copies.contains(&got.len()) && got.iter().all(|m| *m == expected) => None,
                other => Some(format!("device {number} got {other:?}")),
            }
        };
        let wrong: Vec<String> = thread::scope(|scope| {
            let parts = sample.chunks(size.div_ceil(SAMPLE_THREADS));
            // A thread gives up at its first failure, which may have taken several timeouts.
            let threads =
                Vec::from_iter(parts.map(|part| scope.spawn(|| part.iter().find_map(|n| check(*n)))));
            threads.into_iter().filter_map(|thread| thread.join().expect("a device does not panic")).collect()
        });
        let verdict = if wrong.is_empty() { "all" } else { "not all" };
        self.table.report(
            format!("of {} sampled devices, got exactly their message", thousands(size as u64)),
            format!("{verdict}, in {}", seconds(began.elapsed())),
        );
        Ok(wrong)
    }
}

fn payload(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = vec![b'.'; bytes];
    payload[..8].copy_from_slice(&(number as u64).to_be_bytes());
    payload
}

fn encode(out: &mut Vec<u8>, topic: String, payload: Vec<u8>, id: u16) {
    let message = Publish { topic, payload, qos: 1, id, ..Publish::default() };
    out.extend_from_slice(&mqtt::publish(Version::V311, &message));
}

/// Topics and payloads.
type Queue = Vec<(String, Vec<u8>)>;

/// The messages before the end marker; `None` if the session is gone. Acknowledges nothing, so it can be repeated.
fn read_queue(devices: &Sessions, number: usize, broker: SocketAddr) -> mqtt::Result<Option<Queue>> {
    let mut client = Client::connect(broker, &devices.options(number))?;
    if !client.session_present {
        return Ok(None);
    }
    client.auto_ack = false;
    let mut queue = Queue::new();
    loop {
        let message = client.recv(DELIVERY_TIMEOUT)?;
        if message.payload == END_MARKER {
            return Ok(Some(queue));
        }
        queue.push((message.topic, message.payload));
    }
}
