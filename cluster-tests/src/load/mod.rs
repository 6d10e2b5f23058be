//! Load generators that are cheap enough not to distort a measurement: one thread, one epoll, prebuilt MQTT 3.1.1 frames.
//!
//! - [`Engine`] publishes, either at a steady rate or in closed loops: a fixed number of messages is in flight, and the
//!   next is sent when one has arrived (and, above QoS 0, was acknowledged). [`Steady`] runs it in the background, and
//!   [`Idle`] only sets up its connections. It can also drain the offline sessions that it has filled.
//! - [`Fleet`] connects and reconnects clients.
//! - [`Sessions`] creates persistent sessions whose clients are offline.
//! - [`Publisher`] publishes in bulk and survives failures; [`Probe`] measures durable latency meanwhile.
//! - [`Sequence`] fills and drains the backlog of one session.
//! - [`StreamHistory`] fills a stream and reads it.
//! - [`Jobs`] fills a work queue, and [`Workers`] drain it.
//! - [`mux`] carries many connections over one socket, and [`relay`] turns them into TLS connections.

mod engine;
mod fleet;
pub mod frames;
mod idle;
mod jobs;
mod link;
pub mod mux;
mod priority;
mod probe;
mod publisher;
pub mod relay;
mod sequence;
mod sessions;
mod steady;
mod stream_history;

use std::collections::HashMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Poll};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use crate::attack::Process;
use crate::mqtt::Transport;
use crate::worker::Stop;

pub use engine::{Engine, run};
pub use fleet::{Counters, Credentials, Devices, Fleet, FleetConfig, Reconnect};
pub use idle::Idle;
pub use jobs::{Jobs, WorkerForm, Workers};
pub use link::Link;
pub use priority::{low_priority, own_thread};
pub use probe::Probe;
pub use publisher::Publisher;
pub use sequence::Sequence;
pub use sessions::Sessions;
pub use steady::Steady;
pub use stream_history::StreamHistory;

/// Connections per source address. With many more, the kernel searches long for a free port.
const PER_SOURCE: usize = 500;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of payload in a message, unless its job says otherwise.
pub const PAYLOAD: usize = 64;
pub const BULK_PAYLOAD: usize = 16_000;

/// Load before each measurement: connections settle, caches fill, allocators grow.
pub const WARM_UP: Duration = Duration::from_millis(500);

/// How many clients publish and subscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// `n` publishers to one subscriber, 10 messages of each in flight.
    FanIn(usize),
    /// One publisher to `n` subscribers, 4 messages in flight.
    FanOut(usize),
    /// `n` publishers, each with its own subscriber, 1 message in flight.
    Pairs(usize),
    /// Publishers and subscribers. Each publisher sends to the subscribers' own topics in turn, 10 messages in flight.
    Scatter(usize, usize),
    /// As [`Self::Scatter`], in a pseudorandom order, to offline sessions that [`Job::sessions`] has created.
    Fleet(usize, usize),
    /// `n` publishers of this payload, each to its own topic, 10 messages in flight. Unless they are
    /// [`Subscribed::Away`], they receive their own messages at QoS 0. Latency is not measured.
    Echo(usize, &'static str),
    /// `n` publishers of [`BULK_PAYLOAD`] bytes to one subscriber that is [`Subscribed::Away`], 128 messages of each in
    /// flight.
    Bulk(usize),
}

impl Shape {
    fn publishers(self) -> usize {
        match self {
            Shape::FanIn(n)
            | Shape::Pairs(n)
            | Shape::Scatter(n, _)
            | Shape::Fleet(n, _)
            | Shape::Echo(n, _)
            | Shape::Bulk(n) => n,
            Shape::FanOut(_) => 1,
        }
    }

    fn subscribers(self) -> usize {
        match self {
            Shape::Echo(..) | Shape::Fleet(..) => 0,
            Shape::FanIn(_) | Shape::Bulk(_) => 1,
            Shape::FanOut(n) | Shape::Pairs(n) | Shape::Scatter(_, n) => n,
        }
    }

