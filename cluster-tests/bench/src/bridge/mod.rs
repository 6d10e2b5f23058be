//! The cost of a site bridge on a cellular link, and at the center. `docs/benchmarks/resilience.md` has the method.

mod clients;
mod contender;
mod fleet;
mod idle;
mod traffic;

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{io, thread};

use cluster_tests::report::{Table, mb, seconds, thousands};

use self::contender::Contender;
use self::fleet::{HOSTS, Usage};
use self::idle::Idle;
use self::traffic::{Bytes, Traffic};
use super::brokers::Peer;
use super::{Failures, Output, at_least, duration, stdout};

const READING_INTERVAL: Duration = Duration::from_secs(1);
/// The most that a reading may take, relative to plain MQTT.
const MAX_BYTES_RATIO: f64 = 1.5;
/// The most that an idle site may use in a month, with TCP/IP headers.
const MAX_IDLE_BYTES: u64 = 25_000_000;

#[derive(clap::Args)]
pub struct Args {
    /// Another build of Rookery to compare with, such as release 0.3.
    #[arg(long, env = "ROOKERY_PREVIOUS_BIN", value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// The path of mosquitto. By default, the current release is installed.
    #[arg(long, default_value = "mosquitto", value_name = "BINARY")]
    mosquitto: String,
    /// Readings that are sent one at a time, a second apart.
    #[arg(long, default_value_t = 60, value_parser = at_least(1))]
    readings: usize,
    /// Readings in the backlog.
    #[arg(long, default_value_t = 5_000, value_parser = at_least(1))]
    backlog: usize,
    /// The period that is extrapolated to a month. It should be a multiple of every keep-alive.
    #[arg(long, default_value = "360", value_parser = duration)]
    idle_seconds: Duration,
    /// Sites of the center whose CPU and memory are measured.
    #[arg(long, default_value_t = 200, value_parser = at_least(1))]
    sites: usize,
    /// How long those sites send.
    #[arg(long, default_value_t = 30, value_parser = at_least(1))]
    load_seconds: usize,
    #[command(flatten)]
    output: Output,
}

/// Each part's results, by contender. `None`: it failed, or does not apply.
struct Results {
    traffic: Vec<Option<Traffic>>,
    idle: Vec<Option<Idle>>,
    usage: Vec<Option<Usage>>,
}

pub fn run(args: &Args) -> Failures {
    let mosquitto = Peer::parse(&format!("mosquitto={}", args.mosquitto))?;
    let mut versions = mosquitto.version()?;
    let mut contenders = vec![Contender::Rookery, Contender::Urgent];
    if let Some(baseline) = &args.baseline {
        versions += &format!("; the baseline is {}", stdout(Command::new(baseline).arg("--version"))?.trim());
        contenders.push(Contender::Baseline(baseline.clone()));
    }
    contenders.extend([Contender::Mosquitto(mosquitto.program), Contender::Plain]);

    let mut failures = Vec::new();
    let results = thread::scope(|scope| {
        // Idle sites use almost no CPU, so their period spans the other parts.
        let idle = scope.spawn(|| concurrently(&contenders, |it| idle::measure(it, args.idle_seconds)));
        let traffic = concurrently(&contenders, |it| traffic::measure(it, args));
        let traffic = sift("traffic", &contenders, traffic, &mut failures);
        let usage = contenders.iter().map(|contender| match contender {
            Contender::Urgent | Contender::Plain => None,
            Contender::Rookery | Contender::Baseline(_) | Contender::Mosquitto(_) => {
                Some(fleet::measure(contender, args))
            }
        });
        let usage = sift("center", &contenders, usage.collect(), &mut failures);
        let idle = sift("idle", &contenders, idle.join().expect("no measurement panics"), &mut failures);
        Results { traffic, idle, usage }
    });
    failures.extend(results.missed_targets(&contenders));
    let text = format!(
        "{}\nCompared with {versions}. Idle for {} s. The {} bridges share {HOSTS} site processes.\n",
        results.table(&contenders, args),
        args.idle_seconds.as_secs(),
        args.sites
    );
    args.output.with_failures("bridge", text, failures)
}

