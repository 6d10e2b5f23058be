//! The workloads of `compare`, and how one broker is measured with them.

use std::io;
use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::load::{self, CpuTimer, Engine, Fleet, Idle, Job, Measured, Shape, Subscribed, WARM_UP};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::report::{quantile, thousands};
use cluster_tests::{fresh, wait};

use super::brokers::Broker;
use super::results::{Metric, Results, Sample};
use super::serial::SerialTimer;
use super::{durable_fleet, links};

/// The payload of messages for persistent sessions, whose cost depends on it more than that of the others.
const DURABLE_PAYLOAD: usize = 200;
/// Messages per second in the durable rows with a fixed rate.
pub const STEADY_RATE: usize = 5_000;
const MAX_CONNECTS: usize = 5_000;
/// Time for a broker to finish its work for clients that have connected, and again for those that have left.
const SETTLE_TIME: Duration = Duration::from_millis(250);
/// The quietest of these samples counts: some brokers are still busy with the previous workload.
const IDLE_SAMPLES: usize = 2;
const IDLE_ROW: &str = "no clients";
pub const UNSUBSCRIBED_ROW: &str = "without a subscription";
/// Sequential requests of each kind in a round.
const REQUESTS: usize = 200;

/// The nodes that the clients connect to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    FirstNode,
    /// Subscribers on the first node, publishers on the second.
    CrossNode,
    /// Round-robin over all nodes.
    Spread,
    Leader,
    /// Subscribers on the leader, publishers on a follower.
    Follower,
}

#[derive(Clone, Copy)]
pub struct Publish {
    pub shape: Shape,
    pub qos: u8,
    pub rate: Option<usize>,
    pub subscribed: Subscribed,
    pub placement: Placement,
}

#[derive(Clone, Copy)]
pub enum Workload {
    Publish(Publish),
    /// Offline sessions.
    Fleet(usize),
    /// Clients per second.
    Connect(usize),
    Idle,
    /// Idle connections.
    Memory(usize),
    Requests,
    /// Bulk publishers at this round-trip time between the nodes.
    Bulk(Duration),
}

impl Workload {
    pub fn title(self) -> String {
        match self {
            Workload::Publish(publish) => publish.title(),
            Workload::Fleet(sessions) => durable_fleet::publish(sessions).title(),
            Workload::Connect(rate) => format!("{} connects/s", thousands(rate as u64)),
            Workload::Idle => IDLE_ROW.into(),
            Workload::Memory(_) => "idle connections".into(),
            Workload::Requests => "requests".into(),
            Workload::Bulk(round_trip) => format!("{} ms RTT", round_trip.as_millis()),
        }
    }

    pub fn measure(self, broker: &Broker, so_far: &Results, time: Duration) -> io::Result<Vec<Sample>> {
        let nodes = broker.pids.len() as f64;
        match self {
            Workload::Publish(publish) => publish.measure(broker, time),
            Workload::Fleet(sessions) => durable_fleet::measure(broker, sessions, time),
            Workload::Idle => {
                let samples = [(); IDLE_SAMPLES].map(|()| {
                    let cpu = CpuTimer::start(&broker.pids);
                    wait::pass(time);
                    cpu.cores()
                });
                Ok(vec![(Metric::Idle, self.title(), quantile(&samples, 0.0) * 100.0 / nodes)])
            }
            // Clients connect to the last node; the CPU time is that of all.
            Workload::Connect(rate) => {
                let idle_percent = so_far.values(Metric::Idle, IDLE_ROW, &broker.name).pop().unwrap_or(0.0);
                let clients = ((rate as f64 * time.as_secs_f64()) as usize).clamp(1, MAX_CONNECTS);
                let cpu = CpuTimer::start(&broker.pids);
                let times = connect_and_leave(broker, broker.nodes.len() - 1, clients, rate)?;
                let cpu_us = cpu.seconds_above(idle_percent / 100.0 * nodes) * 1e6 / clients as f64;
                let latencies = percentiles(Metric::ConnAck, &self.title(), &times);
                Ok(latencies.into_iter().chain([(Metric::Connect, self.title(), cpu_us)]).collect())
            }
            Workload::Memory(connections) => {
                // As many clients connect first, and stay: they use up what the broker has left over from its start.
                let _first = Idle::connect(broker.nodes[0], connections)?;
                let before = settled_memory(broker);
                let each = |row: &str| {
                    (Metric::Memory, row.into(), (settled_memory(broker) - before) / connections as f64)
                };
                let mut clients = Idle::connect(broker.nodes[0], connections)?;
                let connected = each(UNSUBSCRIBED_ROW);
                clients.subscribe()?;
                Ok(vec![connected, each("with a subscription")])
            }
            Workload::Bulk(round_trip) => links::measure(broker, round_trip, time),
            Workload::Requests => requests(broker).map_err(|error| io::Error::other(error.to_string())),
        }
    }
}

