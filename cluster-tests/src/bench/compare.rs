//! Compares Rookery with other brokers, with an older build, and with itself under other settings.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

use clap::ValueEnum;

use super::brokers::{Broker, Peer};
use super::results::{METRICS, Metric, ROOKERY, Results, Sample, Start, THREE_NODES, baseline_of};
use super::{Failures, Output, at_least, duration, links};
use crate::attack::Process;
use crate::cluster::Setup;
use crate::load::{self, CpuTimer, Fleet, Idle, Job, Shape, Subscribed};
use crate::mqtt::{Client, Options};
use crate::report::{median, quantile, thousands};
use crate::{fresh, wait};

const FAN_IN: Shape = Shape::FanIn(100);
const PAIRS: Shape = Shape::Pairs(500);
/// The payload of messages for persistent sessions, whose cost depends on it more than that of the others.
const DURABLE_PAYLOAD: usize = 200;
const MAX_CONNECTS: usize = 5_000;
/// Time for a broker to finish its work for clients that have connected, and again for those that have left.
const SETTLE_TIME: Duration = Duration::from_millis(750);
/// The quietest of these samples counts: some brokers are still busy with the previous workload.
const IDLE_SAMPLES: usize = 4;
const IDLE_ROW: &str = "no clients";
const UNSUBSCRIBED_ROW: &str = "without a subscription";
const IDLE_BUDGET_BYTES: f64 = 600.0;
/// Sequential requests of each kind in a round.
const REQUESTS: usize = 200;
const IN_MEMORY: Option<&str> = Some("listeners.tcp.durability=memory");
/// The columns of [`Part::Durable`]: name, nodes, transport and a setting.
const DURABLE: [(&str, usize, usize, Option<&str>); 4] = [
    ("one node", 1, 0, None),
    ("one node, memory", 1, 0, IN_MEMORY),
    (THREE_NODES, 3, 0, None),
    ("three nodes, memory", 3, 0, IN_MEMORY),
];

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Throughput and CPU per message, same node.
    Messages,
    /// CPU and latency of connecting, same node.
    Connects,
    /// Memory of an idle connection.
    Memory,
    /// Messages and connects on three nodes.
    Cluster,
    /// PUBACK and SUBACK on three nodes, one request at a time. Not on the page.
    Requests,
    /// Messages for persistent sessions, by cluster size and durability.
    Durable,
    /// Bulk publishers on a follower, and the latency of other clients on it, with and without a link delay.
    Links,
    /// Messages and memory over TCP, WebSocket and TLS.
    Transports,
}

#[derive(clap::Args)]
#[command(
    after_help = "Exit code 1: an idle connection costs more than 600 B, or another broker delivers more."
)]
pub struct Args {
    /// All of them by default.
    parts: Vec<Part>,
    /// Other brokers: mosquitto, rumqttd, nats-server, flashmq or rmqttd, each with an optional =PROGRAM; or NAME=COMMAND, in which
    /// {port} is the MQTT port and {folder} a temporary directory. [default: the first three, which are installed]
    #[arg(long, num_args = 0.., value_name = "BROKER")]
    beside: Option<Vec<String>>,
    /// Another build of Rookery. Other brokers then run only if --beside names them.
    #[arg(long, value_name = "BINARY", conflicts_with = "write")]
    baseline: Option<PathBuf>,
    /// Only this column of `durable`, such as "three nodes".
    #[arg(long, value_name = "COLUMN", value_parser = DURABLE.map(|(name, ..)| name), conflicts_with = "write")]
    only: Option<String>,
    /// A setting of Rookery. The page shows the defaults.
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "write")]
    set: Vec<String>,
    /// Rounds in which all brokers take turns.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    rounds: usize,
    /// Length of each measurement.
    #[arg(long, default_value = "2.5", value_parser = duration)]
    seconds: Duration,
    /// Idle connections whose memory is measured.
    #[arg(long, default_value_t = 9_000, value_parser = at_least(1))]
    connections: usize,
    /// One short round against mosquitto, as a smoke test.
    #[arg(long, conflicts_with = "write")]
    quick: bool,
    /// Write the figures of every round to this file, after each part.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy)]
struct Publish {
    shape: Shape,
    qos: u8,
    rate: Option<usize>,
    subscribed: Subscribed,
    /// In a cluster: whether publishers and subscribers are on different nodes.
    across: Option<bool>,
}

#[derive(Clone, Copy)]
enum Workload {
    Publish(Publish),
    /// Clients per second.
    Connect(usize),
    Idle,
    Memory,
    Requests,
    /// Bulk publishers at this round-trip time between the nodes.
    Bulk(Duration),
}

