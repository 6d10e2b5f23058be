//! Measures the throughput of flows to real servers, and their overhead on a node. The load generator, the nodes and the
//! servers share the cores.

mod cost;
mod drain;
mod kafka;
mod live;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, io};

use clap::ValueEnum;
use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::load::{CpuTimer, Engine, Job, Shape, Subscribed};
use cluster_tests::report::{Table, short, thousands};
use cluster_tests::servers::{PASSWORD, Postgres};
use cluster_tests::{http, wait};
use serde_json::{Value, json};

use super::{Failures, Output, at_least, duration};

/// 200 bytes, with ten members.
const PAYLOAD: &str = concat!(
    r#"{"temp":21.5,"humidity":48.2,"pressure":1013.25,"battery":87,"charging":false,"site":"plant-7","#,
    r#""unit":"press","firmware":"2.14.3","gps":{"lat":59.91,"lon":10.75},"note":"............................"}"#
);
const SELECT: &str =
    r#"SELECT clientid, topic, payload.temp AS temp FROM "load/pair/+" WHERE payload.temp >"#;

/// Publishers pause when they are this far ahead of the flow, because a node drops bursts that outrun it.
const MAX_BACKLOG: usize = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Live traffic to a webhook, one request per message.
    Http,
    /// Live traffic to a webhook, 100 messages per request.
    HttpBatch,
    /// Live traffic to PostgreSQL.
    Postgres,
    /// Live traffic to PostgreSQL with the guarantee `cluster`, on three nodes.
    PostgresCluster,
    /// Live traffic to one Kafka broker.
    Kafka,
    /// Rows per webhook request with a linger time, at 1,000 messages/s.
    HttpLinger,
    /// A backlog to 3 Kafka brokers with 48 partitions, compared with Java's producer.
    KafkaPartitions,
    /// A backlog to MySQL at 70 ms RTT: the option `sql` compared with the generated INSERT.
    MysqlRemote,
    /// A backlog to PostgreSQL at 50 ms RTT.
    PostgresRemote,
    /// A backlog to Redis at 50 ms RTT.
    RedisRemote,
    /// A backlog to PostgreSQL with the guarantee `node`.
    DrainNode,
    /// A backlog to PostgreSQL with the guarantee `cluster`, on three nodes.
    DrainCluster,
    /// CPU and memory overhead of flows that send nothing (6 minutes).
    Cost,
}

#[derive(clap::Args)]
#[command(after_help = "Exit code 1: a row is lost or repeated, or a figure misses its target.")]
pub struct Args {
    /// All except `cost` by default. `scripts/test-tools servers` installs the servers.
    #[arg(conflicts_with = "write")]
    parts: Vec<Part>,
    /// Scales the backlogs. Below 100, the throughput targets do not apply.
    #[arg(long, default_value_t = 100, value_parser = at_least(1), conflicts_with = "write")]
    percent: usize,
    /// A target option for every flow, such as lanes=4.
    #[arg(long, value_name = "NAME=VALUE", value_parser = option, conflicts_with = "write")]
    with: Vec<(String, String)>,
    /// Flows on other topics, for `cost`.
    #[arg(long, default_value_t = 10_000, value_parser = at_least(1))]
    flows: usize,
    /// Rounds of `cost`; each measures with and without flows.
    #[arg(long, default_value_t = 15, value_parser = at_least(1))]
    rounds: usize,
    /// Length of a measurement of `cost`. Live traffic runs three times as long.
    #[arg(long, default_value = "2", value_parser = duration)]
    seconds: Duration,
    #[command(flatten)]
    output: Output,
}

fn option(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("expected NAME=VALUE")
}

impl Args {
    fn scaled(&self, rows: usize) -> usize {
        (rows * self.percent).div_ceil(100)
    }

    /// A flow as the body of a TOML table. `--with` overrides `options`.
    fn flow(&self, sql: &str, url: &str, guarantee: &str, options: &[(&str, &str)]) -> String {
        let overrides = self.with.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let options: BTreeMap<_, _> = options.iter().copied().chain(overrides).collect();
        let options: String = options
            .iter()
            .map(|(name, value)| format!("with.{} = {}\n", json!(name), json!(value)))
            .collect();
        format!("sql = {}\nto = {}\nguarantee = '{guarantee}'\n{options}", json!(sql), json!(url))
    }
}

