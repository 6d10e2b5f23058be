//! Compares Rookery with other brokers, with an older build, and with itself under other conditions.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

use clap::ValueEnum;
use cluster_tests::cluster::{Setup, binary};
use cluster_tests::faults::SlowDisk;
use cluster_tests::load::{Shape, Subscribed};
use cluster_tests::report::{median, seconds};

use super::brokers::{Broker, NATS, NATS_FSYNC, Peer, on_slow_disk};
use super::results::{Lifetime, Metric, ROOKERY, Ratio, Results, Start, baseline_of};
use super::workloads::{Placement, Publish, STEADY_RATE, UNSUBSCRIBED_ROW, Workload};
use super::{Failures, Output, at_least, duration, links, rabbitmq};

pub const DEFAULT_PEERS: &[&str] = &["mosquitto", "nats-server", "rabbitmq-server"];
const FAN_IN: Shape = Shape::FanIn(100);
const PAIRS: Shape = Shape::Pairs(500);
const SCATTER: Shape = Shape::Scatter(100, 200);
const IDLE_BUDGET_BYTES: f64 = 600.0;
const FSYNC_DELAY: Duration = Duration::from_millis(2);
/// The share of the [`SCATTER`] throughput that group commit must keep on the slow disk.
const SLOW_DISK_RATIO_MIN: f64 = 0.7;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Persistent sessions on three nodes, also with 2 ms added to every fsync.
    Durable,
    /// Throughput and CPU per message, one node.
    Messages,
    /// CPU and latency of connecting, one node.
    Connects,
    /// Memory of an idle connection.
    Memory,
    /// Cross-node messages and connects on three nodes.
    Cluster,
    /// Messages and memory over WebSocket and TLS.
    Transports,
    /// PUBACK and SUBACK on three nodes, one request at a time. Not on a page.
    Requests,
    /// Bulk publishers on a follower, and the latency of other clients on it, with and without a link delay.
    Links,
}

#[derive(clap::Args)]
pub struct Beside {
    /// Other brokers: mosquitto, nats-server, rabbitmq-server, rumqttd, flashmq or rmqttd, each with an optional =PROGRAM; or NAME=COMMAND, in which
    /// {port} is the MQTT port and {folder} a temporary directory. The first four are installed on demand. [default: the first three]
    #[arg(long, num_args = 0.., value_name = "BROKER")]
    pub beside: Option<Vec<String>>,
}

impl Beside {
    pub fn parse(&self, defaults: &[&str]) -> io::Result<Vec<Peer>> {
        match &self.beside {
            Some(peers) => peers.iter().map(|text| Peer::parse(text)).collect(),
            None => defaults.iter().copied().map(Peer::parse).collect(),
        }
    }
}

#[derive(clap::Args)]
#[command(after_help = "To measure one cell in a few seconds:
  bench compare durable --only '200 offline' --column Rookery --rounds 1 --seconds 2

Exit code 1: Rookery fails a workload, another broker delivers more, an idle connection costs more than 600 B, or the slow
disk costs more than 30 % of the throughput.")]
pub struct Args {
    /// All of them by default.
    parts: Vec<Part>,
    #[command(flatten)]
    peers: Beside,
    /// Another build of Rookery. Other brokers then run only if --beside names them.
    #[arg(long, value_name = "BINARY", conflicts_with = "write")]
    baseline: Option<PathBuf>,
    /// Only the workloads whose title contains this text. Repeatable. A drain is part of the workload that fills its sessions.
    #[arg(long, value_name = "TEXT", conflicts_with = "write")]
    only: Vec<String>,
    /// Only the column with this heading, such as Rookery or "Rookery, slow disk", and its baseline. Repeatable.
    #[arg(long, value_name = "HEADING", conflicts_with = "write")]
    column: Vec<String>,
    /// A setting of Rookery. The page shows the defaults.
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "write")]
    set: Vec<String>,
    /// Rounds in which all brokers take turns.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    rounds: usize,
    /// Length of each measurement. [default: 30 in `durable`, which must include snapshots and flushes; otherwise 1]
    #[arg(long, value_parser = duration)]
    seconds: Option<Duration>,
    /// Offline sessions of the fleet in `durable`.
    #[arg(long, default_value_t = 300_000, value_parser = at_least(1))]
    sessions: usize,
    /// Idle connections whose memory is measured; a third of them in `transports`.
    #[arg(long, default_value_t = 9_000, value_parser = at_least(3))]
    connections: usize,
    /// One short round, as a smoke test; by default against mosquitto.
    #[arg(long, conflicts_with = "write")]
    quick: bool,
    /// Write the figures of every round to this file, after each part.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Args {
    fn has_column(&self, name: &str) -> bool {
        self.column.is_empty() || self.column.iter().any(|column| column == name)
    }

    /// Connects need the idle load, which is subtracted from theirs.
    fn has_workload(&self, workload: Workload) -> bool {
        let needs_idle = |text: &String| matches!(workload, Workload::Idle) && text.contains("connects");
        self.only.is_empty()
            || self.only.iter().any(|text| workload.title().contains(text) || needs_idle(text))
    }
}