/// Connects clients to a node at a steady rate, disconnects them, and returns how long each waited for its CONNACK.
pub fn connect_and_leave(
    broker: &Broker,
    node: usize,
    clients: usize,
    rate: usize,
) -> io::Result<Vec<Duration>> {
    let fleet = Fleet::measure(broker.nodes[node].address(), clients, rate, &[])?;
    let times = fleet.latencies();
    wait::pass(SETTLE_TIME);
    drop(fleet);
    wait::pass(SETTLE_TIME);
    Ok(times)
}

pub(super) fn percentiles(metric: Metric, title: &str, times: &[Duration]) -> [Sample; 2] {
    [("p50", 0.5), ("p99", 0.99)]
        .map(|(name, share)| (metric, format!("{title}, {name}"), quantile(times, share).as_secs_f64() * 1e3))
}

/// Resident bytes once they have stopped changing.
fn settled_memory(broker: &Broker) -> f64 {
    // Only Rookery's allocator returns memory after a delay.
    let quiet = Duration::from_millis(if broker.is_rookery { 1_000 } else { 300 });
    let (mut last_kb, mut since) = (0, Instant::now());
    while since.elapsed() < quiet {
        wait::pass(Duration::from_millis(100));
        let kb = Process(broker.pids[0]).memory_kb();
        if std::mem::replace(&mut last_kb, kb) != kb {
            since = Instant::now();
        }
    }
    last_kb as f64 * 1024.0
}

fn requests(broker: &Broker) -> cluster_tests::mqtt::Result<Vec<Sample>> {
    let [read, kept] = ["read", "kept"].map(fresh);
    let connect = |node: usize, options: Options| Client::connect(broker.nodes[node], &options);
    // Its messages fit into the socket's buffer, so it need not read them.
    let mut reader = connect(1, Options::v311(&read))?;
    reader.subscribe(&[(&read, 0)])?;
    let mut offline = connect(1, Options::v311(&kept).persistent())?;
    offline.subscribe(&[(&kept, 1)])?;
    offline.disconnect()?;
    let mut client = connect(0, Options::v311(&fresh("requests")))?;
    let mut samples = Vec::new();
    let kinds = [
        ("PUBACK, subscriber on another node", Some(&read)),
        ("PUBACK, offline persistent session", Some(&kept)),
        ("SUBACK", None),
    ];
    for (title, topic) in kinds {
        let mut times = Vec::new();
        for _ in 0..REQUESTS {
            let begin = Instant::now();
            let code = match topic {
                Some(topic) => client.publish(topic, [b'x'; load::PAYLOAD], 1)?,
                None => client.subscribe(&[("requests/+/here", 1)])?[0],
            };
            times.push(begin.elapsed());
            if code >= 0x80 {
                return Err(cluster_tests::mqtt::Error::Refused(code));
            }
            if topic.is_none() {
                client.unsubscribe(&["requests/+/here"])?;
            }
        }
        samples.extend(percentiles(Metric::Request, title, &times));
    }
    // A clean start ends the persistent session.
    connect(1, Options::v311(&kept))?.disconnect()?;
    Ok(samples)
}

impl Publish {
    /// Clean sessions on one node, in closed loops.
    pub fn new(shape: Shape, qos: u8) -> Self {
        Publish { shape, qos, rate: None, subscribed: Subscribed::Clean, placement: Placement::FirstNode }
    }