/// The throughput of a flow.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
struct Throughput {
    per_second: f64,
    /// CPU time per row, summed over the nodes.
    cpu_us: f64,
}

impl Throughput {
    fn new(rows: usize, began: Instant, cpu: &CpuTimer) -> Self {
        let per_second = rows as f64 / began.elapsed().as_secs_f64();
        Throughput { per_second, cpu_us: cpu.seconds() * 1e6 / rows.max(1) as f64 }
    }
}

/// The results, and the targets that were missed.
struct Report {
    table: Table,
    failures: Vec<String>,
    is_full_size: bool,
}

impl Report {
    /// Adds a row without a CPU time.
    fn add(&mut self, title: &str, result: &str, target: &str, is_met: bool) {
        self.row(title, [result, target, ""], is_met);
    }

    /// Adds the throughput of a flow. `min`: its target in rows per second.
    fn throughput(&mut self, title: &str, measured: Throughput, min: Option<f64>) {
        let target = min.map_or_else(String::new, |min| format!("≥ {}", short(min)));
        let is_met = !self.is_full_size || min.is_none_or(|min| measured.per_second >= min);
        self.row(title, [&rate(measured.per_second), &target, &short(measured.cpu_us)], is_met);
    }

    /// Adds the ratio between two throughputs.
    fn ratio(&mut self, title: &str, ratio: f64, min: f64) {
        self.add(title, &format!("{ratio:.2}"), &format!("≥ {min:.2}"), !self.is_full_size || ratio >= min);
    }

    fn row(&mut self, title: &str, [result, target, cpu]: [&str; 3], is_met: bool) {
        eprintln!("{title}: {result}");
        self.table.row(title, [result, cpu]);
        self.failures.extend((!is_met).then(|| format!("{title}: {result}, expected {target}")));
    }
}

fn rate(per_second: f64) -> String {
    format!("{} rows/s", short(per_second))
}

pub fn run(args: &Args) -> Failures {
    let secrets = tempfile::tempdir()?;
    fs::write(secrets.path().join("database"), PASSWORD)?;
    let toml = format!("[flows]\nallowed_networks = [\"127.0.0.0/8\"]\nsecrets_dir = {:?}\n", secrets.path());
    let table = Table::new("workload", ["result", "CPU per row (µs)"]);
    let mut report = Report { table, failures: Vec::new(), is_full_size: args.percent >= 100 };
    let defaults: Vec<_> =
        Part::value_variants().iter().copied().filter(|part| *part != Part::Cost).collect();
    for &part in if args.parts.is_empty() { &defaults } else { &args.parts } {
        let nodes = if matches!(part, Part::PostgresCluster | Part::DrainCluster) { 3 } else { 1 };
        if let Err(error) = measure(part, &Cluster::start_with(nodes, &toml), args, &mut report) {
            let name = part.to_possible_value().expect("no part is hidden");
            report.failures.push(format!("`{}`: {error}", name.get_name()));
        }
    }
    if args.parts == [Part::Cost] {
        return Ok(report.failures);
    }
    args.output.with_failures("flows", report.table, report.failures)
}

fn measure(part: Part, cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    match part {
        Part::Http => live::webhook(cluster, args, 1, report),
        Part::HttpBatch => live::webhook(cluster, args, 100, report),
        Part::Postgres => live::postgres(cluster, args, "node", report),
        Part::PostgresCluster => live::postgres(cluster, args, "cluster", report),
        Part::Kafka => live::kafka(cluster, args, report),
        Part::HttpLinger => live::linger(cluster, args, report),
        Part::KafkaPartitions => kafka::compare_with_java(cluster, args, report),
        Part::MysqlRemote => drain::remote_mysql(cluster, args, report),
        Part::PostgresRemote => drain::remote_postgres(cluster, args, report),
        Part::RedisRemote => drain::remote_redis(cluster, args, report),
        Part::DrainNode => drain::local_postgres(cluster, args, "node", report),
        Part::DrainCluster => drain::local_postgres(cluster, args, "cluster", report),
        Part::Cost => cost::run(cluster, args).map(|failures| report.failures.extend(failures)),
    }
}

fn installed<T>(name: &str, server: Option<T>) -> io::Result<T> {
    server
        .ok_or_else(|| io::Error::other(format!("{name} is not installed; run `scripts/test-tools servers`")))
}

fn start_postgres() -> io::Result<Postgres> {
    installed("PostgreSQL", Postgres::start_with(&["-c", "fsync=on"]))
}

