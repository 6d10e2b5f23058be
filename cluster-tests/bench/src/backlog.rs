//! What backlogs cost: one offline session with millions of messages, and a million offline sessions with one filter.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use cluster_tests::attack::Process;
use cluster_tests::backlog::{allocated_bytes, connect};
use cluster_tests::cluster::Cluster;
use cluster_tests::load::{Sequence, Sessions};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::report::{Table, as_printed, mb, median, ms, quantile, seconds, short, thousands};
use cluster_tests::{fresh, wait};

use super::{Failures, Output, at_least, duration};

const NODES: usize = 3;
const MEMORY_GROWTH_MAX_BYTES: u64 = 64_000_000;
/// A node's disk usage may be this multiple of the payloads, plus a constant for the log.
const DISK_FACTOR: f64 = 1.5;
const DISK_EXTRA_BYTES: u64 = 300_000_000;
const READY_MAX: Duration = Duration::from_secs(10);
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// CPU time of a publish to many sessions, relative to one to few.
const CPU_FACTOR: f64 = 2.0;
const PUBACK_P99_MAX: Duration = Duration::from_millis(50);
/// Clients that create sessions concurrently. Their commands share log entries.
const PARALLEL: usize = 512;
const FILTER: &str = "fleet/commands";

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Memory, disk usage and restart time with a long backlog for one session.
    Depth,
    /// CPU time of a publish to few and to many offline sessions, and another client's PUBACK latency meanwhile.
    FanOut,
}

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a message is lost or out of order, or a figure exceeds its limit.")]
pub struct Args {
    /// Both by default.
    parts: Vec<Part>,
    /// Messages in the backlog of `depth`.
    #[arg(long, default_value_t = 10_000_000, value_parser = at_least(1))]
    messages: usize,
    #[arg(long, default_value_t = 200, value_parser = at_least(8))]
    payload_bytes: usize,
    /// Offline sessions in the smaller cluster of `fan-out`.
    #[arg(long, default_value_t = 10_000, value_parser = at_least(1))]
    few: usize,
    /// Offline sessions in the larger one.
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least(1))]
    many: usize,
    /// Rounds in which the two clusters take turns.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    rounds: usize,
    /// Length of each measurement of `fan-out`.
    #[arg(long, default_value = "3", value_parser = duration)]
    seconds: Duration,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Failures {
    let (mut text, mut failures) = (String::new(), Vec::new());
    for part in if args.parts.is_empty() { Part::value_variants() } else { &args.parts } {
        let missed = match part {
            Part::Depth => depth(args, &mut text),
            Part::FanOut => fan_out(args, &mut text),
        };
        failures.extend(missed.unwrap_or_else(|error| vec![error.to_string()]));
    }
    args.output.with_failures("backlog", text, failures)
}

fn anonymous_bytes(pids: &[u32]) -> Vec<u64> {
    pids.iter().map(|pid| Process(*pid).memory_kb() * 1024).collect()
}

/// Runs `work`, and returns its result with the peak growth of each process's anonymous memory over `before`. The kernel
/// records only the peak of all resident memory, which includes mapped files, so this samples.
fn with_peak_growth<T: Send>(pids: &[u32], before: &[u64], work: impl FnOnce() -> T + Send) -> (T, Vec<u64>) {
    std::thread::scope(|scope| {
        let (work, mut peaks) = (scope.spawn(work), vec![0; pids.len()]);
        loop {
            for ((peak, now), before) in peaks.iter_mut().zip(anonymous_bytes(pids)).zip(before) {
                *peak = now.saturating_sub(*before).max(*peak);
            }
            if work.is_finished() {
                return (work.join().expect("the load does not panic"), peaks);
            }
            wait::pass(Duration::from_millis(50));
        }
    })
}

fn timed(work: impl FnOnce() -> io::Result<()>) -> io::Result<Duration> {
    let start = Instant::now();
    work().map(|()| start.elapsed())
}