/// The outcome of one part for each contender. `None`: it does not apply.
type Outcomes<T> = Vec<Option<io::Result<T>>>;

fn concurrently<T: Send>(
    contenders: &[Contender],
    measure: impl Fn(&Contender) -> io::Result<T> + Sync,
) -> Outcomes<T> {
    thread::scope(|scope| {
        let threads: Vec<_> = contenders.iter().map(|contender| scope.spawn(|| measure(contender))).collect();
        threads.into_iter().map(|thread| Some(thread.join().expect("no measurement panics"))).collect()
    })
}

/// Moves the errors to `failures`, so that one costs only its own cells.
fn sift<T>(
    part: &str,
    contenders: &[Contender],
    outcomes: Outcomes<T>,
    failures: &mut Vec<String>,
) -> Vec<Option<T>> {
    eprintln!("{part}: finished");
    let mut results = Vec::new();
    for (contender, outcome) in contenders.iter().zip(outcomes) {
        if let Some(Err(error)) = &outcome {
            failures.push(format!("{}, {part}: {error}", contender.name()));
        }
        results.push(outcome.and_then(Result::ok));
    }
    results
}

#[expect(clippy::disallowed_methods, reason = "paces a load more finely than `wait` polls")]
fn pass_until(moment: Instant) {
    thread::sleep(moment.saturating_duration_since(Instant::now()));
}

fn cells<T>(results: &[Option<T>], show: impl Fn(&T) -> String) -> Vec<String> {
    results.iter().map(|result| result.as_ref().map_or("–".to_owned(), &show)).collect()
}

impl Results {
    fn table(&self, contenders: &[Contender], args: &Args) -> Table {
        let Results { traffic, idle, usage } = self;
        let bytes = |bytes: Bytes| format!("{:.0} + {:.0}", bytes.up, bytes.down);
        let backlog = thousands(args.backlog as u64);
        let sites = args.sites;
        let mut table = Table::new("", contenders.iter().map(Contender::name));
        table.row("bytes per reading, one a second (up + down)", cells(traffic, |it| bytes(it.live)));
        table.row("bytes per reading, in a backlog (up + down)", cells(traffic, |it| bytes(it.backlog)));
        table.row(format!("time to drain {backlog} readings"), cells(traffic, |it| seconds(it.drain_time)));
        table.row("delay of an alarm behind them", cells(traffic, |it| seconds(it.alarm_delay)));
        table.row("idle month, TCP payload", cells(idle, |it| mb(it.payload_bytes)));
        table.row("idle month, with TCP/IP headers", cells(idle, |it| mb(it.ip_bytes)));
        table.row(
            format!("center's CPU, {sites} sites"),
            cells(usage, |it| format!("{:.1} %", 100.0 * it.cores)),
        );
        table.row("center's memory, no site", cells(usage, |it| mb(it.empty_bytes)));
        table.row(format!("center's memory, {sites} sites"), cells(usage, |it| mb(it.loaded_bytes)));
        table
    }

    /// Plain MQTT is the last contender.
    fn missed_targets(&self, contenders: &[Contender]) -> Vec<String> {
        let mut missed = Vec::new();
        for (i, contender) in contenders.iter().enumerate() {
            if !matches!(contender, Contender::Rookery | Contender::Urgent) {
                continue;
            }
            let name = contender.name();
            if let (Some(ours), Some(Some(plain))) = (&self.traffic[i], self.traffic.last()) {
                for (what, bytes) in [("a reading", ours.live), ("a reading in a backlog", ours.backlog)] {
                    let ratio = bytes.total() / plain.live.total();
                    if ratio > MAX_BYTES_RATIO {
                        missed.push(format!("{name}: {what} takes {ratio:.2} times the bytes of plain MQTT"));
                    }
                }
            }
            if let Some(idle) = self.idle[i].as_ref().filter(|idle| idle.ip_bytes > MAX_IDLE_BYTES) {
                missed.push(format!("{name}: an idle site uses {} a month", mb(idle.ip_bytes)));
            }
        }
        missed
    }
}
