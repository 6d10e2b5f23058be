//! Measures what flows cost a node, and how many messages a second they send. Load, nodes and servers share the cores.

use std::cell::Cell;
use std::time::{Duration, Instant};
use std::{fs, io};

use clap::ValueEnum;
use serde_json::{Value, json};

use super::{Failures, at_least, duration};
use crate::attack::Process;
use crate::cluster::{Cluster, cli};
use crate::load::{CpuTimer, Engine, Job, Shape, Subscribed, WARM_UP};
use crate::report::{Table, median, short};
use crate::servers::{Hook, Kafka, PASSWORD, Postgres};
use crate::{http, wait};

/// 200 bytes, with ten members.
const PAYLOAD: &str = concat!(
    r#"{"temp":21.5,"humidity":48.2,"pressure":1013.25,"battery":87,"charging":false,"site":"plant-7","#,
    r#""unit":"press","firmware":"2.14.3","gps":{"lat":59.91,"lon":10.75},"note":"............................"}"#
);
const SELECT: &str =
    r#"SELECT clientid, topic, payload.temp AS temp FROM "load/pair/+" WHERE payload.temp >"#;

/// With more messages waiting for the flow, the clients pause: a node would drop them. So the slowest part sets the pace.
const MAX_BACKLOG: usize = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(120);

/// The CPU time of a message with flows of other topics, divided by that without.
const MAX_OTHERS_RATIO: f64 = 1.05;
const MAX_WHERE_US: f64 = 2.0;
const MIN_PER_SECOND: f64 = 20_000.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// CPU and memory of flows that send nothing.
    Cost,
    /// HTTP, one request per message.
    Http,
    /// HTTP, 100 messages per request.
    HttpBatch,
    Postgres,
    /// Apache Kafka.
    Kafka,
    /// PostgreSQL with guarantee cluster, on three nodes.
    PostgresCluster,
}

#[derive(clap::Args)]
pub struct Args {
    /// All of them by default. `scripts/test-tools servers` installs the servers.
    parts: Vec<Part>,
    /// Flows on other topics.
    #[arg(long, default_value_t = 10_000, value_parser = at_least(1))]
    flows: usize,
    /// Rounds of `cost`; each measures with and without flows.
    #[arg(long, default_value_t = 15, value_parser = at_least(1))]
    rounds: usize,
    /// Length of a measurement of `cost`. The other parts take five times as long.
    #[arg(long, default_value = "2", value_parser = duration)]
    seconds: Duration,
}

pub fn run(args: &Args) -> Failures {
    let secrets = tempfile::tempdir()?;
    fs::write(secrets.path().join("database"), PASSWORD)?;
    let toml = format!("[flows]\nallowed_networks = [\"127.0.0.0/8\"]\nsecrets_dir = {:?}\n", secrets.path());
    let mut failures = Vec::new();
    for &part in if args.parts.is_empty() { Part::value_variants() } else { &args.parts } {
        let cluster = Cluster::start_with(if part == Part::PostgresCluster { 3 } else { 1 }, &toml);
        failures.extend(if part == Part::Cost {
            cost(&cluster, args)?
        } else {
            throughput(&cluster, part, args)?
        });
    }
    Ok(failures)
}

fn get(cluster: &Cluster, path: &str) -> Value {
    http::document(cluster.api(1), &format!("/api/v1/{path}"))
}

/// A counter of the first flow; `None` without flows.
fn counter(cluster: &Cluster, name: &str) -> Option<usize> {
    get(cluster, "flows?limit=1")["flows"][0]["status"][name].as_u64().map(|count| count as usize)
}

