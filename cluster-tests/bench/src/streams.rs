//! How fast streams are read: by live readers, the recent history of one topic, and a full replay beside other clients.

use std::io;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use cluster_tests::cluster::Cluster;
use cluster_tests::load::{Engine, Job, Shape, Steady, StreamHistory, WARM_UP};
use cluster_tests::mqtt::Transport;
use cluster_tests::report::{Table, ms, quantile, seconds, short, thousands};
use cluster_tests::{fresh, http};
use serde_json::json;

use super::results::{Metric, Ratio, Results};
use super::workloads::percentiles;
use super::{Failures, Output, at_least, duration};

const NODES: usize = 3;
const STREAM: &str = "telemetry";
const MESSAGES_PER_TOPIC: usize = 50;
/// The topics of the small stream. `history` reads that many in each stream and round.
const FEW_TOPICS: usize = 100;
/// The time for a topic's history in the large stream, relative to the small one.
const HISTORY_FACTOR: f64 = 2.0;
/// The p99 latency of live readers, relative to that of plain subscriptions.
const LIVE_FACTOR: f64 = 2.0;
const REPLAY_PER_S_MIN: f64 = 300_000.0;
const BYSTANDERS: usize = 24;
const BYSTANDERS_PER_S: u32 = 1_000;
const BYSTANDER_P99_MAX: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The latency of many live readers of one stream, and of as many plain subscriptions.
    Live,
    /// The time to get the last 50 messages of one topic, in a large stream and in a small one.
    History,
    /// The rate at which one client reads the large stream, and the latency of other clients meanwhile.
    Replay,
}

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a message is lost or out of order, or a figure misses its target.")]
pub struct Args {
    /// All by default. The large stream is filled once.
    parts: Vec<Part>,
    /// Topics in the large stream, with 50 messages each.
    #[arg(long, default_value_t = 100_000, value_parser = at_least(FEW_TOPICS as u64))]
    topics: usize,
    #[arg(long, default_value_t = 200, value_parser = at_least(16))]
    payload_bytes: usize,
    /// Subscribers in `live`.
    #[arg(long, default_value_t = 1_000, value_parser = at_least(1))]
    readers: usize,
    /// Messages per second in `live`. Each goes to every subscriber.
    #[arg(long, default_value_t = 200, value_parser = at_least(1))]
    rate: usize,
    /// Length of each measurement of `live`.
    #[arg(long, default_value = "2", value_parser = duration)]
    seconds: Duration,
    /// Rounds of `live` and `history`. With more than three, the history of the small stream is cached.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    rounds: usize,
    #[command(flatten)]
    output: Output,
}

/// The tables so far, and the targets that were missed.
#[derive(Default)]
struct Report {
    text: String,
    failures: Vec<String>,
}

impl Report {
    /// Adds the tables of a comparison, in which the latency in `row` may grow by `factor` from one column to the other.
    fn compare(&mut self, results: &Results, [base, column]: [&str; 2], row: &str, factor: f64) {
        let ratio = Ratio::new("ratio", column, &[base]);
        if let Some(ratio) = results.ratio(Metric::Latency, row, &ratio).filter(|ratio| *ratio > factor) {
            self.failures.push(format!("{row}: the ratio is {ratio:.2}, above {factor}"));
        }
        self.text += &results.tables(&[base, column], &[ratio]);
    }
}

/// Starts a cluster whose stream records the topics below [`STREAM`].
fn start_cluster() -> io::Result<Cluster> {
    let cluster = Cluster::start(NODES);
    let request = json!({ "name": STREAM, "filters": [format!("{STREAM}/#")] });
    match http::post(cluster.api(1), "/api/v1/streams", &request.to_string())? {
        (200..300, _) => Ok(cluster),
        (status, body) => Err(io::Error::other(format!("cannot create the stream: {status} {body}"))),
    }
}

/// A cluster with one stream.
struct Filled {
    cluster: Cluster,
    contents: StreamHistory<'static>,
}

impl Filled {
    fn start(topics: usize, payload_bytes: usize) -> io::Result<Self> {
        let cluster = start_cluster()?;
        let contents =
            StreamHistory { stream: STREAM, topics, messages_per_topic: MESSAGES_PER_TOPIC, payload_bytes };
        let start = Instant::now();
        contents.publish(cluster.mqtt(1))?;
        let (messages, time) = (contents.messages(), start.elapsed());
        eprintln!(
            "{} messages of {payload_bytes} B on {} topics acknowledged in {} ({}/s)",
            thousands(messages as u64),
            thousands(topics as u64),
            seconds(time),
            short(messages as f64 / time.as_secs_f64())
        );
        Ok(Self { cluster, contents })
    }
}

