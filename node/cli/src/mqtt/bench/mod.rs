//! `rookery mqtt bench`: many clients at a steady rate, to measure what a cluster handles.
//!
//! All clients connect, publish during the warm-up and the measurement, and then wait for messages in flight. Each
//! has its own tally; the report adds them up.

mod client;
mod pace;
pub mod report;
mod stamp;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqtt::{QoS, topic};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use util::env;

use super::super::args::{BenchArgs, Format, Work};
use super::super::exit::{Exit, Failure};
use super::super::serve::stop_signal;
use super::super::{out, password};
use super::connection::{Caller, Clock, Common, nodes};

use self::client::{Client, Role, Run, Tally};
use report::Report;

/// Time between two progress lines.
const PROGRESS: Duration = Duration::from_secs(1);
/// How often to check whether everything has arrived.
const POLL: Duration = Duration::from_millis(10);
/// In a topic, this is replaced by the number of the client or pair.
const NUMBER: &str = "%i";

pub async fn run(args: BenchArgs, format: Format) -> Result<(), Failure> {
    check(&args)?;
    out::warn_if_unoptimized("the load generator is");
    let (_, nodes) = nodes(&args.api, &args.mqtt, &args.tls).await?;
    let common = Common {
        nodes,
        version: args.protocol.into(),
        username: args.username.clone(),
        password: password::of_client(args.password_file.as_deref())?,
        timeout: args.timeout,
    };
    let report = Bench::start(&args, common).run(&args).await?;
    out::show(format, &report, Report::describe)?;
    report.outcome()
}

/// Refuses options with which the results would mislead.
fn check(args: &BenchArgs) -> Result<(), Failure> {
    let wrong = |what: String| Err(Failure::new(Exit::Usage, what));
    if args.duration.is_zero() {
        return wrong("--duration must not be 0".to_owned());
    }
    let valid = match args.work {
        Work::Sub => topic::valid_filter(&args.topic, usize::MAX),
        _ => topic::valid_name(&args.topic, usize::MAX),
    };
    if let Err(error) = valid {
        return wrong(format!("--topic {:?}: {error}", args.topic));
    }
    if args.work == Work::Pairs && args.clients > 1 && !args.topic.contains(NUMBER) {
        return wrong(format!(
            "--topic {:?}: each pair needs its own topic: {NUMBER} is the pair's number",
            args.topic
        ));
    }
    if args.work == Work::Pairs && (args.size as usize) < stamp::BYTES {
        return wrong(format!("--size: pairs need at least {} bytes to measure", stamp::BYTES));
    }
    let connections = u64::from(args.clients) * if args.work == Work::Pairs { 2 } else { 1 };
    let room = server::raise_descriptors();
    if room < connections + DESCRIPTORS {
        return wrong(format!(
            "{connections} connections exceed the {room} open files available: raise the limit (ulimit -n), \
             or use fewer --clients"
        ));
    }
    Ok(())
}

/// Most descriptors for anything else than connections.
const DESCRIPTORS: u64 = 32;

struct Bench {
    run: Arc<Run>,
    begin: watch::Sender<Option<(Duration, Duration)>>,
    stop_sending: watch::Sender<bool>,
    stop_receiving: watch::Sender<bool>,
    ready: mpsc::Receiver<()>,
    /// Clients that publish or only stay connected.
    senders: Vec<JoinHandle<Tally>>,
    receivers: Vec<JoinHandle<Tally>>,
}

