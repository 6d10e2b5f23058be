//! A modest user who must not notice the greedy ones. Each of its messages goes to an offline session, a stream and a
//! connected subscriber.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::mqtt::{self, Client, Error, Options, Publish};
use cluster_tests::worker::{Stop, Worker};
use cluster_tests::{fresh, wait};

use super::site::{Site, login};
use super::tally::Tally;

pub const USER: &str = "bystander";
/// How often a blocked client checks whether it should stop, and how long a refused one waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PUBLISH_INTERVAL: Duration = Duration::from_millis(10);
const VISIT_INTERVAL: Duration = Duration::from_millis(500);
/// A PUBACK or a message that takes longer is missing.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Below the node's Receive Maximum.
const IN_FLIGHT_MAX: usize = 1_000;
/// Messages that are published first, and that a visit reads from the stream.
const HISTORY: u64 = 50;

/// The numbers of messages.
type Numbers = BTreeSet<u64>;

pub struct Report {
    pub pubacks: Vec<Duration>,
    pub publishes: Tally,
    /// The time to resume a persistent session and add a subscription.
    pub reconnects: Vec<Duration>,
    /// The time from SUBSCRIBE to the last message of `last:50`.
    pub histories: Vec<Duration>,
    /// The time to the PUBACK of a message that bypasses the log, for a clean subscriber on another node.
    pub forwards: Vec<Duration>,
    /// The outcomes of all connections other than the publisher's.
    pub visits: Tally,
    /// Acknowledged messages that did not reach the offline session, the stream and the connected subscriber.
    pub lost: [usize; 3],
}

impl Report {
    pub fn refused(&self) -> u64 {
        self.publishes.refused() + self.visits.refused()
    }

    pub fn longest_wait(&self) -> Duration {
        [&self.pubacks, &self.reconnects, &self.histories, &self.forwards]
            .into_iter()
            .flatten()
            .copied()
            .max()
            .unwrap_or_default()
    }
}

pub struct Bystander {
    /// Its topic, the name of its stream, and part of its client IDs.
    name: String,
    at: SocketAddr,
    publisher: Worker<Publisher>,
    live: Worker<(mqtt::Result<Client>, Numbers)>,
    visitor: Worker<Visitor>,
}

fn options(name: &str, role: &str) -> Options {
    login(USER, format_args!("{name}-{role}"))
}

fn subscribe(client: &mut Client, filter: &str) -> mqtt::Result<()> {
    match client.subscribe(&[(filter, 1)])?[..] {
        [code] if code >= 0x80 => Err(Error::Refused(code)),
        _ => Ok(()),
    }
}

fn subscribed(at: SocketAddr, options: &Options, filter: &str) -> mqtt::Result<Client> {
    let mut client = Client::connect(at, options)?;
    subscribe(&mut client, filter).map(|()| client)
}

/// For the final check: messages are not lost because a node is still recovering from the phase.
fn retrying(connect: impl Fn() -> mqtt::Result<Client>) -> mqtt::Result<Client> {
    wait::within(ANSWER_TIMEOUT, || connect().ok()).map_or_else(&connect, Ok)
}

fn payload(number: u64) -> String {
    format!("{number:0100}")
}

fn receive(client: &mut Client, timeout: Duration) -> mqtt::Result<u64> {
    let text = client.recv(timeout)?.text();
    text.parse().map_err(|_| Error::Protocol(format!("corrupt payload {text:?}")))
}

impl Bystander {
    pub fn start(site: Site<'_>) -> io::Result<Self> {
        let name = fresh("events");
        site.command(&["stream", "add", &name, &name])?;
        Self::connect(site, name)
            .map_err(|error| io::Error::other(format!("the bystander cannot start: {error}")))
    }

    fn connect(site: Site<'_>, name: String) -> mqtt::Result<Self> {
        let at = site.mqtt;
        subscribed(at, &options(&name, "offline").persistent(), &name)?.disconnect()?;
        let mut live = subscribed(site.leader_mqtt, &options(&name, "live"), &name)?;
        subscribe(&mut live, &format!("{name}/direct"))?;
        let mut publisher = Publisher { name: name.clone(), ..Publisher::default() };
        let mut client = Client::connect(at, &options(&name, "publisher"))?;
        (0..HISTORY).try_for_each(|_| publisher.send(&mut client))?;
        (0..HISTORY).try_for_each(|_| publisher.await_puback(&mut client, ANSWER_TIMEOUT))?;
        publisher.pubacks.clear();

        let publisher = Worker::spawn(move |stop| publisher.run(client, at, stop));
        let live = Worker::spawn(move |stop| {
            let mut received = Numbers::new();
            while !stop.is_requested() {
                match receive(&mut live, POLL_INTERVAL) {
                    Ok(number) => received.extend([number]),
                    Err(Error::Timeout) => {}
                    Err(error) => return (Err(error), received),
                }
            }
            (Ok(live), received)
        });
        let visitor = Visitor { name: name.clone(), ..Visitor::default() };
        Ok(Bystander { name, at, publisher, live, visitor: Worker::spawn(move |stop| visitor.run(at, stop)) })
    }

