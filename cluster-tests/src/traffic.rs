//! Publishers that continue through failures and remember what was acknowledged, and a subscriber that checks that it
//! received everything.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::mqtt::{Client, Error, Options, Props, Publish, Received};
use crate::{fresh, wait};

/// Messages in flight per publisher; lower than every Receive Maximum that a broker grants here.
const WINDOW: usize = 8;

/// Acknowledgements between two pauses. The tests need steady load, not maximum load, so that the backlog of an
/// offline subscriber drains quickly.
const PACE: usize = 8;

/// A publisher gives up its connection after this long without an answer. Longer than a lease, so that it leaves a
/// paused node but not a busy one.
const SILENCE: Duration = Duration::from_secs(4);

/// The messages of a publisher are `0, 1, 2, …`, each as text on `<prefix>/<publisher>`.
struct Publisher {
    topic: String,
    /// The addresses of the nodes; after a failure, the next one is used.
    addresses: Vec<SocketAddr>,
    turn: usize,
    /// Messages not acknowledged yet, in order.
    open: VecDeque<u64>,
    next: u64,
    /// Messages a second; `None`: as many as are acknowledged.
    rate: Option<f64>,
    begin: Instant,
    acked: Vec<u64>,
    /// Messages that were sent on more than one connection.
    resent: BTreeSet<u64>,
}

/// The last acknowledgement of any publisher, and the longest time between two.
struct Pulse {
    last: Instant,
    longest: Duration,
}

/// Counters that the publishers update.
struct Progress {
    count: AtomicU64,
    pulse: Mutex<Pulse>,
}

impl Progress {
    fn beat(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
        let mut pulse = self.pulse.lock().unwrap_or_else(PoisonError::into_inner);
        pulse.longest = pulse.longest.max(pulse.last.elapsed());
        pulse.last = Instant::now();
    }
}

/// Publishers at QoS 1, each on its own thread.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    progress: Arc<Progress>,
    threads: Vec<JoinHandle<Publisher>>,
}

/// The acknowledged numbers by topic.
pub type Acked = BTreeMap<String, Vec<u64>>;

impl Traffic {
    /// Starts `publishers` that send up to a few hundred messages a second each. Publisher k starts with address k and
    /// goes to the next one when its connection fails.
    pub fn start(prefix: &str, addresses: &[SocketAddr], publishers: usize) -> Self {
        Traffic::begin(prefix, addresses, publishers, None)
    }

    /// Like [`start`](Self::start), with this many messages a second in all. What could not be sent in time follows.
    pub fn at_rate(prefix: &str, addresses: &[SocketAddr], publishers: usize, per_second: u32) -> Self {
        Traffic::begin(prefix, addresses, publishers, Some(f64::from(per_second) / publishers as f64))
    }

    fn begin(prefix: &str, addresses: &[SocketAddr], publishers: usize, rate: Option<f64>) -> Self {
        let pulse = Pulse { last: Instant::now(), longest: Duration::ZERO };
        let progress = Arc::new(Progress { count: AtomicU64::new(0), pulse: Mutex::new(pulse) });
        let stop = Arc::new(AtomicBool::new(false));
        let threads = (0..publishers).map(|k| {
            let publisher = Publisher {
                topic: format!("{prefix}/{k}"),
                addresses: addresses.to_vec(),
                turn: k,
                open: VecDeque::new(),
                next: 0,
                rate,
                begin: Instant::now(),
                acked: Vec::new(),
                resent: BTreeSet::new(),
            };
            let (stop, progress) = (Arc::clone(&stop), Arc::clone(&progress));
            std::thread::spawn(move || publisher.run(&stop, &progress))
        });
        let threads = threads.collect();
        Traffic { stop, progress, threads }
    }

    /// The number of messages acknowledged so far.
    pub fn acked(&self) -> u64 {
        self.progress.count.load(Ordering::Relaxed)
    }

    /// The longest time without any acknowledgement so far, including the current gap.
    pub fn longest_silence(&self) -> Duration {
        let pulse = self.progress.pulse.lock().unwrap_or_else(PoisonError::into_inner);
        pulse.longest.max(pulse.last.elapsed())
    }

    /// Waits until `more` further messages have been acknowledged.
    #[track_caller]
    pub fn wait_more(&self, more: u64) {
        let want = self.acked() + more;
        let what = format!("{more} more messages acknowledged");
        wait::eventually(&what, Duration::from_secs(60), || (self.acked() >= want).then_some(()));
    }

