//! How fast workers drain a work queue, with and without per-key ordering.

use std::io;
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::load::{CpuTimer, Jobs, WorkerForm, Workers};
use cluster_tests::report::{Table, short, thousands};
use cluster_tests::{http, wait};
use serde_json::json;

use super::{Failures, Output, at_least};

const NODES: usize = 3;
const KEYS: usize = 1_000;
const PAYLOAD_BYTES: usize = 200;
/// The target for [`ORDERED_FLEET`].
const ORDERED_PER_S_MIN: f64 = 30_000.0;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Workload {
    workers: usize,
    prefetch: u32,
    is_ordered: bool,
    /// Enough for a few seconds.
    jobs: usize,
}

const ORDERED_FLEET: Workload = Workload { workers: 100, prefetch: 100, is_ordered: true, jobs: 100_000 };
const WORKLOADS: [Workload; 6] = [
    Workload { workers: 1, prefetch: 1, is_ordered: false, jobs: 1_000 },
    Workload { workers: 1, prefetch: 100, is_ordered: false, jobs: 50_000 },
    Workload { workers: 100, prefetch: 1, is_ordered: false, jobs: 20_000 },
    Workload { workers: 100, prefetch: 100, is_ordered: false, jobs: 100_000 },
    Workload { workers: 1, prefetch: 100, is_ordered: true, jobs: 50_000 },
    ORDERED_FLEET,
];

#[derive(clap::Args)]
#[command(
    after_help = "Exit code 1: a job is lost, repeated or out of order, or a figure misses its target."
)]
pub struct Args {
    /// Only the rows whose title contains this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Scales the number of jobs. Below 100, the throughput target does not apply.
    #[arg(long, default_value_t = 100, value_parser = at_least(1))]
    percent: usize,
    #[command(flatten)]
    output: Output,
}

impl Workload {
    fn title(self, form: WorkerForm) -> String {
        let form = if form == WorkerForm::Queue { "$queue" } else { "$worker" };
        let plural = if self.workers == 1 { "" } else { "s" };
        let order = if self.is_ordered { ", ordered" } else { "" };
        format!("`{form}`, {} worker{plural}, prefetch {}{order}", self.workers, self.prefetch)
    }
}

pub fn run(args: &Args) -> Failures {
    let cluster = Cluster::start(NODES);
    let has_options = has_queue_options(&cluster);
    let mut table = Table::new("workers", ["jobs", "jobs/s", "CPU per job (µs)"]);
    let mut failures = Vec::new();
    let rows = WORKLOADS.into_iter().flat_map(|it| [(it, WorkerForm::Queue), (it, WorkerForm::Worker)]);
    for (row, (workload, form)) in rows.enumerate() {
        let title = workload.title(form);
        if !title.contains(&args.only) {
            continue;
        }
        if !has_options && (workload.is_ordered || form == WorkerForm::Worker) {
            eprintln!("{title}: skipped, because this binary does not support it");
            continue;
        }
        let count = (workload.jobs * args.percent).div_ceil(100);
        let measured = measure(&cluster, &format!("jobs-{row}"), Workload { jobs: count, ..workload }, form);
        let Ok((time, cpu_s)) = measured.map_err(|error| failures.push(format!("{title}: {error}"))) else {
            continue;
        };
        let per_s = count as f64 / time.as_secs_f64();
        table.row(&title, [thousands(count as u64), short(per_s), short(cpu_s * 1e6 / count as f64)]);
        if workload == ORDERED_FLEET && args.percent >= 100 && per_s < ORDERED_PER_S_MIN {
            failures.push(format!("{title}: {} jobs/s", short(per_s)));
        }
    }
    args.output.with_failures("queues", table, failures)
}

/// Whether the binary has `order_by` and `$worker`, which were released together.
fn has_queue_options(cluster: &Cluster) -> bool {
    let request = json!({ "name": "probe", "filters": ["probe"] });
    let created = http::post(cluster.api(1), "/api/v1/queues", &request.to_string());
    assert!(matches!(created, Ok((200..300, _))), "cannot create a queue: {created:?}");
    http::document(cluster.api(1), "/api/v1/queues/probe").get("explicit_ack").is_some()
}

/// Fills a new queue and drains it. Returns the time from SUBSCRIBE until the queue is empty, and the CPU seconds of all
/// nodes meanwhile.
fn measure(
    cluster: &Cluster,
    queue: &str,
    workload: Workload,
    form: WorkerForm,
) -> io::Result<(Duration, f64)> {
    let Workload { workers, prefetch, is_ordered, jobs: count } = workload;
    let mut request = json!({ "name": queue, "filters": [format!("{queue}/#")], "prefetch": prefetch });
    if is_ordered {
        request["order_by"] = "topic".into();
    }
    let (status, body) = http::post(cluster.api(1), "/api/v1/queues", &request.to_string())?;
    if !(200..300).contains(&status) {
        return Err(io::Error::other(format!("cannot create the queue: {status} {body}")));
    }
    let jobs = Jobs { queue, count, keys: KEYS, is_ordered, payload_bytes: PAYLOAD_BYTES };
    jobs.publish(cluster.mqtt(1))?;
    let mut workers = Workers::connect(&cluster.mqtt_all(), workers)?;

    let (cpu, start) = (CpuTimer::start(&cluster.pids()), Instant::now());
    workers.drain(&jobs, form)?;
    let info = || http::document(cluster.api(1), &format!("/api/v1/queues/{queue}"));
    let emptied = wait::within(SETTLE_TIMEOUT, || Some(info()).filter(|info| info["jobs"] == 0));
    let measured = (start.elapsed(), cpu.seconds());
    match emptied {
        Some(info) if info["acknowledged"] == count && info["failed_attempts"] == 0 => Ok(measured),
        _ => Err(io::Error::other(format!("all {count} jobs were answered, but the queue is {}", info()))),
    }
}