/// The time from `start` until each node is ready.
fn ready_times(cluster: &mut Cluster, start: Instant) -> Vec<Duration> {
    let mut times = [None; NODES];
    wait::eventually("all nodes are ready", READY_TIMEOUT, || {
        for (i, time) in (1..).zip(&mut times) {
            *time = time.or_else(|| cluster.node(i).answers("/readyz").then(|| start.elapsed()));
        }
        times.into_iter().collect()
    })
}

fn offline_sessions(cluster: &Cluster, count: usize, filter: &str) -> io::Result<Sessions> {
    let (brokers, prefix) = (cluster.mqtt_all(), fresh("offline"));
    let sessions = Sessions { brokers, prefix, expiry_s: 86_400, parallel: PARALLEL };
    sessions.make_subscribed(0..count, |_| vec![filter.to_owned()])?;
    Ok(sessions)
}

fn depth(&Args { messages, payload_bytes, .. }: &Args, text: &mut String) -> Failures {
    let mut cluster = Cluster::start(NODES);
    let client_id = offline_sessions(&cluster, 1, FILTER)?.client_id(0);
    let sequence = Sequence { topic: FILTER, messages, payload_bytes };
    let (first, last, pids) = (cluster.mqtt(1), cluster.mqtt(NODES), cluster.pids());
    let before = anonymous_bytes(&pids);
    let rate =
        |time: Duration| format!("{} ({}/s)", seconds(time), short(messages as f64 / time.as_secs_f64()));

    let (time, publishing) = with_peak_growth(&pids, &before, || timed(|| sequence.publish(first)));
    *text += &format!(
        "{} messages of {payload_bytes} B were acknowledged in {}.\n",
        thousands(messages as u64),
        rate(time?)
    );
    (1..=NODES).for_each(|i| cluster.kill9(i));
    let disk: Vec<u64> = (1..=NODES).map(|i| allocated_bytes(&cluster.node(i).data_dir())).collect();

    let start = Instant::now();
    (1..=NODES).for_each(|i| cluster.node(i).spawn());
    let pids = cluster.pids();
    let (ready, restarting) = with_peak_growth(&pids, &before, || ready_times(&mut cluster, start));
    let (time, draining) = with_peak_growth(&pids, &before, || timed(|| sequence.receive(last, &client_id)));

    let mut failures = Vec::new();
    match time {
        Ok(time) => {
            *text += &format!("After SIGKILL of all nodes, all arrived in order in {}.\n", rate(time))
        }
        Err(error) => failures.push(error.to_string()),
    }
    let mut table = Table::new("Per node", (1..=NODES).map(|i| format!("n{i}")));
    let mut check = |title: &str, values: &[u64], limit: u64, show: &dyn Fn(u64) -> String| {
        table.row(title, values.iter().map(|value| show(*value)));
        let worst = quantile(values, 1.0);
        failures.extend((worst > limit).then(|| format!("{title}: {} exceeds {}", show(worst), show(limit))));
    };
    for (phase, growth) in [("publishing", publishing), ("restarting", restarting), ("draining", draining)] {
        check(&format!("peak growth of RssAnon, {phase}"), &growth, MEMORY_GROWTH_MAX_BYTES, &mb);
    }
    let payloads = (messages * payload_bytes) as f64;
    let disk_max = (DISK_FACTOR * payloads) as u64 + DISK_EXTRA_BYTES;
    check("disk usage (÷ payloads)", &disk, disk_max, &|bytes| {
        format!("{} ({:.2})", mb(bytes), bytes as f64 / payloads)
    });
    let ready_ms: Vec<u64> = ready.iter().map(|time| time.as_millis() as u64).collect();
    check("time to ready", &ready_ms, READY_MAX.as_millis() as u64, &|ms| seconds(Duration::from_millis(ms)));
    *text += &format!("\n{table}\n");
    Ok(failures)
}

/// A cluster whose offline sessions all subscribe to [`FILTER`], and its samples.
struct FanOut {
    cluster: Cluster,
    sessions: usize,
    /// CPU seconds of all nodes per publish, for each round.
    cpu_s: Vec<f64>,
    bystander_latencies: Vec<Duration>,
}

impl FanOut {
    /// The bystander's messages go through the log too, where they would wait behind a slow entry.
    const BYSTANDER_TOPIC: &str = "bystander";

