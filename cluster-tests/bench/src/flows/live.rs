//! Flows that send while clients publish.

use std::cell::Cell;
use std::collections::HashSet;
use std::io;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use cluster_tests::cluster::Cluster;
use cluster_tests::load::{CpuTimer, Engine, Job, Subscribed, WARM_UP};
use cluster_tests::report::{median, thousands};
use cluster_tests::servers::{Hook, Kafka};
use cluster_tests::wait;
use serde::Deserialize;

use super::{
    Args, POLL_INTERVAL, Report, SELECT, TIMEOUT, Throughput, await_counters, clients, counter, installed,
    publish, set_flows, start_postgres, verify, verify_output,
};

const MIN_PER_SECOND: f64 = 20_000.0;

const STEADY_RATE: usize = 1_000;
const BATCH: usize = 500;
const LINGER_MS: u64 = 1_000;
/// Allows for the request itself, for scheduling, and for polling the webhook.
const LINGER_SLACK_MS: u64 = 250;

pub(super) fn webhook(cluster: &Cluster, args: &Args, batch: usize, report: &mut Report) -> io::Result<()> {
    let (hook, rows) = (Hook::start(), Cell::new(0));
    // Counting during the run keeps the webhook's memory bounded.
    let count = || {
        let requests = hook.take_requests();
        rows.set(
            rows.get() + requests.iter().map(|it| it.body.matches("\"clientid\"").count()).sum::<usize>(),
        );
    };
    let flow = args.flow(&select(), &hook.url("rows"), "node", &[("batch", &batch.to_string())]);
    let (measured, published) = saturate(cluster, args, flow, count)?;
    count();
    verify_count(published, rows.get())?;
    report.throughput(&format!("live: webhook, `batch={batch}`"), measured, Some(MIN_PER_SECOND));
    Ok(())
}

pub(super) fn postgres(
    cluster: &Cluster,
    args: &Args,
    guarantee: &str,
    report: &mut Report,
) -> io::Result<()> {
    let database = start_postgres()?;
    let flow = args.flow(&select(), &database.url(), guarantee, &[]);
    let (measured, published) = saturate(cluster, args, flow, || ())?;
    verify_output(published, &database.query("SELECT count(*), count(DISTINCT id) FROM flow0"))?;
    report.throughput(&format!("live: PostgreSQL, guarantee `{guarantee}`"), measured, Some(MIN_PER_SECOND));
    Ok(())
}

pub(super) fn kafka(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let kafka = installed("Kafka", Kafka::start())?;
    let flow = args.flow(&select(), &format!("{}/rows", kafka.url()), "node", &[]);
    let (measured, published) = saturate(cluster, args, flow, || ())?;
    verify_count(published, kafka.count("rows"))?;
    report.throughput("live: Kafka, 1 broker, 1 partition", measured, Some(MIN_PER_SECOND));
    Ok(())
}

fn select() -> String {
    format!("{SELECT} 20")
}

/// Like [`verify`], for rows that cannot be told apart.
fn verify_count(published: usize, rows: usize) -> io::Result<()> {
    if rows == published {
        return Ok(());
    }
    Err(io::Error::other(format!("the target has {rows} rows for {published} messages")))
}

/// Publishes as fast as the flow sends, and waits until it has sent everything. Also returns the number of messages.
fn saturate(
    cluster: &Cluster,
    args: &Args,
    flow: String,
    on_poll: impl Fn(),
) -> io::Result<(Throughput, usize)> {
    set_flows(cluster, &[flow])?;
    let mut engine = Engine::connect(clients(cluster, 1, Subscribed::Away))?;
    let sent = || {
        on_poll();
        counter(cluster, "sent").unwrap_or(0)
    };
    // The flow connects, and creates its table.
    publish(&mut engine, 2 * WARM_UP, || Some(sent()))?;
    let (before, cpu, began) = (sent(), CpuTimer::start(&cluster.pids()), Instant::now());
    publish(&mut engine, 3 * args.seconds, || Some(sent()))?;
    let measured = Throughput::new(sent() - before, began, &cpu);
    await_counters(cluster, &["sent"], engine.sent())?;
    Ok((measured, engine.sent()))
}

/// Measures how full the batches are at a rate that the target keeps up with, and how long their rows wait.
pub(super) fn linger(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let hook = Hook::start();
    let options = [("batch", &*BATCH.to_string()), ("linger_ms", &*LINGER_MS.to_string())];
    let sql = r#"SELECT id, timestamp, payload.temp AS temp FROM "load/pair/+""#;
    set_flows(cluster, &[args.flow(sql, &hook.url("rows"), "node", &options)])?;

    let mut engine =
        Engine::connect(Job { rate: Some(STEADY_RATE), ..clients(cluster, 1, Subscribed::Away) })?;
    let (mut batches, end) = (Batches::default(), Instant::now() + 3 * args.seconds);
    while Instant::now() < end {
        engine.drive(POLL_INTERVAL)?;
        batches.collect(&hook);
    }
    wait::within(TIMEOUT, || {
        batches.collect(&hook);
        (batches.ids.len() >= engine.sent()).then_some(())
    });
    verify(engine.sent(), batches.sizes.iter().sum(), batches.ids.len())?;

    let title = format!(
        "{} messages/s: webhook, `batch={BATCH}`, `linger_ms={LINGER_MS}`",
        thousands(STEADY_RATE as u64)
    );
    // The median, because the last batch is partial.
    let size = median(batches.sizes);
    report.add(&title, &format!("{size} rows/request"), &BATCH.to_string(), size >= BATCH);
    let (delay, limit) = (batches.max_delay_ms, LINGER_MS + LINGER_SLACK_MS);
    let [result, target] = [delay, limit].map(thousands);
    report.add("max delay of those rows", &format!("{result} ms"), &format!("≤ {target}"), delay <= limit);
    Ok(())
}

/// The requests that a webhook has received.
#[derive(Default)]
struct Batches {
    sizes: Vec<usize>,
    ids: HashSet<String>,
    /// From a node receiving a message until its row was collected.
    max_delay_ms: u64,
}

#[derive(Deserialize)]
struct Row {
    id: String,
    timestamp: u64,
}

impl Batches {
    fn collect(&mut self, hook: &Hook) {
        let requests = hook.take_requests();
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
        for request in requests {
            let rows: Vec<Row> = serde_json::from_str(&request.body).expect("an array of rows");
            self.sizes.push(rows.len());
            for row in rows {
                self.max_delay_ms = self.max_delay_ms.max(now_ms.saturating_sub(row.timestamp));
                self.ids.insert(row.id);
            }
        }
    }
}