    /// Messages that each publisher keeps in flight.
    fn window(self) -> u64 {
        match self {
            Shape::FanIn(_) | Shape::Scatter(..) | Shape::Fleet(..) | Shape::Echo(..) => 10,
            Shape::FanOut(_) => 4,
            Shape::Pairs(_) => 1,
            Shape::Bulk(_) => 128,
        }
    }

    fn topics(self) -> usize {
        match self {
            Shape::FanIn(_) | Shape::Bulk(_) | Shape::FanOut(_) => 1,
            Shape::Pairs(n) | Shape::Scatter(_, n) | Shape::Fleet(_, n) | Shape::Echo(n, _) => n,
        }
    }

    /// The number of topics that each publisher cycles through.
    fn stride(self) -> usize {
        if let Shape::Scatter(_, subscribers) = self { subscribers } else { 1 }
    }

    /// The index of the topic of a publisher's message with this number.
    fn topic_index(self, publisher: usize, number: u64) -> usize {
        if let Shape::Fleet(publishers, sessions) = self {
            // A large prime, so that consecutive messages share no cache line and no index page.
            return (number as usize * publishers + publisher) * 2_654_435_761 % sessions;
        }
        (publisher + number as usize % self.stride()) % self.topics()
    }
}

/// What sessions the subscribers have. Persistent ones stay, and get the messages of later measurements
/// with the same [`Job::topic_root`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscribed {
    Clean,
    Persistent,
    /// Persistent, and the clients are away: a message counts when the broker has acknowledged it.
    Away,
}

#[derive(Clone, Debug)]
pub struct Job {
    pub shape: Shape,
    /// Subscriber i connects to target i, modulo their count. So do publishers.
    pub subscribe_at: Vec<Transport>,
    pub publish_at: Vec<Transport>,
    pub qos: u8,
    /// Unless the shape has its own payload. At least 16, for the stamp.
    pub payload_bytes: usize,
    pub subscribed: Subscribed,
    /// Messages a second of all publishers together. Without it, they publish in closed loops.
    pub rate: Option<usize>,
    /// The first level of all topics.
    pub topic_root: String,
    /// Prepended to the topic in each subscription, such as `$stream/NAME/`.
    pub filter_prefix: String,
}

impl Job {
    /// Clean sessions on one broker, in closed loops.
    pub fn new(shape: Shape, qos: u8, broker: impl Into<Transport>) -> Self {
        let at = vec![broker.into()];
        Job {
            shape,
            subscribe_at: at.clone(),
            publish_at: at,
            qos,
            payload_bytes: PAYLOAD,
            subscribed: Subscribed::Clean,
            rate: None,
            topic_root: "load".into(),
            filter_prefix: String::new(),
        }
    }

    /// The sessions of a [`Shape::Fleet`].
    pub fn sessions(&self) -> Sessions {
        let brokers = self.subscribe_at.iter().map(|transport| transport.address()).collect();
        Sessions { prefix: format!("{}/pair", self.topic_root), ..Sessions::of_devices(brokers, 250) }
    }