    fn start(sessions: usize) -> io::Result<Self> {
        let cluster = Cluster::start_with(NODES, "[limits]\naccept_rate = 0\n");
        let time = timed(|| offline_sessions(&cluster, sessions, FILTER).map(drop))?;
        eprintln!("{} offline sessions created in {}", thousands(sessions as u64), seconds(time));
        offline_sessions(&cluster, 1, Self::BYSTANDER_TOPIC)?;
        Ok(FanOut { cluster, sessions, cpu_s: Vec::new(), bystander_latencies: Vec::new() })
    }

    /// CPU time is measured without the bystander, whose publishes would dilute the difference.
    fn measure(&mut self, time: Duration, payload: &[u8]) -> io::Result<()> {
        let client = |i| connect(self.cluster.mqtt(i), &Options::v5(&fresh("publisher")));
        let (mut publisher, mut bystander) = (client(1), client(2));
        let mut publish_all = || {
            let (start, mut count) = (Instant::now(), 0_u32);
            while start.elapsed() < time {
                publish(&mut publisher, FILTER, payload)?;
                count += 1;
            }
            io::Result::Ok(count)
        };
        // Unlike `CpuTimer`, this includes threads that end meanwhile, such as those for blocking I/O.
        let cpu_s = || self.cluster.pids().into_iter().map(|pid| Process(pid).cpu_s()).sum::<f64>();
        let before = cpu_s();
        let count = publish_all()?;
        self.cpu_s.push((cpu_s() - before) / f64::from(count));

        let is_done = AtomicBool::new(false);
        let latencies = std::thread::scope(|scope| {
            let probe = scope.spawn(|| {
                let mut latencies = Vec::new();
                while !is_done.load(Ordering::Relaxed) {
                    latencies.push(timed(|| publish(&mut bystander, Self::BYSTANDER_TOPIC, payload))?);
                    wait::pause();
                }
                Ok(latencies)
            });
            let published = publish_all();
            is_done.store(true, Ordering::Relaxed);
            published.and(probe.join().expect("the bystander does not panic"))
        })?;
        self.bystander_latencies.extend(latencies);
        Ok(())
    }
}

fn publish(client: &mut Client, topic: &str, payload: &[u8]) -> io::Result<()> {
    match client.publish(topic, payload, 1) {
        Ok(0) => Ok(()),
        other => Err(io::Error::other(format!("a publish to {topic} failed: {other:?}"))),
    }
}

fn fan_out(args: &Args, text: &mut String) -> Failures {
    let mut sides = [FanOut::start(args.few)?, FanOut::start(args.many)?];
    let payload = vec![b'.'; args.payload_bytes];
    for turn in (0..args.rounds).flat_map(|round| [round % 2, 1 - round % 2]) {
        sides[turn].measure(args.seconds, &payload)?;
    }
    let headings = ["CPU of all nodes per publish", "PUBACK of another client: p50", "p99", "max"];
    let (mut table, mut failures) = (Table::new("Offline sessions", headings), Vec::new());
    for side in &sides {
        let cpu = format!("{} µs", short(median(side.cpu_s.iter().copied()) * 1e6));
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| quantile(&side.bystander_latencies, share));
        let sessions = thousands(side.sessions as u64);
        table.row(&sessions, [cpu, ms(p50), ms(p99), ms(max)]);
        if p99 > PUBACK_P99_MAX {
            failures.push(format!("{sessions} sessions: the p99 PUBACK latency is {}", ms(p99)));
        }
    }
    let [few, many] = sides.each_ref().map(|side| as_printed(median(side.cpu_s.iter().copied()) * 1e6));
    // With a short measurement, the CPU time can round to zero.
    let ratio = many / few.max(f64::EPSILON);
    *text += &format!(
        "{table}\nThe ratio of the CPU times is {ratio:.2}; they are medians of {} rounds.\n",
        args.rounds
    );
    if ratio > CPU_FACTOR {
        failures.push(format!("a publish to many sessions takes {ratio:.2} times the CPU of one to few"));
    }
    Ok(failures)
}
