//! What stored messages cost while nobody reads them: idle CPU, restart time and memory, in a small and a large store.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::backlog::{allocated_bytes, connect, resume};
use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::load::{Publisher, Sessions};
use cluster_tests::mqtt::{self, Client, Options, Publish, Version};
use cluster_tests::report::{Table, mb, median, seconds, short, thousands};
use cluster_tests::{fresh, http, wait};
use serde_json::{Value, json};

use super::restarts::force_snapshot;
use super::usage::{self, Start};
use super::{Failures, Output, at_least, duration};

const STREAM: &str = "upkeep";
/// Idle CPU and restart time of the large store, relative to the small one.
const FACTOR_MAX: f64 = 2.0;
/// Messages after the last snapshot, in both stores. Otherwise the length of each log would decide the restart time.
const REPLAYED: usize = 100_000;
/// Messages between two lines of progress.
const CHUNK: usize = 5_000_000;
const TRICKLE_INTERVAL: Duration = Duration::from_millis(100);
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

type Stop = fn(&mut Cluster);

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a message is lost, or idle CPU or restart time more than doubles.")]
pub struct Args {
    /// Messages in the small store.
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least(1))]
    few: usize,
    /// Messages in the large store.
    #[arg(long, default_value_t = 100_000_000, value_parser = at_least(1))]
    many: usize,
    /// Offline sessions, each with a topic of its own. Every message is in a stream and in the backlog of one of them.
    #[arg(long, default_value_t = 1_000, value_parser = at_least(1))]
    sessions: usize,
    /// Restarts of each kind.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    rounds: usize,
    /// Length of the idle measurement, and of its warm-up, in which the small store finishes its scrub.
    #[arg(long, default_value = "60", value_parser = duration)]
    seconds: Duration,
    #[command(flatten)]
    fill: usage::Fill,
    #[command(flatten)]
    output: Output,
}

/// One node. The payload of message `n` is `n`, and its topic that of session `n % session_count`.
struct Store {
    cluster: Cluster,
    sessions: Sessions,
    session_count: usize,
    messages: usize,
}

impl Store {
    fn fill(args: &Args, messages: usize) -> io::Result<Self> {
        let setup = Setup { settings: args.fill.set.clone(), ..Setup::default() };
        let cluster = Cluster::set_up(1, setup).map_err(io::Error::other)?;
        let sessions = Sessions {
            prefix: STREAM.into(),
            ..Sessions::of_devices(cluster.mqtt_all(), args.fill.parallel)
        };
        sessions.make(0..args.sessions)?;
        let this = Self { cluster, sessions, session_count: args.sessions, messages };
        this.declare_stream(None)?;

        let began = Instant::now();
        let snapshot_at = messages.saturating_sub(REPLAYED.min(args.few));
        for start in (0..snapshot_at).step_by(CHUNK) {
            let end = snapshot_at.min(start + CHUNK);
            this.publish(start..end)?;
            let rate = short(end as f64 / began.elapsed().as_secs_f64());
            eprintln!("{} messages after {} ({rate}/s)", thousands(end as u64), seconds(began.elapsed()));
        }
        force_snapshot(&this.cluster)?;
        this.publish(snapshot_at..messages)?;
        Ok(this)
    }

    fn declare_stream(&self, max_bytes: Option<u64>) -> io::Result<()> {
        let request = json!({ "filters": [format!("{STREAM}/#")], "max_bytes": max_bytes });
        match http::put(self.cluster.api(1), &format!("/api/v1/streams/{STREAM}"), &request.to_string())? {
            (200..300, _) => Ok(()),
            (status, body) => Err(io::Error::other(format!("cannot declare the stream: {status} {body}"))),
        }
    }

    fn stream_field(&self, name: &str) -> io::Result<u64> {
        let (_, body) = http::get(self.cluster.api(1), &format!("/api/v1/streams/{STREAM}"))?;
        let value = serde_json::from_str::<Value>(&body)?[name].as_u64();
        value.ok_or_else(|| io::Error::other(format!("the stream has no {name}: {body}")))
    }

    fn publish(&self, numbers: Range<usize>) -> io::Result<()> {
        let mut publisher = Publisher::new(&self.cluster.mqtt_all());
        publisher.publish(numbers, |out, number, id| {
            let topic = self.sessions.topic(number % self.session_count);
            let payload = (number as u64).to_be_bytes().to_vec();
            let message = Publish { topic, payload, qos: 1, id, ..Publish::default() };
            out.extend_from_slice(&mqtt::publish(Version::V311, &message));
        })?;
        match publisher.resent_count() {
            0 => Ok(()),
            count => Err(io::Error::other(format!(
                "the node dropped the publisher with {count} messages in flight"
            ))),
        }
    }

    /// The median time to ready in seconds, and the last start.
    fn restart(&mut self, rounds: usize, stop: Stop) -> (f64, Start) {
        let restart = |_| {
            stop(&mut self.cluster);
            let began = usage::spawn(&mut self.cluster, 1);
            Start::measure(&mut self.cluster, 1, began)
        };
        let mut starts: Vec<_> = (0..rounds).map(restart).collect();
        let ready_s = median(starts.iter().map(|start| start.ready.as_secs_f64()));
        (ready_s, starts.pop().expect("at least one round"))
    }