pub fn run(mut args: Args) -> Failures {
    if args.quick {
        (args.rounds, args.seconds) = (1, Some(Duration::from_millis(100)));
        (args.connections, args.sessions) = (500, 500);
    }
    let peers = args.peers.parse(match (&args.baseline, args.quick) {
        (Some(_), _) => &[],
        (None, true) => &["mosquitto"],
        (None, false) => DEFAULT_PEERS,
    })?;
    let disk = SlowDisk::new(FSYNC_DELAY)?;
    let (mut failures, mut json) = (Vec::new(), serde_json::Map::new());
    for &part in
        Part::value_variants().iter().filter(|part| args.parts.is_empty() || args.parts.contains(part))
    {
        let peers: Vec<&Peer> = peers.iter().filter(|peer| part.includes(peer)).collect();
        let length = args.seconds.unwrap_or(Duration::from_secs(if part == Part::Durable { 30 } else { 1 }));
        let mut workloads = part.workloads(&args);
        workloads.retain(|workload| args.has_workload(*workload));
        let starts = contenders(part, &peers, &disk, &args)?;
        let results = Results::collect(
            &starts,
            &workloads,
            args.rounds,
            part.lifetime(),
            |workload, broker, so_far| {
                if is_on_slow_disk(&broker.name) && !runs_on_slow_disk(*workload, broker) {
                    return Ok(Vec::new());
                }
                let began = Instant::now();
                let samples = workload.measure(broker, so_far, length);
                eprintln!("{}: {} took {}", broker.name, workload.title(), seconds(began.elapsed()));
                samples.map_err(|error| io::Error::other(format!("{}: {error}", workload.title())))
            },
        );

        let versions = peers.iter().map(|peer| peer.version()).collect::<io::Result<Vec<_>>>()?;
        let beside =
            if versions.is_empty() { String::new() } else { format!(", against {}", versions.join(" and ")) };
        let (rounds, length_s) = (args.rounds, length.as_secs_f64());
        let text = format!("{rounds} rounds of {length_s} s{beside}.\n\n{}", tables(&results, &peers));
        let name = part.to_possible_value().expect("not hidden").get_name().to_owned();
        Output { write: args.output.write && part != Part::Requests, ..args.output }.section(&name, &text)?;
        json.insert(name, serde_json::json!(results));
        args.json.iter().try_for_each(|file| fs::write(file, serde_json::to_string(&json)?))?;
        // A quick run only shows that everything works, and two builds are often equally fast.
        if !args.quick && args.baseline.is_none() {
            failures.extend(missed_targets(&results, &peers));
        }
        if results.has_rookery_failed {
            failures.extend(results.errors);
        }
    }
    Ok(failures)
}

fn is_on_slow_disk(column: &str) -> bool {
    column.contains(&on_slow_disk(""))
}

