//! Well-behaved clients that publish to each other and measure latency: on the attacked node, between nodes, and
//! between the other nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::noise;
use crate::mqtt::{Client, Error, Options, Transport, VERSIONS, Version};
use crate::{fresh, wait};

/// The name of the row that measures the machine without a broker.
pub const NOISE: &str = "the machine itself";
/// Codes of a node that has no lease, as on an overloaded machine. The client tries again and the clock keeps running.
const NOT_NOW: u8 = 0x80;
const UNAVAILABLE: u8 = 0x88;
const UNAVAILABLE_V3: u8 = 3;
/// A message that takes longer counts as lost.
const ARRIVES: Duration = Duration::from_secs(20);
/// Rounds between two PINGREQs of the subscriber, which sends nothing else at QoS 0.
const PING_EVERY: u64 = 50;

/// The latencies of one client or pair.
#[derive(Debug)]
pub(super) struct Row {
    name: String,
    samples: Mutex<Vec<Duration>>,
}

impl Row {
    pub fn record(&self, took: Duration) {
        self.samples.lock().expect("no panic with the lock held").push(took);
    }
}

struct Pair {
    name: &'static str,
    from: Transport,
    to: Transport,
    qos: u8,
    version: Version,
    persistent: bool,
}

/// The clients; each pair has its own thread.
#[derive(Debug)]
pub struct Bystanders {
    rows: Vec<Arc<Row>>,
    stop: Arc<AtomicBool>,
    failures: mpsc::Receiver<String>,
    threads: Vec<JoinHandle<()>>,
}

impl Bystanders {
    /// Connects the clients. The first node is the one that is attacked; with a single node all clients are on it.
    pub fn start(tcp: &[std::net::SocketAddr], ws: std::net::SocketAddr) -> Self {
        let at = |i: usize| Transport::Tcp(tcp[i % tcp.len()]);
        // A node without a lease, as on an overloaded machine, has to close 3.x clients that publish at QoS 1. So these
        // are 5.0 clients, which get a reason code and try again.
        let [v31, v311, v5] = VERSIONS;
        let pair = |name, from, to, qos, version| Pair { name, from, to, qos, version, persistent: false };
        let mut pairs = vec![
            pair("on the node, QoS 0", at(0), at(0), 0, v311),
            pair("on the node, QoS 1", at(0), at(0), 1, v5),
            pair("WebSocket on the node, QoS 1", Transport::Ws(ws), Transport::Ws(ws), 1, v5),
            Pair { persistent: true, ..pair("persistent on the node, QoS 1", at(1), at(0), 1, v5) },
        ];
        if tcp.len() > 1 {
            pairs.push(pair("from the node, QoS 1", at(0), at(1), 1, v5));
            pairs.push(pair("to the node, QoS 0", at(2), at(0), 0, v31));
            pairs.push(pair("away from the node, QoS 1", at(1), at(2), 1, v5));
        }
        let stop = Arc::new(AtomicBool::new(false));
        let (report, failures) = mpsc::channel();
        let (mut rows, mut threads) = (Vec::new(), Vec::new());
        let mut row = |name: String| {
            let row = Arc::new(Row { name, samples: Mutex::default() });
            rows.push(row.clone());
            row
        };
        for pair in pairs {
            let acked = (pair.qos > 0).then(|| row(format!("{}: PUBACK", pair.name)));
            let arrived = row(format!("{}: delivery", pair.name));
            let (stop, report) = (stop.clone(), report.clone());
            threads.push(std::thread::spawn(move || {
                if let Err(what) = exchange_messages(&pair, acked.as_deref(), &arrived, &stop) {
                    // The arena no longer listens if it has already failed.
                    let _ = report.send(format!("{}: {what}", pair.name));
                }
            }));
        }
        let connected = row("on the node: CONNECT".into());
        let (again, to) = (stop.clone(), [Transport::Tcp(tcp[0]), Transport::Ws(ws)]);
        let failed = report.clone();
        threads.push(std::thread::spawn(move || {
            if let Err(what) = visit(to, &connected, &again) {
                let _ = failed.send(format!("a new client: {what}"));
            }
        }));
        let itself = row(NOISE.into());
        let again = stop.clone();
        threads.push(std::thread::spawn(move || {
            if let Err(what) = noise::measure(&itself, &again) {
                let _ = report.send(format!("{NOISE}: {what}"));
            }
        }));
        Bystanders { rows, stop, failures, threads }
    }