pub fn run(mut args: Args) -> Failures {
    if args.quick {
        (args.rounds, args.seconds, args.connections) = (1, Duration::from_millis(100), 500);
    }
    let defaults = match (&args.baseline, args.quick) {
        (Some(_), _) => vec![],
        (None, true) => vec!["mosquitto".into()],
        (None, false) => vec!["mosquitto".into(), "rumqttd".into(), "nats-server".into()],
    };
    let peers = args.beside.as_ref().unwrap_or(&defaults).iter().map(|text| Peer::parse(text));
    let peers = peers.collect::<io::Result<Vec<_>>>()?;
    let (mut failures, mut json) = (Vec::new(), serde_json::Map::new());
    for &part in
        Part::value_variants().iter().filter(|part| args.parts.is_empty() || args.parts.contains(part))
    {
        let (nodes, suffix) = match part {
            Part::Messages | Part::Connects | Part::Memory => (1, ""),
            Part::Cluster | Part::Requests => (3, ", three nodes"),
            Part::Durable => (0, ", persistent sessions"),
            Part::Links => (0, ", through a follower"),
            Part::Transports => (0, ", by transport"),
        };
        let takes_part =
            |peer: &&Peer| if peer.is_durable() { part == Part::Durable } else { peer.nodes == nodes };
        let peers: Vec<&Peer> = peers.iter().filter(takes_part).collect();
        // Persistent sessions stay, and a broker keeps the memory of earlier connections.
        let restart = matches!(part, Part::Memory | Part::Durable | Part::Links | Part::Transports);
        let starts = contenders(part, nodes, &peers, &args);
        let results =
            Results::collect(&starts, &workloads(part), args.rounds, restart, |workload, broker, so_far| {
                measure(*workload, broker, so_far, &args)
            })?;

        let versions = peers.iter().map(|peer| peer.version()).collect::<io::Result<Vec<_>>>()?;
        let beside =
            if versions.is_empty() { String::new() } else { format!(", against {}", versions.join(", ")) };
        let mut text =
            format!("{} rounds of {} s each{beside}.\n\n", args.rounds, args.seconds.as_secs_f64());
        for (metric, title, plot) in
            METRICS.into_iter().filter(|(metric, ..)| !results.rows(*metric).is_empty())
        {
            text += &format!("### {title}{suffix}\n\n");
            if let Some(plot) = plot.filter(|_| nodes == 1) {
                text += &args.output.plot(plot, title, results.medians(metric))?;
            }
            text += &format!("{}\n", results.table(metric));
        }
        let name = part.to_possible_value().expect("not hidden").get_name().to_owned();
        Output { write: args.output.write && part != Part::Requests }.section(&name, &text)?;
        json.insert(name, serde_json::json!(results));
        args.json.iter().try_for_each(|file| fs::write(file, serde_json::to_string(&json)?))?;
        // A quick run only shows that everything works, and two builds are often equally fast.
        if nodes == 1 && !args.quick && args.baseline.is_none() {
            failures.extend(exceeded(&results));
        }
    }
    Ok(failures)
}

fn exceeded(results: &Results) -> Vec<String> {
    let slower = results.rows(Metric::Speed).into_iter().filter_map(|row| {
        let ratio = results.ratio(Metric::Speed, row).filter(|ratio| *ratio < 1.0)?;
        Some(format!("{row}: {ratio:.2} of the best other broker's throughput"))
    });
    let bytes = median(results.values(Metric::Memory, UNSUBSCRIBED_ROW, ROOKERY));
    slower
        .chain((bytes > IDLE_BUDGET_BYTES).then(|| format!("an idle connection costs {bytes:.0} B")))
        .collect()
}