    /// Stops publishing, and checks that every acknowledged message has arrived everywhere.
    pub fn finish(self) -> Report {
        let Bystander { name, at, publisher, live, visitor } = self;
        let Publisher { acknowledged, pubacks, tally: publishes, .. } = publisher.stop();
        let Visitor { reconnects, histories, forwards, tally: mut visits, .. } = visitor.stop();
        let mut missing = |role: &str, client: mqtt::Result<Client>, received: Numbers| {
            let mut missing = &acknowledged - &received;
            let result = client.and_then(|mut client| {
                while !missing.is_empty() {
                    match receive(&mut client, ANSWER_TIMEOUT) {
                        Err(Error::Timeout) => break,
                        number => missing.remove(&number?),
                    };
                }
                Ok(())
            });
            if let Err(error) = result {
                visits.refuse(format_args!("{role}: {error}"));
            }
            missing.len()
        };
        let offline = retrying(|| Client::connect(at, &options(&name, "offline").persistent()));
        let offline = missing("offline session", offline, Numbers::new());
        let stream =
            retrying(|| subscribed(at, &options(&name, "replay"), &format!("$stream/{name}@earliest")));
        let stream = missing("stream", stream, Numbers::new());
        let (client, received) = live.stop();
        let lost = [offline, stream, missing("live subscriber", client, received)];
        Report { pubacks, publishes, reconnects, histories, forwards, visits, lost }
    }
}

/// Publishes in an open loop, so that a stall counts for every message that it delays.
#[derive(Default)]
struct Publisher {
    name: String,
    next: u64,
    /// The number and the send time of each packet ID.
    in_flight: HashMap<u16, (u64, Instant)>,
    acknowledged: Numbers,
    pubacks: Vec<Duration>,
    tally: Tally,
}

impl Publisher {
    fn run(mut self, client: Client, at: SocketAddr, stop: &Stop) -> Self {
        let mut connected = Ok(client);
        while let Err(error) = connected.and_then(|mut client| self.publish(&mut client, stop)) {
            self.tally.refuse(error);
            self.pubacks.extend(self.in_flight.drain().map(|(_, (_, sent))| sent.elapsed()));
            wait::pass(POLL_INTERVAL);
            if stop.is_requested() {
                break;
            }
            connected = Client::connect(at, &options(&self.name, "publisher"));
        }
        self
    }

    fn publish(&mut self, client: &mut Client, stop: &Stop) -> mqtt::Result<()> {
        let mut due = Instant::now();
        while !stop.is_requested() {
            while due <= Instant::now() {
                if self.in_flight.len() < IN_FLIGHT_MAX {
                    self.send(client)?;
                }
                due += PUBLISH_INTERVAL;
            }
            match self.await_puback(client, due.saturating_duration_since(Instant::now())) {
                Ok(()) | Err(Error::Timeout) => {}
                Err(error) => return Err(error),
            }
        }
        while !self.in_flight.is_empty() {
            self.await_puback(client, ANSWER_TIMEOUT)?;
        }
        Ok(())
    }

    fn send(&mut self, client: &mut Client) -> mqtt::Result<()> {
        let (id, topic, payload) = (client.take_id(), self.name.clone(), payload(self.next).into());
        self.in_flight.insert(id, (self.next, Instant::now()));
        self.next += 1;
        client.send_publish(&Publish { topic, payload, qos: 1, id, ..Publish::default() })
    }

    fn await_puback(&mut self, client: &mut Client, timeout: Duration) -> mqtt::Result<()> {
        let ack = client.next_puback(timeout)?;
        let unknown = || Error::Protocol("PUBACK with an unknown packet ID".into());
        let (number, sent) = self.in_flight.remove(&ack.id).ok_or_else(unknown)?;
        self.pubacks.push(sent.elapsed());
        self.tally.count("PUBACK", ack.code);
        self.acknowledged.extend((ack.code < 0x80).then_some(number));
        Ok(())
    }
}

/// Adds lasting state and reads from the store, both of which a loaded node might refuse.
#[derive(Default)]
struct Visitor {
    name: String,
    reconnects: Vec<Duration>,
    histories: Vec<Duration>,
    forwards: Vec<Duration>,
    tally: Tally,
}

impl Visitor {
    fn run(mut self, at: SocketAddr, stop: &Stop) -> Self {
        for visit in (0..).take_while(|_| !stop.is_requested()) {
            for (what, result) in [
                ("reconnect", self.reconnect(at, visit)),
                ("last:50", self.read_history(at)),
                ("forward", self.forward(at)),
            ] {
                match result {
                    Ok(()) => self.tally.accepted += 1,
                    Err(error) => self.tally.refuse(format_args!("{what}: {error}")),
                }
            }
            wait::within(VISIT_INTERVAL, || stop.is_requested().then_some(()));
        }
        self
    }

    fn reconnect(&mut self, at: SocketAddr, visit: u32) -> mqtt::Result<()> {
        let (start, filter) = (Instant::now(), format!("{}/visits/{visit}", self.name));
        let client = subscribed(at, &options(&self.name, "visitor").persistent(), &filter)?;
        self.reconnects.push(start.elapsed());
        client.disconnect()
    }

    fn forward(&mut self, at: SocketAddr) -> mqtt::Result<()> {
        let mut client = Client::connect(at, &options(&self.name, "direct"))?;
        let (start, topic, payload) =
            (Instant::now(), format!("{}/direct", self.name), payload(u64::MAX).into());
        client.send_publish(&Publish { topic, payload, qos: 1, id: 1, ..Publish::default() })?;
        let code = client.next_puback(ANSWER_TIMEOUT)?.code;
        self.forwards.push(start.elapsed());
        if code >= 0x80 { Err(Error::Refused(code)) } else { client.disconnect() }
    }

    fn read_history(&mut self, at: SocketAddr) -> mqtt::Result<()> {
        let mut client = Client::connect(at, &options(&self.name, "history"))?;
        let start = Instant::now();
        subscribe(&mut client, &format!("$stream/{0}@last:{HISTORY}/{0}", self.name))?;
        client.texts(HISTORY as usize, ANSWER_TIMEOUT)?;
        self.histories.push(start.elapsed());
        client.disconnect()
    }
}