    /// Takes the measurements since the last call.
    pub fn take(&self) -> Vec<(String, Vec<Duration>)> {
        let take = |row: &Arc<Row>| {
            (row.name.clone(), std::mem::take(&mut *row.samples.lock().expect("no panic with the lock held")))
        };
        self.rows.iter().map(take).collect()
    }

    /// Whether every row has at least `count` measurements.
    pub fn have(&self, count: usize) -> bool {
        self.rows.iter().all(|row| row.samples.lock().expect("no panic with the lock held").len() >= count)
    }

    /// # Panics
    /// When a client lost a connection or a message.
    #[track_caller]
    pub fn check(&self) {
        if let Ok(failure) = self.failures.try_recv() {
            panic!("a bystander failed: {failure}");
        }
    }

    /// Stops the clients after their current round.
    pub fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in std::mem::take(&mut self.threads) {
            thread.join().expect("a bystander's thread ends");
        }
        self.check();
    }
}

impl Drop for Bystanders {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Publishes one message at a time, and waits until it is acknowledged and delivered.
fn exchange_messages(
    pair: &Pair,
    acked: Option<&Row>,
    arrived: &Row,
    stop: &AtomicBool,
) -> Result<(), String> {
    let fail = |at: u64| move |e: Error| format!("message {at}: {e}");
    let topic = fresh("bystander");
    let options = |role: &str| Options::new(pair.version, &fresh(role));
    let mut publisher = connect_retrying(pair.from, &options("bp")).map_err(fail(0))?;
    let receiving = if pair.persistent { options("bs").persistent() } else { options("bs") };
    let mut subscriber = connect_retrying(pair.to, &receiving).map_err(fail(0))?;
    let began = Instant::now();
    while subscriber.subscribe(&[(&topic, pair.qos)]).map_err(fail(0))?[0] >= NOT_NOW {
        if began.elapsed() > ARRIVES {
            return Err("not subscribed".into());
        }
    }
    // `again`: the last message that was sent more than once.
    let (mut at, mut again) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        at += 1;
        let sent = Instant::now();
        let mut code = NOT_NOW;
        while code == NOT_NOW && sent.elapsed() < ARRIVES {
            code = publisher.publish(&topic, at.to_string(), pair.qos).map_err(fail(at))?;
            if code == NOT_NOW {
                again = at;
            }
        }
        if code >= 0x80 {
            return Err(format!("message {at} was refused with {code:#04x}"));
        }
        if let Some(acked) = acked {
            acked.record(sent.elapsed());
        }
        loop {
            let text = subscriber.recv(ARRIVES).map_err(fail(at))?.text();
            match text.parse::<u64>() {
                Ok(number) if number == at => break,
                // A message that was sent again may arrive again.
                Ok(number) if number == again && pair.qos > 0 => {}
                _ => return Err(format!("message {text} instead of {at}")),
            }
        }
        arrived.record(sent.elapsed());
        if at.is_multiple_of(PING_EVERY) {
            subscriber.ping().map_err(fail(at))?;
        }
        wait::pause();
    }
    Ok(())
}

/// Connects; tries again while the node has no lease, as on an overloaded machine.
fn connect_retrying(to: Transport, options: &Options) -> crate::mqtt::Result<Client> {
    let began = Instant::now();
    loop {
        match Client::connect(to, options) {
            Err(Error::Refused(UNAVAILABLE | UNAVAILABLE_V3)) if began.elapsed() < ARRIVES => wait::pause(),
            other => return other,
        }
    }
}

/// Connects, pings and disconnects, again and again.
fn visit(to: [Transport; 2], connected: &Row, stop: &AtomicBool) -> Result<(), String> {
    for at in 0_usize.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let fail = |e: Error| format!("visit {at}: {e}");
        let began = Instant::now();
        let options = Options::new(VERSIONS[at % VERSIONS.len()], &fresh("bv"));
        let mut client = connect_retrying(to[at % to.len()], &options).map_err(fail)?;
        connected.record(began.elapsed());
        client.ping().map_err(fail)?;
        client.disconnect().map_err(fail)?;
        wait::pause();
    }
    Ok(())
}
