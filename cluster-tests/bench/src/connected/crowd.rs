//! Very many clients that do the same thing one after the other, a bounded number of them at a time.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use cluster_tests::mqtt::{
    AckKind, Options, Packet, Prop, Props, Publish, Version, ack, connect, decode, disconnect, prop, publish,
    subscribe,
};
use net::in_memory::{Clients, Connection};
use rustix::time::{ClockId, clock_gettime};

/// Clients that wait for an answer at the same time.
const AT_WORK: usize = 1_000;
/// If the last client has not finished after this time, the node has stalled.
const STALL: Duration = Duration::from_secs(300);
/// A step takes note of the time whenever another such part of the clients has finished.
const PARTS: usize = 10;
/// Everybody subscribes to it in [`Step::SubscribeToAll`].
const FOR_ALL: &str = "all";
const PAYLOAD: &[u8; 16] = b"sixteen of bytes";

/// Ids of packets, by which their answers are told apart.
const SUBSCRIBE: u16 = 1;
const SUBSCRIBE_TO_ALL: u16 = 2;
const RETAIN: u16 = 3;
/// One of this many topics is subscribed to by a filter with a wildcard, if any is.
const WILDCARD: usize = 10;
/// Far more than the clients that are next to each other in memory, and a prime: so each one gets its turn.
const FAR: usize = 7_368_787;

/// The clients of a node.
#[derive(Clone, Copy, Debug)]
pub struct People {
    pub clients: usize,
    /// Topics that each has of its own.
    pub topics: usize,
    /// Whether a tenth of the filters has a wildcard.
    pub has_wildcards: bool,
    pub is_persistent: bool,
}

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It sends CONNECT and waits for CONNACK.
    Connect,
    /// It subscribes to its own topics.
    Subscribe,
    /// It subscribes to a topic that all have.
    SubscribeToAll,
    /// It publishes to one of its topics at QoS 1, and waits for the message. Topics take turns, not clients.
    Publish,
    /// It publishes a retained message at QoS 1, and waits for PUBACK. The messages take turns, not the clients.
    Retain,
    /// It waits for a message at QoS 0 that the first one publishes to all.
    Hear,
    /// It sends PINGREQ and waits for PINGRESP.
    Ping,
    /// It sends DISCONNECT and waits until the node has closed the connection.
    Leave,
}

/// Who takes a step, and how often.
#[derive(Clone, Debug)]
pub struct Turns {
    /// Clients, or topics.
    of: Range<usize>,
    /// So many of these take part,
    among: usize,
    /// each that far from the one before.
    step: usize,
    count: usize,
}

impl Turns {
    /// Everyone once, in order.
    pub fn each(of: Range<usize>) -> Self {
        Self { among: of.len(), count: of.len(), of, step: 1 }
    }

    /// `among` of them in turn, far apart as if each came by chance.
    pub fn scattered(of: Range<usize>, among: usize, count: usize) -> Self {
        Self { of, among, step: FAR, count }
    }

    fn number(&self, turn: usize) -> usize {
        self.of.start + turn % self.among * self.step % self.of.len()
    }
}

/// What a step took, for all clients together.
#[derive(Clone, Copy, Debug)]
pub struct Lap {
    pub took: Duration,
    /// CPU seconds of this process: of the node and its clients.
    pub cpu_s: f64,
    /// How long the first and the last tenth of the clients took.
    pub first: Duration,
    pub last: Duration,
    /// The longest time in which no client finished.
    pub longest_gap: Duration,
}

struct Progress {
    step: Step,
    turns: Turns,
    /// The next turn to begin.
    next: AtomicUsize,
    finished: AtomicUsize,
    begun: Instant,
    /// When the last client finished, and the longest time between two, microseconds.
    last_us: AtomicU64,
    gap_us: AtomicU64,
    parts: Mutex<Vec<Duration>>,
    over: Sender<()>,
}

/// Clients of one node in the same process.
pub struct Crowd {
    broker: SocketAddr,
    people: People,
    streams: OnceLock<Vec<Connection>>,
    now: Mutex<Option<Arc<Progress>>>,
}

impl Crowd {
    /// Clients that are not connected yet.
    pub fn new(broker: SocketAddr, people: People) -> Arc<Self> {
        let (streams, now) = (OnceLock::new(), Mutex::default());
        let crowd = Arc::new(Self { broker, people, streams, now });
        crowd
            .streams
            .get_or_init(|| (0..people.clients as u32).map(|n| Connection::new(n, crowd.clone())).collect());
        crowd
    }

    fn streams(&self) -> &[Connection] {
        self.streams.get().map_or(&[], Vec::as_slice)
    }

    /// Opens connections for the clients from the first on, which send nothing yet.
    ///
    /// # Panics
    /// When the node does not listen.
    pub fn open(&self, count: usize) {
        for stream in &self.streams()[..count] {
            stream.connect(self.broker).expect("the node listens");
        }
    }

