//! How fast a large stream is read: the recent history of one topic, and a full replay beside other clients.

use std::io;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use serde_json::json;

use super::{Failures, at_least};
use crate::cluster::Cluster;
use crate::http;
use crate::load::{Steady, StreamHistory};
use crate::report::{Table, environment, median, ms, quantile, seconds, short, thousands};

const NODES: usize = 3;
const STREAM: &str = "telemetry";
const MESSAGES_PER_TOPIC: usize = 50;
/// The topics of the small stream. `history` reads that many in each stream, each once, so that no read is cached.
const FEW_TOPICS: usize = 100;
/// The time for a topic's history in the large stream, relative to the small one.
const HISTORY_FACTOR: f64 = 2.0;
const REPLAY_PER_S_MIN: f64 = 300_000.0;
const BYSTANDERS: usize = 24;
const BYSTANDERS_PER_S: u32 = 1_000;
const BYSTANDER_P99_MAX: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The time to get the last 50 messages of one topic, in a large stream and in a small one.
    History,
    /// The rate at which one client reads the large stream, and the latency of other clients meanwhile.
    Replay,
}

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a message is lost or out of order, or a figure misses its target.")]
pub struct Args {
    /// Both by default. The stream is filled once.
    parts: Vec<Part>,
    /// Topics in the large stream, with 50 messages each.
    #[arg(long, default_value_t = 100_000, value_parser = at_least(FEW_TOPICS as u64))]
    topics: usize,
    #[arg(long, default_value_t = 200, value_parser = at_least(8))]
    payload_bytes: usize,
}

/// A cluster with one stream.
struct Filled {
    cluster: Cluster,
    contents: StreamHistory<'static>,
}

impl Filled {
    fn start(topics: usize, payload_bytes: usize) -> io::Result<Self> {
        let cluster = Cluster::start(NODES);
        let request = json!({ "name": STREAM, "filters": [format!("{STREAM}/#")] });
        let (status, body) = http::post(cluster.api(1), "/api/v1/streams", &request.to_string())?;
        if !(200..300).contains(&status) {
            return Err(io::Error::other(format!("cannot create the stream: {status} {body}")));
        }
        let contents =
            StreamHistory { stream: STREAM, topics, messages_per_topic: MESSAGES_PER_TOPIC, payload_bytes };
        let start = Instant::now();
        contents.publish(cluster.mqtt(1))?;
        let (messages, time) = (contents.messages(), start.elapsed());
        println!(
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
    print!("{}", environment()?);
    let large = Filled::start(args.topics, args.payload_bytes)?;
    let mut failures = Vec::new();
    for part in if args.parts.is_empty() { Part::value_variants() } else { &args.parts } {
        failures.extend(match part {
            Part::History => history(&large)?,
            Part::Replay => replay(&large)?,
        });
    }
    Ok(failures)
}

fn history(large: &Filled) -> Failures {
    // In the same cluster, the small stream would share the large one's index and its cost.
    let small = Filled::start(FEW_TOPICS, large.contents.payload_bytes)?;
    let mut sides = [(&small, Vec::new()), (large, Vec::new())];
    for sample in 0..FEW_TOPICS {
        for (Filled { cluster, contents }, times) in &mut sides {
            let topic = sample * contents.topics / FEW_TOPICS;
            times.push(contents.read_topic(cluster.mqtt(1 + sample % NODES), topic)?);
        }
    }
    let mut table = Table::new("messages in the stream", ["last 50 of a topic: p50", "p99", "max"]);
    for (side, times) in &sides {
        table.row(
            thousands(side.contents.messages() as u64),
            [0.5, 0.99, 1.0].map(|q| ms(quantile(times, q))),
        );
    }
    let [in_small, in_large] = sides.map(|(_, times)| median(times));
    let ratio = in_large.div_duration_f64(in_small);
    let result = format!("a topic's history takes {ratio:.2} times as long in the large stream");
    println!("\n{table}\nBy the medians of {FEW_TOPICS} topics, {result}.");
    Ok(Vec::from_iter((ratio > HISTORY_FACTOR).then_some(result)))
}

fn replay(Filled { cluster, contents }: &Filled) -> Failures {
    let bystanders = Steady::start(&cluster.mqtt_all(), BYSTANDERS, BYSTANDERS_PER_S)?;
    let headings = ["time", "messages/s", "latency of other clients: p50", "p99", "max"];
    let (mut table, mut failures) = (Table::new("full replay", headings), Vec::new());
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
    println!("\n{table}");
    Ok(failures)
}