    pub(super) fn title(self) -> String {
        let is_away = self.subscribed == Subscribed::Away;
        let clients = match self.shape {
            Shape::FanIn(n) | Shape::Bulk(n) => format!("{n} publishers to 1 subscriber"),
            Shape::FanOut(n) => format!("1 publisher to {} subscribers", thousands(n as u64)),
            Shape::Scatter(n, sessions) | Shape::Fleet(n, sessions) => {
                format!("{n} publishers to {} offline sessions", thousands(sessions as u64))
            }
            Shape::Pairs(1) if is_away => "one message at a time".into(),
            Shape::Pairs(n) if is_away => format!("{n} publishers, one message each"),
            Shape::Pairs(1) => "1 pair".into(),
            Shape::Pairs(n) | Shape::Echo(n, _) => format!("{n} pairs"),
        };
        let node = match self.placement {
            Placement::Leader => ", on the leader",
            Placement::Follower => ", on a follower",
            _ => "",
        };
        let rate = self.rate.map(|rate| format!(", {} messages/s", thousands(rate as u64)));
        let qos = (self.subscribed == Subscribed::Clean).then(|| format!(", QoS {}", self.qos));
        format!("{clients}{node}{}{}", rate.unwrap_or_default(), qos.unwrap_or_default())
    }

    pub(super) fn job(self, broker: &Broker) -> io::Result<Job> {
        let Publish { shape, qos, rate, subscribed, placement } = self;
        let node = |index: usize| vec![broker.nodes[index % broker.nodes.len()]];
        let subscribe_at = match placement {
            Placement::FirstNode | Placement::CrossNode => node(0),
            Placement::Spread => broker.nodes.clone(),
            Placement::Leader | Placement::Follower => node(broker.leader()?),
        };
        let publish_at = match placement {
            Placement::CrossNode => node(1),
            Placement::Follower => node(broker.leader()? + 1),
            _ => subscribe_at.clone(),
        };
        let mut job =
            Job { subscribe_at, publish_at, subscribed, rate, ..Job::new(shape, qos, broker.nodes[0]) };
        if subscribed != Subscribed::Clean {
            (job.payload_bytes, job.topic_root) = (DURABLE_PAYLOAD, fresh("load"));
        }
        Ok(job)
    }

    fn measure(self, broker: &Broker, time: Duration) -> io::Result<Vec<Sample>> {
        let mut engine = Engine::connect(self.job(broker)?)?;
        engine.drive(WARM_UP.min(time / 4))?;
        let is_bulk = matches!(self.shape, Shape::Scatter(..)) && self.rate.is_none();
        let serial = is_bulk.then(|| SerialTimer::start(broker));
        let (title, measured) = (self.title(), engine.measure(time, &broker.pids)?);
        let rates = |title: &str, measured: &Measured| {
            let speed = self.rate.is_none().then(|| (Metric::Speed, title.to_owned(), measured.per_second()));
            speed.into_iter().chain([(Metric::Cpu, title.to_owned(), measured.cpu_us())])
        };
        let mut samples = Vec::from_iter(rates(&title, &measured));
        samples.extend(serial.and_then(|timer| timer.sample(&title, &measured)));
        // With many messages in flight in a closed loop, latency only restates the throughput.
        if self.rate.is_some() || matches!(self.shape, Shape::Pairs(..=8)) {
            let times = [("p50", measured.p50_us), ("p99", measured.p99_us)];
            samples.extend(
                times.map(|(name, us)| (Metric::Latency, format!("{title}, {name}"), us as f64 / 1e3)),
            );
        }
        // Persistent sessions are left empty, so that they do not weigh on the next workload.
        match self.subscribed {
            Subscribed::Clean => {}
            Subscribed::Persistent => engine.finish()?,
            Subscribed::Away => {
                let drained = engine.drain(&broker.pids)?;
                if self.rate.is_some() {
                    samples.push((
                        Metric::Cpu,
                        format!("{title}, with draining"),
                        measured.cpu_us() + drained.cpu_us(),
                    ));
                } else if let Shape::Scatter(_, sessions) = self.shape {
                    samples.extend(rates(&format!("draining those {sessions} sessions"), &drained));
                }
            }
        }
        Ok(samples)
    }
}