    /// Lets clients take the step in turn. The connections of the first `open` clients are open already.
    ///
    /// # Panics
    /// When a client gets another answer than it expects, or none.
    pub fn take(&self, step: Step, turns: Turns) -> Lap {
        let (over, ended): (_, Receiver<()>) = channel();
        let (cpu, count) = (cpu_time(), turns.count);
        let at_work = match step {
            Step::Hear => count,
            Step::Subscribe => (AT_WORK / self.people.topics).clamp(1, count),
            _ => AT_WORK.min(count),
        };
        let numbers: Vec<usize> = (0..at_work).map(|turn| turns.number(turn)).collect();
        let progress = Arc::new(Progress {
            step,
            turns,
            next: AtomicUsize::new(at_work),
            finished: AtomicUsize::new(0),
            begun: Instant::now(),
            last_us: AtomicU64::new(0),
            gap_us: AtomicU64::new(0),
            parts: Mutex::default(),
            over,
        });
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = Some(progress.clone());
        let first = if step == Step::Hear { 1 } else { at_work };
        numbers[..first].iter().for_each(|number| self.begin(step, *number));
        ended
            .recv_timeout(STALL)
            .unwrap_or_else(|_| panic!("{} of {count}: {step:?}", progress.finished.load(Ordering::Relaxed)));
        let parts = progress.parts.lock().unwrap_or_else(PoisonError::into_inner);
        let mut latest = parts.iter().rev().copied();
        let (took, before_last) = (latest.next().unwrap_or_default(), latest.next().unwrap_or_default());
        Lap {
            took,
            cpu_s: (cpu_time() - cpu).as_secs_f64(),
            first: parts[0],
            last: took.saturating_sub(before_last),
            longest_gap: Duration::from_micros(progress.gap_us.load(Ordering::Relaxed)),
        }
    }

    fn begin(&self, step: Step, number: usize) {
        let client = match step {
            Step::Publish => number / self.people.topics,
            Step::Retain => number % self.people.clients,
            _ => number,
        };
        let stream = &self.streams()[client];
        let message = |topic: String, id: u16| {
            let (payload, qos, retain) = (PAYLOAD.to_vec(), u8::from(id > 0), id == RETAIN);
            let message = Publish { topic, payload, qos, retain, dup: false, id, props: Props::default() };
            publish(Version::V5, &message)
        };
        let bytes = match step {
            Step::Connect => {
                if !stream.is_accepted() {
                    stream.connect(self.broker).expect("the node listens");
                }
                let mut options = Options::v5(&format!("device-{client}")).keep_alive_s(0);
                if self.people.is_persistent {
                    options.clean_start = false;
                    options.props = Props::default().with(prop::SESSION_EXPIRY_S, Prop::U32(86_400));
                }
                connect(&options)
            }
            Step::Subscribe => {
                let topics = client * self.people.topics..(client + 1) * self.people.topics;
                let filters: Vec<String> = topics.map(|topic| self.filter(topic)).collect();
                let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
                subscribe(Version::V5, SUBSCRIBE, &filters, &Props::default())
            }
            Step::SubscribeToAll => {
                subscribe(Version::V5, SUBSCRIBE_TO_ALL, &[(FOR_ALL, 0)], &Props::default())
            }
            Step::Publish => message(topic(number), 1),
            Step::Retain => message(format!("devices/{number}/state"), RETAIN),
            Step::Hear => message(FOR_ALL.to_owned(), 0),
            Step::Ping => vec![0xc0, 0],
            Step::Leave => disconnect(Version::V5, 0),
        };
        stream.send(&bytes);
    }

    fn filter(&self, number: usize) -> String {
        match self.people.has_wildcards && number.is_multiple_of(WILDCARD) {
            true => format!("devices/{number}/+"),
            false => topic(number),
        }
    }

    /// A client has taken the step. The next one begins.
    fn finish(&self, step: Step) {
        let now = self.now.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let now = now.expect("a step");
        assert_eq!(step, now.step);
        let (elapsed, count) = (now.begun.elapsed(), now.turns.count);
        let us = elapsed.as_micros() as u64;
        let gap_us = us.saturating_sub(now.last_us.swap(us, Ordering::Relaxed));
        now.gap_us.fetch_max(gap_us, Ordering::Relaxed);
        let next = now.next.fetch_add(1, Ordering::Relaxed);
        if next < count {
            self.begin(step, now.turns.number(next));
        }
        let finished = now.finished.fetch_add(1, Ordering::Relaxed) + 1;
        if finished.is_multiple_of(count.div_ceil(PARTS)) || finished == count {
            now.parts.lock().unwrap_or_else(PoisonError::into_inner).push(elapsed);
        }
        if finished == count {
            // Whoever waits has given up otherwise.
            let _ = now.over.send(());
        }
    }
}

fn topic(number: usize) -> String {
    format!("devices/{number}/commands")
}

/// CPU time of this process: of the node and its clients.
fn cpu_time() -> Duration {
    let at = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(at.tv_sec.unsigned_abs(), at.tv_nsec as u32)
}

impl Clients for Crowd {
    fn receive(&self, client: u32, mut bytes: &[u8]) {
        while let Some((packet, length)) = decode(Version::V5, bytes).expect("a packet") {
            bytes = &bytes[length..];
            let step = match packet {
                Packet::ConnAck { code: 0, .. } => Step::Connect,
                Packet::SubAck { id: SUBSCRIBE, codes, .. } if codes.iter().all(|code| *code == 1) => {
                    Step::Subscribe
                }
                Packet::SubAck { id: SUBSCRIBE_TO_ALL, codes, .. } if codes == [0] => Step::SubscribeToAll,
                Packet::Publish(message) if message.qos == 1 => {
                    self.streams()[client as usize].send(&ack(AckKind::PubAck, message.id));
                    Step::Publish
                }
                Packet::Publish(_) => Step::Hear,
                Packet::PingResp => Step::Ping,
                Packet::Ack(ack) if ack.id == RETAIN && ack.code == 0 => Step::Retain,
                Packet::Ack(_) => continue,
                other => panic!("client {client} got {other:?}"),
            };
            self.finish(step);
        }
        assert!(bytes.is_empty(), "client {client} got a part of a packet");
    }

    fn ended(&self, client: u32) {
        if self.streams()[client as usize].close() {
            self.finish(Step::Leave);
        }
    }
}