impl Bench {
    fn start(args: &BenchArgs, common: Common) -> Self {
        let begin = watch::Sender::new(None);
        let run = Arc::new(Run {
            id: env::random_u64(),
            version: common.version,
            clock: Clock::start(),
            qos: QoS::from_u8(args.qos).unwrap_or_default(),
            size: args.size as usize,
            rate_per_s: args.rate,
            publishers: args.clients,
            window: args.inflight.into(),
            begun: begin.subscribe(),
            connected: AtomicU64::new(0),
            published: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        });
        let (is_ready, ready) = mpsc::channel(1_024);
        let (senders, receivers) = (Vec::new(), Vec::new());
        let (stop_sending, stop_receiving) = (watch::Sender::new(false), watch::Sender::new(false));
        let mut bench = Self { run, begin, stop_sending, stop_receiving, ready, senders, receivers };
        let roles: &[Role] = match args.work {
            Work::Conn => &[Role::Idle],
            Work::Pub => &[Role::Publisher],
            Work::Sub => &[Role::Subscriber],
            Work::Pairs => &[Role::Subscriber, Role::Publisher],
        };
        let prefix = args.client_ids.clone().unwrap_or_else(|| format!("bench-{:08x}", bench.run.id as u32));
        let (began, mut number) = (env::now(), 0);
        for index in 0..args.clients {
            for role in roles {
                let client = Client {
                    run: bench.run.clone(),
                    caller: Caller {
                        common: common.clone(),
                        client_id: format!("{prefix}-{}", number + 1),
                        persistent: false,
                        resident: true,
                        node: number as usize % common.nodes.len(),
                    },
                    index,
                    role: *role,
                    topic: args.topic.replace(NUMBER, &(index + 1).to_string()),
                    connect_at: began
                        + Duration::from_secs(1).mul_f64(f64::from(number) / f64::from(args.connect_rate)),
                    ready: is_ready.clone(),
                    stop: match role {
                        Role::Subscriber => bench.stop_receiving.subscribe(),
                        _ => bench.stop_sending.subscribe(),
                    },
                };
                let task = env::spawn(client.run());
                match role {
                    Role::Subscriber => bench.receivers.push(task),
                    _ => bench.senders.push(task),
                }
                number += 1;
            }
        }
        bench
    }

    async fn run(mut self, args: &BenchArgs) -> Result<Report, Failure> {
        let mut stop = std::pin::pin!(stop_signal()?);
        let mut is_stopped = false;
        let clients = self.senders.len() + self.receivers.len();
        let connecting = async {
            for _ in 0..clients {
                self.ready.recv().await;
            }
        };
        tokio::select! {
            () = connecting => {}
            () = tell_progress(&self.run) => {}
            () = &mut stop => is_stopped = true,
        }
        let connected_in = self.run.clock.now();
        // All clients need a moment to learn of it; they then begin in turn.
        let start = connected_in + POLL;
        let measured_from = start + args.warm_up;
        self.begin.send_replace(Some((start, measured_from)));
        tokio::select! {
            () = tokio::time::sleep_until(self.run.clock.at(measured_from + args.duration)), if !is_stopped => {}
            () = tell_progress(&self.run), if !is_stopped => {}
            () = &mut stop, if !is_stopped => {}
            else => {}
        }
        let measured = self.run.clock.now().saturating_sub(measured_from);
        let held = self.run.connected.load(Ordering::Relaxed);
        self.stop_sending.send_replace(true);
        let sent = finished(self.senders).await;
        if args.work == Work::Pairs {
            let wanted: u64 = sent.iter().map(|tally| tally.numbers.count()).sum();
            let deadline = env::now() + args.timeout;
            while env::now() < deadline && self.run.delivered.load(Ordering::Relaxed) < wanted {
                tokio::time::sleep(POLL).await;
            }
        }
        self.stop_receiving.send_replace(true);
        let received = finished(self.receivers).await;
        Ok(Report::new(args, clients as u64, held, connected_in, measured, &sent, &received))
    }
}

async fn finished(tasks: Vec<JoinHandle<Tally>>) -> Vec<Tally> {
    // An error is a panic of the task, which ends the process.
    futures::future::join_all(tasks).await.into_iter().filter_map(Result::ok).collect()
}

async fn tell_progress(run: &Run) {
    let mut ticks = tokio::time::interval_at(env::now() + PROGRESS, PROGRESS);
    loop {
        ticks.tick().await;
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        out::say(&format!(
            "{} s: {} connected, {} published, {} acknowledged, {} delivered, {} errors",
            run.clock.now().as_secs(),
            of(&run.connected),
            of(&run.published),
            of(&run.acknowledged),
            of(&run.delivered),
            of(&run.failed),
        ));
    }
}