/// NATS stalls for longer than the load generator waits when it has hundreds of sessions on a slow disk.
fn runs_on_slow_disk(workload: Workload, broker: &Broker) -> bool {
    let Workload::Publish(publish) = workload else { return false };
    let has_shape = publish.shape == Shape::Pairs(1) || (broker.is_rookery && publish.shape == SCATTER);
    has_shape && publish.subscribed == Subscribed::Away && publish.rate.is_none()
}

fn to_best(peers: &[&Peer]) -> Ratio {
    Ratio::new("Rookery ÷ best", ROOKERY, &Vec::from_iter(peers.iter().map(|peer| peer.name.as_str())))
}

fn to_fast_disk() -> Ratio {
    Ratio::new("÷ fast disk", &on_slow_disk(ROOKERY), &[ROOKERY])
}

fn tables(results: &Results, peers: &[&Peer]) -> String {
    let mut ratios = if peers.iter().any(|peer| peer.is_durable()) {
        vec![
            Ratio::new("÷ NATS", ROOKERY, &[NATS]),
            Ratio::new("÷ NATS, fsync", ROOKERY, &[NATS_FSYNC]),
            Ratio::new("÷ RabbitMQ", ROOKERY, &[rabbitmq::NAME]),
            Ratio::new("÷ NATS, fsync", &on_slow_disk(ROOKERY), &[&on_slow_disk(NATS_FSYNC)]),
        ]
    } else {
        vec![to_best(peers)]
    };
    ratios.push(to_fast_disk());
    let brokers = results.brokers();
    ratios.extend(
        brokers.iter().map(|name| Ratio::new(&format!("{name} ÷ baseline"), name, &[&baseline_of(name)])),
    );
    let (slow, fast): (Vec<&str>, Vec<&str>) =
        brokers.iter().copied().partition(|name| is_on_slow_disk(name));
    let mut text = results.tables(&fast, &ratios);
    if !slow.is_empty() {
        text += &format!("With {} ms added to every fsync:\n\n", FSYNC_DELAY.as_millis());
        text += &results.tables(&slow, &ratios);
    }
    text + &results.notes()
}

fn missed_targets(results: &Results, peers: &[&Peer]) -> Vec<String> {
    let mut missed = Vec::new();
    for row in results.rows(Metric::Speed, &[ROOKERY]) {
        let below = |ratio, min| results.ratio(Metric::Speed, row, &ratio).filter(|ratio| *ratio < min);
        if let Some(ratio) = below(to_best(peers), 1.0) {
            missed.push(format!("{row}: {ratio:.2} of the best other broker's throughput"));
        }
        if let Some(ratio) = below(to_fast_disk(), SLOW_DISK_RATIO_MIN).filter(|_| row.contains("offline")) {
            missed.push(format!("{row}: the slow disk leaves {ratio:.2} of the throughput"));
        }
    }
    let bytes = median(results.values(Metric::Memory, UNSUBSCRIBED_ROW, ROOKERY));
    missed.extend((bytes > IDLE_BUDGET_BYTES).then(|| format!("an idle connection costs {bytes:.0} B")));
    missed
}

fn contenders<'a>(
    part: Part,
    peers: &[&Peer],
    disk: &SlowDisk,
    args: &'a Args,
) -> io::Result<Vec<Start<'a>>> {
    let mut starts: Vec<Start<'a>> = Vec::new();
    for &peer in peers {
        let mut variants = vec![peer.clone()];
        if peer.name == NATS {
            // With its defaults, NATS does not wait for the disk, so a slow one would change nothing.
            variants.extend([peer.with_fsync(), peer.with_fsync().on_slow_disk(disk)?]);
        }
        for peer in variants.into_iter().filter(|peer| args.has_column(&peer.name)) {
            starts.push(Box::new(move || peer.start()));
        }
    }
    // The columns of Rookery, each with the index of its transport.
    let columns: Vec<(String, usize)> = match part {
        Part::Durable => vec![(ROOKERY.into(), 0), (on_slow_disk(ROOKERY), 0)],
        Part::Transports => {
            vec![("WebSocket".into(), 1), ("TLS".into(), 2)]
        }
        _ => vec![(ROOKERY.into(), 0)],
    };
    for (name, transport) in columns.into_iter().filter(|(name, _)| args.has_column(name)) {
        let baseline = args.baseline.iter().map(|program| (baseline_of(&name), program.clone()));
        for (name, program) in baseline.chain([(name.clone(), binary())]) {
            let program = if is_on_slow_disk(&name) { disk.wrap(&program)? } else { program };
            starts.push(Box::new(move || {
                let (binary, settings) = (Some(program.clone()), args.set.clone());
                let setup = Setup { binary, settings, linked: part == Part::Links, ..Setup::default() };
                Broker::rookery(&name, part.nodes(), transport, setup)
            }));
        }
    }
    Ok(starts)
}