pub fn run(args: &Args) -> Failures {
    let mut report = Report::default();
    if let Err(error) = measure(args, &mut report) {
        report.failures.push(error.to_string());
    }
    args.output.with_failures("streams", report.text.trim_end().to_owned() + "\n", report.failures)
}

fn measure(args: &Args, report: &mut Report) -> io::Result<()> {
    let has = |part| args.parts.is_empty() || args.parts.contains(&part);
    if has(Part::Live)
        && let Err(error) = live(args, report)
    {
        report.failures.push(format!("live readers: {error}"));
    }
    if has(Part::History) || has(Part::Replay) {
        let large = Filled::start(args.topics, args.payload_bytes)?;
        if has(Part::History) {
            history(&large, args.rounds, report)?;
        }
        if has(Part::Replay) {
            replay(&large, report)?;
        }
    }
    Ok(())
}

fn live(args: &Args, report: &mut Report) -> io::Result<()> {
    let cluster = start_cluster()?;
    let columns = ["plain subscriptions", "stream readers"];
    let title = format!("{} live subscribers, {} messages/s", thousands(args.readers as u64), args.rate);
    let mut results = Results::default();
    for turn in (0..args.rounds).flat_map(|round| [round % 2, 1 - round % 2]) {
        // The stream records the messages in both cases, so only the delivery differs.
        let mut engine = Engine::connect(Job {
            subscribe_at: cluster.mqtt_all().into_iter().map(Transport::from).collect(),
            payload_bytes: args.payload_bytes,
            rate: Some(args.rate),
            topic_root: format!("{STREAM}/{}", fresh("live")),
            filter_prefix: if turn == 0 { String::new() } else { format!("$stream/{STREAM}/") },
            ..Job::new(Shape::FanOut(args.readers), 1, cluster.mqtt(1))
        })?;
        engine.drive(WARM_UP)?;
        let cpu_us = engine.measure(args.seconds, &cluster.pids())?.cpu_us();
        engine.finish()?;
        let latencies = [("p50", 0.5), ("p99", 0.99)].map(|(name, share)| {
            (Metric::Latency, format!("{title}, {name}"), engine.latency(share).as_secs_f64() * 1e3)
        });
        results.add(columns[turn], latencies.into_iter().chain([(Metric::Cpu, title.clone(), cpu_us)]));
    }
    report.compare(&results, columns, &format!("{title}, p99"), LIVE_FACTOR);
    Ok(())
}

fn history(large: &Filled, rounds: usize, report: &mut Report) -> io::Result<()> {
    // In the same cluster, the small stream would share the large one's index and its cost.
    let small = Filled::start(FEW_TOPICS, large.contents.payload_bytes)?;
    let stored = |side: &Filled| thousands(side.contents.messages() as u64);
    let columns = [format!("small stream ({})", stored(&small)), format!("large stream ({})", stored(large))];
    let title = format!("`last:{MESSAGES_PER_TOPIC}` of one topic");
    let mut results = Results::default();
    for round in 0..rounds {
        let mut sides = [(&small, Vec::new()), (large, Vec::new())];
        for sample in 0..FEW_TOPICS {
            for (Filled { cluster, contents }, times) in &mut sides {
                // Each round reads a topic on another node, which has not cached it.
                let (topic, node) = (sample * contents.topics / FEW_TOPICS, 1 + (sample + round) % NODES);
                times.push(contents.read_topic(cluster.mqtt(node), topic)?);
            }
        }
        for (column, (_, times)) in columns.iter().zip(sides) {
            results.add(column, percentiles(Metric::Latency, &title, &times));
        }
    }
    report.compare(
        &results,
        columns.each_ref().map(String::as_str),
        &format!("{title}, p50"),
        HISTORY_FACTOR,
    );
    Ok(())
}

fn replay(Filled { cluster, contents }: &Filled, Report { text, failures }: &mut Report) -> io::Result<()> {
    let bystanders = Steady::start(&cluster.mqtt_all(), BYSTANDERS, BYSTANDERS_PER_S)?;
    let headings = ["time", "messages/s", "latency of other clients: p50", "p99", "max"];
    let mut table = Table::new("Full replay", headings);
    for qos in [0, 1] {
        let (latencies, time) = bystanders.during(|| contents.replay(cluster.mqtt(NODES), qos));
        let time = time?;
        let per_s = contents.messages() as f64 / time.as_secs_f64();
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| quantile(&latencies, share));
        table.row(format!("QoS {qos}"), [seconds(time), short(per_s), ms(p50), ms(p99), ms(max)]);
        if per_s < REPLAY_PER_S_MIN {
            failures.push(format!("QoS {qos}: the replay delivers {} messages/s", short(per_s)));
        }
        if p99 > BYSTANDER_P99_MAX {
            failures.push(format!("QoS {qos}: the p99 latency of other clients is {}", ms(p99)));
        }
    }
    *text += &format!("{table}\n");
    Ok(())
}