    /// Stops the publishers once everything in flight has been acknowledged, and returns what was.
    pub fn stop(self) -> Acked {
        self.finish().0
    }

    /// Like [`stop`](Self::stop), and also returns what was sent on more than one connection. A broker cannot know that
    /// these are the same messages.
    pub fn finish(self) -> (Acked, Acked) {
        self.stop.store(true, Ordering::Relaxed);
        let done = self.threads.into_iter().map(|thread| thread.join().expect("the publisher thread ends"));
        done.map(|publisher| {
            let resent = publisher.resent.into_iter().collect();
            ((publisher.topic.clone(), publisher.acked), (publisher.topic, resent))
        })
        .unzip()
    }
}

impl Publisher {
    fn run(mut self, stop: &AtomicBool, progress: &Progress) -> Self {
        let client_id = fresh("publisher");
        let end = |stop: &AtomicBool| stop.load(Ordering::Relaxed);
        // Wait for messages in flight, but not for ever: the cluster may be gone.
        let mut grace: Option<Instant> = None;
        loop {
            if end(stop) {
                let until = *grace.get_or_insert_with(|| Instant::now() + Duration::from_secs(30));
                if self.open.is_empty() || Instant::now() > until {
                    return self;
                }
            }
            let address = self.addresses[self.turn % self.addresses.len()];
            if let Ok(mut client) = Client::connect(address, &Options::v5(&client_id)) {
                // The next connection continues with the open messages.
                let _ = self.publish(&mut client, stop, progress);
            } else {
                wait::pause();
            }
            if !end(stop) || !self.open.is_empty() {
                self.turn += 1;
            }
        }
    }

    /// Whether the next message would come too early for its rate.
    fn is_early(&self) -> bool {
        self.rate.is_some_and(|rate| self.next as f64 >= rate * self.begin.elapsed().as_secs_f64())
    }

    /// Publishes until `stop` is set or the connection fails.
    fn publish(&mut self, client: &mut Client, stop: &AtomicBool, progress: &Progress) -> Result<(), Error> {
        let mut sent: VecDeque<(u16, u64)> = VecDeque::new();
        let mut again: VecDeque<u64> = self.open.clone();
        self.resent.extend(&self.open);
        loop {
            while sent.len() < WINDOW {
                let number = match again.pop_front() {
                    Some(number) => number,
                    None if stop.load(Ordering::Relaxed) || self.is_early() => break,
                    None => {
                        self.open.push_back(self.next);
                        self.next += 1;
                        self.next - 1
                    }
                };
                let id = client.take_id();
                sent.push_back((id, number));
                client.send_publish(&Publish {
                    topic: self.topic.clone(),
                    payload: number.to_string().into_bytes(),
                    qos: 1,
                    retain: false,
                    dup: false,
                    id,
                    props: Props::default(),
                })?;
            }
            if sent.is_empty() && !stop.load(Ordering::Relaxed) {
                wait::pause();
                continue;
            }
            if sent.is_empty() {
                return client.send(&crate::mqtt::disconnect(crate::mqtt::Version::V5, 0));
            }
            let ack = client.next_puback(SILENCE)?;
            let (id, number) = sent.pop_front().expect("not empty");
            if ack.id != id {
                return Err(Error::Protocol(format!("PUBACK {} before {id}", ack.id)));
            }
            if ack.code >= 0x80 {
                // The message was refused, so it must be sent again on another connection.
                return Err(Error::Disconnected(ack.code));
            }
            self.open.pop_front();
            self.acked.push(number);
            progress.beat();
            if self.rate.is_none() && self.acked.len().is_multiple_of(PACE) {
                wait::pause();
            }
        }
    }
}

/// A persistent subscriber at QoS 1 that moves between nodes.
pub struct Collector {
    options: Options,
    client: Option<Client>,
    received: Received,
    seen: Arrivals,
}

impl Collector {
    /// Connects to `address` and subscribes to the topics of the [`Traffic`] with this prefix. Start that afterwards.
    pub fn subscribe(address: SocketAddr, prefix: &str) -> Self {
        let options = Options::v5(&fresh("collector")).persistent();
        let mut client = Client::connect(address, &options).expect("the collector connects");
        let codes = client.subscribe(&[(&format!("{prefix}/+"), 1)]).expect("SUBACK");
        assert_eq!(codes, [1]);
        Collector { options, client: Some(client), received: Received::new(), seen: Arrivals::default() }
    }