fn contenders<'a>(part: Part, nodes: usize, peers: &[&'a Peer], args: &'a Args) -> Vec<Start<'a>> {
    // The columns of Rookery: name, nodes, transport and a setting.
    let variants = match part {
        Part::Durable => DURABLE
            .into_iter()
            .filter(|(name, ..)| args.only.as_ref().is_none_or(|only| only == name))
            .collect(),
        Part::Transports => (0..)
            .zip(["TCP", "WebSocket", "TLS", "WebSocket over TLS"])
            .map(|(i, name)| (name, 1, i, None))
            .collect(),
        Part::Links => vec![(ROOKERY, 3, 0, None)],
        _ => vec![(ROOKERY, nodes, 0, None)],
    };
    let mut starts: Vec<Start<'a>> =
        peers.iter().map(|&peer| Box::new(|| peer.start()) as Start<'a>).collect();
    for (name, nodes, transport, setting) in variants {
        let baseline = args.baseline.iter().map(|binary| (baseline_of(name), Some(binary.clone())));
        for (name, binary) in baseline.chain([(name.to_owned(), None)]) {
            starts.push(Box::new(move || {
                let settings = args.set.iter().cloned().chain(setting.map(String::from)).collect();
                let linked = part == Part::Links;
                let setup = Setup { binary: binary.clone(), settings, linked, ..Setup::default() };
                Broker::rookery(&name, nodes, transport, setup)
            }));
        }
    }
    starts
}

fn workloads(part: Part) -> Vec<Workload> {
    let plain = |shape, qos| Publish { shape, qos, rate: None, subscribed: Subscribed::Clean, across: None };
    let both_qos = |shape| [plain(shape, 0), plain(shape, 1)];
    let steady = |rate| Publish { rate: Some(rate), ..plain(PAIRS, 1) };
    // Idle comes first: its load is subtracted from that of the connects.
    let connects =
        [Workload::Idle, Workload::Connect(200), Workload::Connect(1_000), Workload::Connect(5_000)];
    let (publishes, others): (Vec<Publish>, &[Workload]) = match part {
        Part::Messages => {
            let all = [FAN_IN, Shape::FanOut(1_000), PAIRS].into_iter().flat_map(both_qos);
            (all.chain([plain(PAIRS, 2), steady(5_000)]).collect(), &[])
        }
        Part::Connects => (vec![], &connects),
        Part::Memory => (vec![], &[Workload::Memory]),
        Part::Cluster => {
            let pairs = [plain(PAIRS, 0), plain(PAIRS, 1), steady(1_000)];
            let all = pairs
                .map(|p| (p, false))
                .into_iter()
                .chain(pairs.into_iter().chain(both_qos(FAN_IN)).map(|p| (p, true)));
            // Some clusters are busy for a while after their start, so Idle follows these.
            (all.map(|(publish, across)| Publish { across: Some(across), ..publish }).collect(), &connects)
        }
        Part::Requests => (vec![], &[Workload::Requests]),
        Part::Durable => {
            let online = [Shape::Pairs(1), PAIRS, FAN_IN].map(|shape| (shape, Subscribed::Persistent));
            let all = online.into_iter().chain([(FAN_IN, Subscribed::Away)]);
            (all.map(|(shape, subscribed)| Publish { subscribed, ..plain(shape, 1) }).collect(), &[])
        }
        Part::Links => return links::ROUND_TRIPS.map(Workload::Bulk).into(),
        Part::Transports => ([FAN_IN, PAIRS].into_iter().flat_map(both_qos).collect(), &[Workload::Memory]),
    };
    publishes.into_iter().map(Workload::Publish).chain(others.iter().copied()).collect()
}

fn measure(workload: Workload, broker: &Broker, so_far: &Results, args: &Args) -> io::Result<Vec<Sample>> {
    let nodes = broker.pids.len() as f64;
    match workload {
        Workload::Publish(publish) => publish.measure(broker, args.seconds),
        Workload::Idle => {
            let samples = [(); IDLE_SAMPLES].map(|()| {
                let cpu = CpuTimer::start(&broker.pids);
                wait::pass(args.seconds);
                cpu.cores()
            });
            Ok(vec![(Metric::Idle, IDLE_ROW.into(), quantile(&samples, 0.0) * 100.0 / nodes)])
        }
        // Clients connect to the last node; the CPU time is that of all.
        Workload::Connect(rate) => {
            let idle_percent = so_far.values(Metric::Idle, IDLE_ROW, &broker.name).pop().unwrap_or(0.0);
            let clients = ((rate as f64 * args.seconds.as_secs_f64()) as usize).clamp(1, MAX_CONNECTS);
            let cpu = CpuTimer::start(&broker.pids);
            let times = connect_and_leave(broker, broker.nodes.len() - 1, clients, rate)?;
            let cpu_us = cpu.seconds_above(idle_percent / 100.0 * nodes) * 1e6 / clients as f64;
            let title = format!("{} connects/s", thousands(rate as u64));
            Ok([&percentiles(Metric::ConnAck, &title, &times)[..], &[(Metric::Connect, title, cpu_us)]]
                .concat())
        }
        Workload::Memory => {
            // As many clients connect first, and stay: they use up what the broker has left over from its start.
            let _first = Idle::connect(broker.nodes[0], args.connections)?;
            let before = settled_memory(broker);
            let each = |row: &str| {
                (Metric::Memory, row.into(), (settled_memory(broker) - before) / args.connections as f64)
            };
            let mut clients = Idle::connect(broker.nodes[0], args.connections)?;
            let connected = each(UNSUBSCRIBED_ROW);
            clients.subscribe()?;
            Ok(vec![connected, each("with a subscription")])
        }
        Workload::Bulk(round_trip) => links::measure(broker, round_trip, args.seconds),
        Workload::Requests => requests(broker).map_err(|error| io::Error::other(error.to_string())),
    }
}

/// Connects clients to a node at a steady rate, disconnects them, and returns how long each waited for its CONNACK.
pub fn connect_and_leave(
    broker: &Broker,
    node: usize,
    clients: usize,
    rate: usize,
) -> io::Result<Vec<Duration>> {
    let fleet = Fleet::measure(broker.nodes[node].address(), clients, rate, &[])?;
    let times = fleet.latencies();
    wait::pass(SETTLE_TIME);
    drop(fleet);
    wait::pass(SETTLE_TIME);
    Ok(times)
}

pub(super) fn percentiles(metric: Metric, title: &str, times: &[Duration]) -> [Sample; 2] {
    [("p50", 0.5), ("p99", 0.99)]
        .map(|(name, share)| (metric, format!("{title}, {name}"), quantile(times, share).as_secs_f64() * 1e3))
}

/// Resident bytes after a second without change.
fn settled_memory(broker: &Broker) -> f64 {
    let (mut last_kb, mut since) = (0, Instant::now());
    while since.elapsed() < Duration::from_secs(1) {
        wait::pass(Duration::from_millis(100));
        let kb = Process(broker.pids[0]).memory_kb();
        if std::mem::replace(&mut last_kb, kb) != kb {
            since = Instant::now();
        }
    }
    last_kb as f64 * 1024.0
}

fn requests(broker: &Broker) -> crate::mqtt::Result<Vec<Sample>> {
    let [read, kept] = ["read", "kept"].map(fresh);
    let connect = |node: usize, options: Options| Client::connect(broker.nodes[node], &options);
    // Its messages fit into the socket's buffer, so it need not read them.
    let mut reader = connect(1, Options::v311(&read))?;
    reader.subscribe(&[(&read, 0)])?;
    let mut offline = connect(1, Options::v311(&kept).persistent())?;
    offline.subscribe(&[(&kept, 1)])?;
    offline.disconnect()?;
    let mut client = connect(0, Options::v311(&fresh("requests")))?;
    let mut samples = Vec::new();
    let kinds = [
        ("PUBACK, subscriber on another node", Some(&read)),
        ("PUBACK, offline persistent session", Some(&kept)),
        ("SUBACK", None),
    ];
    for (title, topic) in kinds {
        let mut times = Vec::new();
        for _ in 0..REQUESTS {
            let begin = Instant::now();
            let code = match topic {
                Some(topic) => client.publish(topic, [b'x'; load::PAYLOAD], 1)?,
                None => client.subscribe(&[("requests/+/here", 1)])?[0],
            };
            times.push(begin.elapsed());
            if code >= 0x80 {
                return Err(crate::mqtt::Error::Refused(code));
            }
            if topic.is_none() {
                client.unsubscribe(&["requests/+/here"])?;
            }
        }
        samples.extend(percentiles(Metric::Request, title, &times));
    }
    // A clean start ends the persistent session.
    connect(1, Options::v311(&kept))?.disconnect()?;
    Ok(samples)
}

impl Publish {
    fn title(self) -> String {
        let clients = match self.shape {
            Shape::FanIn(n) | Shape::Bulk(n) => format!("{n} publishers to 1 subscriber"),
            Shape::FanOut(n) => format!("1 publisher to {} subscribers", thousands(n as u64)),
            Shape::Pairs(1) => "1 pair".into(),
            Shape::Pairs(n) | Shape::Echo(n, _) => format!("{n} pairs"),
        };
        let away = if self.subscribed == Subscribed::Away { " (offline)" } else { "" };
        let nodes = self.across.map_or("", |across| if across { ", cross-node" } else { ", same node" });
        let rate = self.rate.map(|rate| format!(", {} messages/s", thousands(rate as u64)));
        format!("{clients}{away}{nodes}{}, QoS {}", rate.unwrap_or_default(), self.qos)
    }

    fn measure(self, broker: &Broker, time: Duration) -> io::Result<Vec<Sample>> {
        let Publish { shape, qos, rate, subscribed, across } = self;
        let publish_at = vec![broker.nodes[usize::from(across == Some(true))]];
        let payload_bytes = if subscribed == Subscribed::Clean { load::PAYLOAD } else { DURABLE_PAYLOAD };
        let job =
            Job { publish_at, payload_bytes, subscribed, rate, ..Job::new(shape, qos, broker.nodes[0]) };
        let title = self.title();
        let measured =
            load::run(&job, time, &broker.pids).map_err(|e| io::Error::other(format!("{title}: {e}")))?;
        let mut samples = vec![(Metric::Cpu, title.clone(), measured.cpu_us())];
        if rate.is_some() || subscribed != Subscribed::Clean {
            let times = [("p50", measured.p50_us), ("p99", measured.p99_us)];
            samples.extend(
                times.map(|(name, us)| (Metric::Latency, format!("{title}, {name}"), us as f64 / 1e3)),
            );
        }
        samples.extend(rate.is_none().then(|| (Metric::Speed, title, measured.per_second())));
        Ok(samples)
    }
}