    /// Reads the first and the last message of the stream, and the whole backlog that ends with the last one.
    fn read_back(&self) -> io::Result<()> {
        let last = self.messages - 1;
        for (start, number) in [("earliest", 0), ("last:1", last)] {
            let mut reader = connect(self.cluster.mqtt(1), &Options::v5(&fresh("reader")));
            reader.subscribe(&[(&format!("$stream/{STREAM}@{start}"), 1)]).map_err(io::Error::other)?;
            expect(&mut reader, number)?;
        }
        let session = last % self.session_count;
        let mut device = resume(self.cluster.mqtt(1), &self.sessions.options(session));
        (session..self.messages)
            .step_by(self.session_count)
            .try_for_each(|number| expect(&mut device, number))
    }

    fn process(&self) -> Process {
        Process(self.cluster.pid(1))
    }
}

fn expect(client: &mut Client, number: usize) -> io::Result<()> {
    match client.recv(RECEIVE_TIMEOUT) {
        Ok(message) if message.payload == (number as u64).to_be_bytes() => Ok(()),
        other => Err(io::Error::other(format!("expected message {number}, got {other:?}"))),
    }
}

/// The CPU use of each node, in percent of a core, while each new message pushes the oldest out of the stream.
fn idle_cpu(stores: &[Store; 2], time: Duration) -> io::Result<[f64; 2]> {
    for store in stores {
        store.declare_stream(Some(store.stream_field("bytes")?))?;
    }
    let mut clients = stores.each_ref().map(|store| connect(store.cluster.mqtt(1), &Options::v5("trickle")));
    let topic = stores[0].sessions.topic(0);
    let mut trickle = || {
        let began = Instant::now();
        while began.elapsed() < time {
            for client in &mut clients {
                client.publish(&topic, [0; 8], 1).map_err(io::Error::other)?;
            }
            wait::pass(TRICKLE_INTERVAL);
        }
        io::Result::Ok(began.elapsed())
    };
    trickle()?;
    let before = stores.each_ref().map(|store| store.process().cpu_s());
    let elapsed = trickle()?;
    let percent = [0, 1].map(|i| (stores[i].process().cpu_s() - before[i]) / elapsed.as_secs_f64() * 100.0);
    for store in stores {
        if store.stream_field("first_offset")? == 0 {
            return Err(io::Error::other("retention has removed nothing, so no collection was measured"));
        }
    }
    Ok(percent)
}

pub fn run(args: &Args) -> Failures {
    let mut stores = [Store::fill(args, args.few)?, Store::fill(args, args.many)?];
    let columns = [thousands(args.few as u64), thousands(args.many as u64), "ratio".to_owned()];
    let mut table = Table::new("Stored messages", columns);
    let mut failures = Vec::new();
    let mut row = |title: &str, [few, many]: [f64; 2], show: fn(f64) -> String, factor_max: Option<f64>| {
        let ratio = many / few.max(f64::EPSILON);
        table.row(title, [show(few), show(many), format!("{ratio:.2}")]);
        if factor_max.is_some_and(|max| ratio > max) {
            failures.push(format!("{title}: the ratio is {ratio:.2}"));
        }
    };
    let as_mb = |bytes: f64| mb(bytes as u64);
    let as_seconds = |time| seconds(Duration::from_secs_f64(time));

    let store_bytes =
        |store: &mut Store| allocated_bytes(&store.cluster.node(1).data_dir().join("messages")) as f64;
    row("message store on disk", stores.each_mut().map(store_bytes), as_mb, None);
    let stops: [(&str, Stop); 2] =
        [("SIGKILL", |cluster| cluster.kill9(1)), ("SIGTERM", |cluster| cluster.node(1).stop())];
    for (signal, stop) in stops {
        let starts = stores.each_mut().map(|store| store.restart(args.rounds, stop));
        let ready_s = starts.each_ref().map(|(ready_s, _)| *ready_s);
        row(&format!("time to ready after {signal}"), ready_s, as_seconds, Some(FACTOR_MAX));
        let peak_bytes = starts.each_ref().map(|(_, start)| start.peak_bytes as f64);
        row(&format!("peak memory after {signal}"), peak_bytes, as_mb, None);
    }
    stores.iter().try_for_each(Store::read_back)?;
    row(
        "idle CPU, of one core",
        idle_cpu(&stores, args.seconds)?,
        |cpu| format!("{cpu:.2} %"),
        Some(FACTOR_MAX),
    );
    let processes = stores.each_ref().map(Store::process);
    row("idle memory", processes.map(|process| process.memory_kb() as f64 * 1024.0), as_mb, None);
    row(
        "open descriptors",
        processes.map(|process| process.descriptors() as f64),
        |count| count.to_string(),
        None,
    );
    args.output.with_failures("upkeep", table, failures)
}