/// Fails unless the target has exactly the rows that were published.
fn verify(published: usize, rows: usize, distinct: usize) -> io::Result<()> {
    if rows == published && distinct == published {
        return Ok(());
    }
    let [published, rows, distinct] = [published, rows, distinct].map(|count| thousands(count as u64));
    Err(io::Error::other(format!(
        "the target has {rows} rows ({distinct} distinct) for {published} messages"
    )))
}

/// Like [`verify`], with the two counts as a server's command-line client prints them.
fn verify_output(published: usize, lines: &[String]) -> io::Result<()> {
    let counts: Result<Vec<usize>, _> =
        lines.iter().flat_map(|line| line.split(['|', '\t'])).map(str::parse).collect();
    match counts.as_deref() {
        Ok(&[rows, distinct]) => verify(published, rows, distinct),
        _ => Err(io::Error::other(format!("cannot count the rows at the target: {lines:?}"))),
    }
}

fn get(cluster: &Cluster, path: &str) -> Value {
    http::document(cluster.api(1), &format!("/api/v1/{path}"))
}

/// The status of the first flow; null without flows.
fn status(cluster: &Cluster) -> Value {
    get(cluster, "flows?limit=1")["flows"][0]["status"].clone()
}

/// A counter of the first flow; `None` without flows.
fn counter(cluster: &Cluster, name: &str) -> Option<usize> {
    status(cluster)[name].as_u64().map(|count| count as usize)
}

/// Waits until the sum of these counters of the first flow has reached `count`.
fn await_counters(cluster: &Cluster, names: &[&str], count: usize) -> io::Result<()> {
    let reached = wait::within(TIMEOUT, || {
        let status = status(cluster);
        let sum: Option<u64> = names.iter().map(|name| status[name].as_u64()).sum();
        sum.filter(|sum| *sum >= count as u64)
    });
    reached.map(drop).ok_or_else(|| {
        io::Error::other(format!("{names:?} did not reach {count} within {TIMEOUT:?}: {}", status(cluster)))
    })
}

/// Replaces all flows with these TOML tables, and waits until they run and the nodes are idle again.
fn set_flows(cluster: &Cluster, flows: &[String]) -> io::Result<()> {
    let flow = |arguments: &[&str], input: &str| {
        let output = cli::run_json(cluster.api(1), &[&["flow"], arguments].concat(), input);
        if output.code == Some(0) { Ok(()) } else { Err(io::Error::other(output.stderr.trim())) }
    };
    let mut toml: String = flows.iter().enumerate().map(|(i, flow)| format!("[flow{i}]\n{flow}\n")).collect();
    // A file without flows would be refused.
    toml += "[last]\nsql = 'SELECT topic FROM \"last\"'\nto = 'topic:none'\n";
    flow(&["import", "-", "--prune"], &toml)?;
    flow(&["rm", "last"], "")?;
    let running = wait::within(2 * TIMEOUT, || {
        let cpu = CpuTimer::start(&cluster.pids());
        wait::pass(Duration::from_millis(500));
        let is_idle = cpu.cores() < 0.1 * cluster.len() as f64;
        let nodes = |last| get(cluster, &format!("flows/flow{last}"))["nodes"].as_array().map(Vec::len);
        (is_idle && flows.len().checked_sub(1).is_none_or(|last| nodes(last) == Some(cluster.len())))
            .then_some(())
    });
    running.ok_or_else(|| io::Error::other("the flows did not start, or the nodes stayed busy"))
}

/// 100 clients, spread over the nodes.
fn clients(cluster: &Cluster, qos: u8, subscribed: Subscribed) -> Job {
    let publish_at = cluster.mqtt_all().into_iter().map(Into::into).collect();
    Job { publish_at, subscribed, ..Job::new(Shape::Echo(100, PAYLOAD), qos, cluster.mqtt(1)) }
}

/// Publishes for some time. `done` tells how many of the engine's messages the flow has processed, if that matters.
fn publish(engine: &mut Engine, time: Duration, done: impl Fn() -> Option<usize>) -> io::Result<()> {
    let end = Instant::now() + time;
    while Instant::now() < end {
        match done() {
            Some(done) if engine.sent() > done + MAX_BACKLOG => wait::pause(),
            _ => engine.drive(POLL_INTERVAL)?,
        }
    }
    Ok(())
}