/// Replaces all flows with these tables of TOML, and waits until they run and the nodes are idle again.
fn set_flows(cluster: &Cluster, flows: &[String]) {
    let flow = |arguments: &[&str], input: &str| {
        let output = cli::run_json(cluster.api(1), &[&["flow"], arguments].concat(), input);
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let mut toml: String = flows.iter().enumerate().map(|(i, flow)| format!("[flow{i}]\n{flow}\n")).collect();
    // A file without flows would be refused.
    toml += "[last]\nsql = 'SELECT topic FROM \"last\"'\nto = 'topic:none'\n";
    flow(&["import", "-", "--prune"], &toml);
    flow(&["rm", "last"], "");
    wait::eventually("the flows run", TIMEOUT, || {
        let cpu = CpuTimer::start(&cluster.pids());
        wait::pass(Duration::from_millis(500));
        let is_idle = cpu.cores() < 0.1 * cluster.len() as f64;
        let nodes = |last| get(cluster, &format!("flows/flow{last}"))["nodes"].as_array().map(Vec::len);
        (is_idle && flows.len().checked_sub(1).is_none_or(|last| nodes(last) == Some(cluster.len())))
            .then_some(())
    });
}

/// 100 clients, spread over the nodes.
fn clients(cluster: &Cluster, qos: u8, subscribed: Subscribed) -> io::Result<Engine> {
    let publish_at = cluster.mqtt_all().into_iter().map(Into::into).collect();
    Engine::connect(Job {
        publish_at,
        subscribed,
        ..Job::new(Shape::Echo(100, PAYLOAD), qos, cluster.mqtt(1))
    })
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

fn cost(cluster: &Cluster, args: &Args) -> Failures {
    // It takes one to three levels of a topic to rule these out.
    let filter = |i: usize| {
        [format!("site-{i}/#"), format!("load/pair/{i}/data"), format!("+/{i}/data")][i % 3].clone()
    };
    let silent = |sql: String| format!("sql = '{sql}'\nto = 'topic:none'");
    let others: Vec<String> =
        (0..args.flows).map(|i| silent(format!("SELECT topic FROM \"{}\"", filter(i)))).collect();
    let before_kb = Process(cluster.pid(1)).memory_kb() as f64;
    set_flows(cluster, &others);
    let each_kb = (Process(cluster.pid(1)).memory_kb() as f64 - before_kb) * 1.024 / args.flows as f64;
    println!("An idle flow takes {each_kb:.1} kB of memory.\n");

    let mut table = Table::new("CPU of a node per message, µs", ["without", "with", "overhead", "ratio"]);
    let mut failures = Vec::new();
    let filtering = [silent(format!("{SELECT} 30"))];
    for (what, flows, is_filter) in
        [("flows on other topics", &others[..], false), ("a flow whose WHERE is false", &filtering, true)]
    {
        // Per QoS, then without and with flows: the figure of each round.
        let mut times = [[vec![], vec![]], [vec![], vec![]]];
        // A round begins as the last one ended, so that neither variant is always second.
        let mut current = None;
        for with in (0..args.rounds).flat_map(|round| [round % 2, 1 - round % 2]) {
            if current.replace(with) != Some(with) {
                set_flows(cluster, if with == 1 { flows } else { &[] });
            }
            for (qos, times) in (0..).zip(&mut times) {
                let mut engine = clients(cluster, qos, Subscribed::Clean)?;
                let base = counter(cluster, "received").unwrap_or(0);
                // Ask without the flow as well, because that costs the node time too.
                let done =
                    || is_filter.then(|| counter(cluster, "received"))?.map(|received| received - base);
                publish(&mut engine, WARM_UP, done)?;
                let (cpu, before) = (CpuTimer::start(&cluster.pids()), engine.sent());
                publish(&mut engine, args.seconds, done)?;
                times[with].push(cpu.seconds() * 1e6 / (engine.sent() - before).max(1) as f64);
            }
            let counters = ["dropped", "matched", "received"].map(|name| counter(cluster, name));
            if is_filter && with == 1 && !matches!(counters, [Some(0), Some(0), Some(1..)]) {
                return Err(io::Error::other(format!(
                    "the flow dropped, matched and received {counters:?} messages"
                )));
            }
        }
        for (qos, [without, with]) in times.iter().enumerate() {
            let of = |f: fn(f64, f64) -> f64| median(without.iter().zip(with).map(|(a, b)| f(*a, *b)));
            let row @ [.., more, ratio] = [of(|a, _| a), of(|_, b| b), of(|a, b| b - a), of(|a, b| b / a)];
            table.row(format!("{what}, QoS {qos}"), row.map(short));
            if if is_filter { more > MAX_WHERE_US } else { ratio > MAX_OTHERS_RATIO } {
                failures.push(format!("{what}, QoS {qos}: {more:.2} µs more, {ratio:.3} times the CPU time"));
            }
        }
    }
    println!("{table}");
    Ok(failures)
}

fn throughput(cluster: &Cluster, part: Part, args: &Args) -> Failures {
    let missing = || io::Error::other(format!("{part:?} is not installed"));
    let hook = Hook::start();
    let (hook_rows, is_http) = (Cell::new(0), matches!(part, Part::Http | Part::HttpBatch));
    let count_hook = || {
        hook_rows.update(|rows| {
            rows + hook.take_requests().iter().map(|r| r.body.matches("\"clientid\"").count()).sum::<usize>()
        });
        hook_rows.get()
    };
    let (url, arrived): (String, Box<dyn Fn() -> usize>) = match part {
        _ if is_http => (hook.url("rows"), Box::new(count_hook)),
        Part::Kafka => {
            let kafka = Kafka::start().ok_or_else(missing)?;
            (format!("{}/rows", kafka.url()), Box::new(move || kafka.count("rows")))
        }
        _ => {
            let database = Postgres::start_with(&["-c", "fsync=on"]).ok_or_else(missing)?;
            (
                database.url(),
                Box::new(move || database.query("SELECT count(*) FROM flow0")[0].parse().expect("a count")),
            )
        }
    };
    let option = match part {
        Part::HttpBatch => "with = { batch = 100 }",
        Part::PostgresCluster => "guarantee = 'cluster'",
        _ => "guarantee = 'node'",
    };
    set_flows(cluster, &[format!("sql = '{SELECT} 20'\nto = {}\n{option}", json!(url))]);

    let mut engine = clients(cluster, 1, Subscribed::Away)?;
    let sent = || {
        // Keeps the memory of the web service bounded.
        count_hook();
        counter(cluster, "sent").unwrap_or(0)
    };
    // The flow connects, and creates its table.
    publish(&mut engine, 2 * WARM_UP, || Some(sent()))?;
    let (before, cpu, begin) = (sent(), CpuTimer::start(&cluster.pids()), Instant::now());
    publish(&mut engine, 5 * args.seconds, || Some(sent()))?;
    let (count, cpu_s) = ((sent() - before) as f64, cpu.seconds());
    let per_second = count / begin.elapsed().as_secs_f64();
    println!(
        "{part:?}: {} messages/s, {} µs of node CPU per message",
        short(per_second),
        short(cpu_s * 1e6 / count)
    );
    wait::eventually("the flow has sent everything", TIMEOUT, || (sent() >= engine.sent()).then_some(()));
    let (published, arrived) = (engine.sent(), arrived());
    let lost = (arrived != published).then(|| format!("{part:?}: {arrived} of {published} messages arrived"));
    let slow =
        (per_second < MIN_PER_SECOND).then(|| format!("{part:?}: fewer than {MIN_PER_SECOND} messages/s"));
    Ok(lost.into_iter().chain(slow).collect())
}
