//! Publishes to a large fleet of offline sessions: in closed loops, and then at a fixed rate through a round of snapshots.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::http;
use cluster_tests::load::{Engine, Job, Shape, Subscribed, WARM_UP};
use cluster_tests::report::{median, thousands};

use super::brokers::Broker;
use super::results::{Metric, Sample};
use super::serial::SerialTimer;
use super::workloads::{Placement, Publish, STEADY_RATE};

/// Latency is attributed to a snapshot in windows of this length.
const WINDOW: Duration = Duration::from_millis(500);
/// The fixed rate runs up to this many times as long as other rows, until every node has written a snapshot.
const LENGTH_FACTOR_MAX: u32 = 4;

pub(super) fn publish(sessions: usize) -> Publish {
    Publish {
        subscribed: Subscribed::Away,
        placement: Placement::Spread,
        ..Publish::new(Shape::Fleet(100, sessions), 1)
    }
}

/// Only for Rookery: the other brokers keep a Raft group per session.
pub(super) fn measure(broker: &Broker, sessions: usize, time: Duration) -> io::Result<Vec<Sample>> {
    let Some(apis) =
        broker.cluster().map(|cluster| Vec::from_iter((1..=cluster.len()).map(|i| cluster.api(i))))
    else {
        return Ok(Vec::new());
    };
    let (title, job) = (publish(sessions).title(), publish(sessions).job(broker)?);
    job.sessions().make(0..sessions)?;
    let mut engine = Engine::connect(job.clone())?;
    engine.drive(WARM_UP.min(time / 4))?;
    let serial = SerialTimer::start(broker);
    let measured = engine.measure(time, &broker.pids)?;
    let mut samples = Vec::from_iter(serial.sample(&title, &measured));
    engine.finish()?;
    samples.extend([
        (Metric::Speed, title.clone(), measured.per_second()),
        (Metric::Cpu, title, measured.cpu_us()),
    ]);

    let steady = Engine::connect(Job { rate: Some(STEADY_RATE), ..job })?;
    let title =
        format!("{} sessions, {} messages/s", thousands(sessions as u64), thousands(STEADY_RATE as u64));
    for (when, medians) in ["between", "during"].into_iter().zip(window_medians_ms(steady, &apis, time)?) {
        if !medians.is_empty() {
            samples.push((Metric::Latency, format!("{title}, p50 {when} snapshots"), median(medians)));
        }
    }
    Ok(samples)
}

/// The median latency of each window that began without a snapshot in progress, and of each that began with one.
fn window_medians_ms(mut engine: Engine, apis: &[SocketAddr], time: Duration) -> io::Result<[Vec<f64>; 2]> {
    let (began, before) = (Instant::now(), Snapshots::of(apis)?);
    let (mut medians, mut have_all_written) = ([Vec::new(), Vec::new()], false);
    while began.elapsed() < if have_all_written { time } else { time * LENGTH_FACTOR_MAX } {
        // On another thread, or the scrape would delay the PUBACKs.
        let (measured, now) = std::thread::scope(|scope| {
            let scrape = scope.spawn(|| Snapshots::of(apis));
            (engine.measure(WINDOW, &[]), scrape.join().expect("a scrape does not panic"))
        });
        let (measured, now) = (measured?, now?);
        let p50_ms =
            if measured.delivered > 0 { measured.p50_us as f64 / 1e3 } else { measured.seconds * 1e3 };
        medians[usize::from(now.iter().any(|node| node.is_writing))].push(p50_ms);
        have_all_written = now.iter().zip(&before).all(|(now, before)| now.written > before.written);
    }
    engine.finish()?;
    Ok(medians)
}

struct Snapshots {
    is_writing: bool,
    written: f64,
}

impl Snapshots {
    fn of(apis: &[SocketAddr]) -> io::Result<Vec<Self>> {
        let scrape = |api: &SocketAddr| {
            let (_, text) = http::get(*api, "/metrics")?;
            let metric = |name| {
                http::metric(&text, name)
                    .ok_or_else(|| io::Error::other(format!("there is no metric {name}")))
            };
            Ok(Self {
                is_writing: metric("rookery_snapshot_writing")? > 0.0,
                written: metric("rookery_snapshots_written_total")?,
            })
        };
        apis.iter().map(scrape).collect()
    }
}