    fn topic(&self, index: usize) -> String {
        let root = &self.topic_root;
        match self.shape {
            Shape::FanIn(_) | Shape::Bulk(_) => format!("{root}/in"),
            Shape::FanOut(_) => format!("{root}/out"),
            Shape::Pairs(_) | Shape::Scatter(..) | Shape::Fleet(..) | Shape::Echo(..) => {
                format!("{root}/pair/{index}")
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Measured {
    pub delivered: u64,
    pub seconds: f64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub broker_cpu_s: f64,
}

impl Measured {
    pub fn per_second(&self) -> f64 {
        self.delivered as f64 / self.seconds
    }

    /// Microseconds of the broker's CPU per delivery, which is also seconds per million.
    pub fn cpu_us(&self) -> f64 {
        self.broker_cpu_s * 1e6 / self.delivered.max(1) as f64
    }
}

/// Measures the CPU time of processes. `/proc/PID/stat` counts in steps of 10 ms, too coarse for an idle broker, so this
/// sums the scheduler's figures per thread. These miss threads that have ended, so the coarse figure is a lower bound.
pub struct CpuTimer {
    pids: Vec<u32>,
    began: Instant,
    before_ns: HashMap<String, u64>,
    coarse_before_s: f64,
}

impl CpuTimer {
    pub fn start(pids: &[u32]) -> Self {
        CpuTimer {
            pids: pids.to_vec(),
            began: Instant::now(),
            before_ns: Self::threads_ns(pids).collect(),
            coarse_before_s: Self::coarse_s(pids),
        }
    }

    fn coarse_s(pids: &[u32]) -> f64 {
        let running = pids.iter().filter(|pid| fs::metadata(format!("/proc/{pid}")).is_ok());
        running.map(|pid| Process(*pid).cpu_s()).sum()
    }

    fn threads_ns(pids: &[u32]) -> impl Iterator<Item = (String, u64)> {
        let threads =
            pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten().flatten();
        threads.filter_map(|thread| {
            let ns =
                fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
            Some((thread.file_name().into_string().ok()?, ns))
        })
    }

    pub fn seconds(&self) -> f64 {
        let used =
            |(thread, ns): (String, u64)| ns.saturating_sub(*self.before_ns.get(&thread).unwrap_or(&0));
        // User and system time are each rounded down to a step.
        let at_least_s = Self::coarse_s(&self.pids) - self.coarse_before_s - 0.02 * self.pids.len() as f64;
        at_least_s.max(Self::threads_ns(&self.pids).map(used).sum::<u64>() as f64 / 1e9)
    }

    /// The CPU seconds beyond those of an idle load of this many cores.
    pub fn seconds_above(&self, idle_cores: f64) -> f64 {
        self.seconds() - idle_cores * self.began.elapsed().as_secs_f64()
    }

    /// The average number of busy cores.
    pub fn cores(&self) -> f64 {
        self.seconds() / self.began.elapsed().as_secs_f64()
    }
}

/// Repeats `step` until it fails or the worker is stopped.
fn repeat(stop: &Stop, mut step: impl FnMut() -> io::Result<()>) {
    while !stop.is_requested() {
        if let Err(error) = step() {
            return eprintln!("a load thread failed: {error}");
        }
    }
}

/// Writes as much of `out` as the socket accepts and keeps the rest.
fn flush(stream: &mut TcpStream, out: &mut Vec<u8>) -> io::Result<()> {
    while !out.is_empty() {
        match stream.write(out) {
            Ok(written) => drop(out.drain(..written)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Waits for events. An interruption by a signal is not an error.
fn poll(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    match poll.poll(events, Some(timeout)) {
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
        done => done,
    }
}

/// Gives a group of clients its own client ids and loopback source addresses. The ports of an earlier group stay in
/// TIME_WAIT for a minute, and would slow down the kernel's search for a free one.
struct Run(u32);

impl Run {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        Run(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    fn client_id(&self, client: usize) -> String {
        format!("{}-{}-{client}", std::process::id(), self.0)
    }

    fn socket(&self, client: usize) -> io::Result<Socket> {
        let network = Ipv4Addr::new(127, 1 + ((std::process::id() + self.0) % 250) as u8, 1, 1);
        let source = Ipv4Addr::from_bits(network.to_bits() + (client / PER_SOURCE) as u32);
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
        socket.set_tcp_nodelay(true)?;
        Ok(socket)
    }

    /// Connects a blocking socket.
    fn connect(&self, client: usize, to: SocketAddr) -> io::Result<std::net::TcpStream> {
        let socket = self.socket(client)?;
        socket.connect_timeout(&to.into(), ANSWER_TIMEOUT)?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(socket.into())
    }

    /// Begins to connect a non-blocking socket.
    fn dial(&self, client: usize, to: SocketAddr) -> io::Result<TcpStream> {
        let socket = self.socket(client)?;
        socket.set_nonblocking(true)?;
        match socket.connect(&to.into()) {
            Err(error) if error.raw_os_error() != Some(Errno::INPROGRESS.raw_os_error()) => Err(error),
            _ => Ok(TcpStream::from_std(socket.into())),
        }
    }
}