    /// Connects to `address`; an existing connection is dropped first.
    ///
    /// # Panics
    /// When the session is gone.
    pub fn move_to(&mut self, address: SocketAddr) {
        self.leave();
        let options = self.options.clone();
        // The node may be electing a leader or have no lease yet.
        let mut client = wait::eventually("the collector reconnects", Duration::from_secs(30), || {
            Client::connect(address, &options).ok()
        });
        assert!(client.session_present, "the session of {} is lost", options.client_id);
        client.received = std::mem::take(&mut self.received);
        self.client = Some(client);
    }

    /// Drops the connection without DISCONNECT.
    pub fn leave(&mut self) {
        if let Some(client) = self.client.take() {
            self.received = client.crash();
        }
    }

    /// Receives messages for the time of `window`. Returns false if the connection was lost.
    pub fn collect(&mut self, window: Duration) -> bool {
        let deadline = Instant::now() + window;
        let Some(client) = self.client.as_mut() else { return false };
        loop {
            match client.recv(deadline.saturating_duration_since(Instant::now())) {
                Ok(message) => {
                    let number = message.text().parse().expect("a number as payload");
                    self.seen.add(message.topic, number);
                }
                Err(Error::Timeout) => return true,
                Err(_) => {
                    self.leave();
                    return false;
                }
            }
        }
    }

    /// Receives messages, from the first of `addresses` that serves, until everything acknowledged has arrived.
    ///
    /// # Panics
    /// When an acknowledged message does not arrive by the deadline, or a publisher's messages arrive in another order
    /// than they were first sent in.
    pub fn expect_all(&mut self, acked: &Acked, addresses: &[SocketAddr], deadline: Duration) {
        let end = Instant::now() + deadline;
        let mut turn = 0;
        while !self.seen.missing(acked).is_empty() && Instant::now() < end {
            if !self.collect(Duration::from_millis(200)) {
                let address = addresses[turn % addresses.len()];
                turn += 1;
                if let Ok(client) = Client::connect(address, &self.options) {
                    assert!(client.session_present, "the session of {} is lost", self.options.client_id);
                    self.client = Some(client);
                } else {
                    wait::pause();
                }
            }
        }
        self.seen.check(acked);
    }

    /// How many messages arrived more than once, as QoS 1 allows.
    pub fn repeated(&self) -> usize {
        self.seen.repeated().values().map(Vec::len).sum()
    }
}

/// What arrived on each topic, in order, including repetitions.
#[derive(Debug, Default)]
pub struct Arrivals(BTreeMap<String, Vec<u64>>);

impl Arrivals {
    pub fn add(&mut self, topic: String, number: u64) {
        self.0.entry(topic).or_default().push(number);
    }

    pub fn missing(&self, acked: &Acked) -> Vec<(String, u64)> {
        let mut missing = Vec::new();
        for (topic, numbers) in acked {
            let seen: BTreeSet<u64> = self.0.get(topic).into_iter().flatten().copied().collect();
            let lost = numbers.iter().filter(|number| !seen.contains(number));
            missing.extend(lost.map(|number| (topic.clone(), *number)));
        }
        missing
    }

    /// The messages that arrived again, once for each repetition.
    pub fn repeated(&self) -> Acked {
        let again = self.0.iter().map(|(topic, numbers)| {
            let mut known = BTreeSet::new();
            let again = numbers.iter().copied().filter(|number| !known.insert(*number));
            (topic.clone(), again.collect())
        });
        again.collect()
    }

    /// Checks that everything acknowledged has arrived, in order for each publisher [MQTT-4.6.0-6]. Only first
    /// deliveries count, since QoS 1 may repeat messages.
    ///
    /// # Panics
    /// When something is missing or out of order.
    pub fn check(&self, acked: &Acked) {
        let missing = self.missing(acked);
        let total: usize = acked.values().map(Vec::len).sum();
        let shown: Vec<_> = missing.iter().take(20).collect();
        assert!(missing.is_empty(), "{} of {total} acknowledged messages are lost: {shown:?}", missing.len());
        for (topic, numbers) in &self.0 {
            let mut highest = None;
            let mut known = BTreeSet::new();
            for number in numbers.iter().filter(|number| known.insert(**number)) {
                assert!(
                    highest < Some(*number),
                    "{topic}: {number} arrived for the first time after {highest:?}"
                );
                highest = Some(*number);
            }
        }
    }
}