impl Part {
    fn nodes(self) -> usize {
        match self {
            Part::Messages | Part::Connects | Part::Memory | Part::Transports => 1,
            Part::Durable | Part::Cluster | Part::Requests | Part::Links => 3,
        }
    }

    fn includes(self, peer: &Peer) -> bool {
        match self {
            Part::Durable => peer.is_durable(),
            Part::Transports | Part::Links => false,
            _ => !peer.is_durable() && peer.nodes == self.nodes(),
        }
    }

    /// Persistent sessions stay, and a broker keeps the memory of earlier connections.
    fn lifetime(self) -> Lifetime {
        match self {
            Part::Durable | Part::Memory | Part::Transports | Part::Links => Lifetime::Round,
            Part::Messages | Part::Connects | Part::Cluster | Part::Requests => Lifetime::Run,
        }
    }

    fn workloads(self, &Args { connections, sessions, .. }: &Args) -> Vec<Workload> {
        let steady = |rate| Publish { rate: Some(rate), ..Publish::new(PAIRS, 1) };
        match self {
            // The 200 sessions come last: NATS keeps a Raft group for each, even when it is idle.
            Part::Durable => [
                (Shape::Pairs(1), Subscribed::Away, Placement::Leader, None),
                (Shape::Pairs(1), Subscribed::Away, Placement::Follower, None),
                (Shape::Pairs(1), Subscribed::Persistent, Placement::Leader, None),
                (Shape::Pairs(8), Subscribed::Away, Placement::Leader, None),
                (FAN_IN, Subscribed::Persistent, Placement::Spread, None),
                (SCATTER, Subscribed::Away, Placement::Spread, None),
                (SCATTER, Subscribed::Away, Placement::Spread, Some(STEADY_RATE)),
            ]
            .into_iter()
            .map(|(shape, subscribed, placement, rate)| {
                Workload::Publish(Publish { shape, qos: 1, rate, subscribed, placement })
            })
            .chain([Workload::Fleet(sessions)])
            .collect(),
            Part::Messages => [(FAN_IN, 0), (FAN_IN, 1), (Shape::FanOut(1_000), 1), (PAIRS, 1), (PAIRS, 2)]
                .map(|(shape, qos)| Publish::new(shape, qos))
                .into_iter()
                .chain([steady(5_000)])
                .map(Workload::Publish)
                .collect(),
            // Idle comes first: its load is subtracted from that of the connects.
            Part::Connects => {
                [Workload::Idle].into_iter().chain([200, 1_000, 5_000].map(Workload::Connect)).collect()
            }
            Part::Memory => vec![Workload::Memory(connections)],
            // Some clusters are busy for a while after their start, so Idle follows the messages.
            Part::Cluster => [Publish::new(FAN_IN, 1), Publish::new(PAIRS, 1), steady(1_000)]
                .map(|publish| Workload::Publish(Publish { placement: Placement::CrossNode, ..publish }))
                .into_iter()
                .chain([Workload::Idle, Workload::Connect(1_000)])
                .collect(),
            // Memory needs a new process.
            Part::Transports => {
                vec![Workload::Memory(connections / 3), Workload::Publish(Publish::new(FAN_IN, 1))]
            }
            Part::Requests => vec![Workload::Requests],
            Part::Links => links::ROUND_TRIPS.map(Workload::Bulk).into(),
        }
    }
}
