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
use super::workload::Workload;
use super::{greedy, operation};

pub const USER: &str = "bystander";
/// How often a blocked client checks whether it should stop, and how long a refused one waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PUBLISH_INTERVAL: Duration = Duration::from_millis(10);
/// A user's clients get equal shares of a saturated log. Among this many, the usual rate is far above the bystander's share,
/// and its backlog would grow under any fair scheduler. So it publishes like an alarm instead.
const FLEET_CLIENTS_MIN: usize = 1_000;
const FLEET_PUBLISH_INTERVAL: Duration = Duration::from_millis(500);
const VISIT_INTERVAL: Duration = Duration::from_millis(500);
/// A PUBACK or a message that takes longer is missing.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Below the node's Receive Maximum.
const IN_FLIGHT_MAX: usize = 1_000;
/// Messages that are published first, and that a visit reads from the stream.
const HISTORY: u64 = 50;
/// The filters that a visit adds under the greedy user's name, like a device of the same fleet.
const DEVICE_FILTERS: usize = 10;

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
    /// The time from PUBLISH to the output of the bystander's flow, if it has one.
    pub evaluations: Vec<Duration>,
    /// The outcomes of all connections other than the publisher's.
    pub visits: Tally,
    /// Acknowledged messages that did not reach the offline session, the stream and the connected subscriber.
    pub lost: [usize; 3],
}

impl Report {
    pub fn refusals(&self) -> impl Iterator<Item = &str> {
        self.publishes.reasons().chain(self.visits.reasons())
    }

    pub fn longest_wait(&self) -> Duration {
        [&self.pubacks, &self.reconnects, &self.histories, &self.forwards, &self.evaluations]
            .into_iter()
            .flatten()
            .copied()
            .max()
            .unwrap_or_default()
    }
}

/// Who the bystander is, and what its visits do.
#[derive(Clone, Default)]
pub struct Profile {
    user: &'static str,
    /// Its topic, the name of its stream, and part of its client IDs.
    name: String,
    publish_interval: Duration,
    filters_per_visit: usize,
    has_flow: bool,
}

impl Profile {
    /// Creates the bystander's replicated state, which a full node might refuse later.
    pub fn declare(site: Site<'_>, workload: &Workload) -> io::Result<Self> {
        let shares_user = workload.has("bystander", "greedy");
        let is_in_fleet = shares_user && workload.competitors() >= FLEET_CLIENTS_MIN;
        let profile = Profile {
            user: if shares_user { greedy::USER } else { USER },
            name: fresh("events"),
            publish_interval: if is_in_fleet { FLEET_PUBLISH_INTERVAL } else { PUBLISH_INTERVAL },
            filters_per_visit: if shares_user { DEVICE_FILTERS } else { 1 },
            has_flow: workload.has("operation", "flows"),
        };
        let name = &profile.name;
        site.command(&["stream", "add", name, name])?;
        if profile.has_flow {
            let statement = format!("SELECT payload.id AS id FROM \"{name}/reports\"");
            site.command(&["flow", "add", name, &statement, "--to", &format!("topic:{name}/ids")])?;
        }
        for (role, filter) in [("offline", name.clone()), ("visitor", format!("{name}/visits"))] {
            let client = subscribed(site.mqtt, &profile.options(role).persistent(), &filter);
            client.and_then(Client::disconnect).map_err(cannot_start)?;
        }
        Ok(profile)
    }

    fn options(&self, role: &str) -> Options {
        login(self.user, format_args!("{}-{role}", self.name))
    }
}

pub struct Bystander {
    profile: Profile,
    at: SocketAddr,
    publisher: Worker<Publisher>,
    live: Worker<(mqtt::Result<Client>, Numbers)>,
    visitor: Worker<Visitor>,
}

fn cannot_start(error: Error) -> io::Error {
    io::Error::other(format!("the bystander cannot start: {error}"))
}

/// Names the packet, because [`Error::Refused`] stands for a CONNACK.
fn check(packet: &str, code: u8) -> mqtt::Result<()> {
    if code < 0x80 { Ok(()) } else { Err(Error::Io(io::Error::other(format!("{packet} {code:#04x}")))) }
}

pub fn subscribe(client: &mut Client, filters: &[impl AsRef<str>]) -> mqtt::Result<()> {
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_ref(), 1)).collect();
    client.subscribe(&filters)?.into_iter().try_for_each(|code| check("SUBACK", code))
}

pub fn subscribed(at: SocketAddr, options: &Options, filter: &str) -> mqtt::Result<Client> {
    let mut client = Client::connect(at, options)?;
    subscribe(&mut client, &[filter]).map(|()| client)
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
    pub fn start(site: Site<'_>, profile: Profile) -> io::Result<Self> {
        Self::connect(site, profile).map_err(cannot_start)
    }

    fn connect(site: Site<'_>, profile: Profile) -> mqtt::Result<Self> {
        let (at, name) = (site.mqtt, &profile.name);
        let mut live = subscribed(site.leader_mqtt, &profile.options("live"), name)?;
        subscribe(&mut live, &[format!("{name}/direct")])?;
        let mut publisher = Publisher { profile: profile.clone(), ..Publisher::default() };
        let mut client = Client::connect(at, &profile.options("publisher"))?;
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
        let visitor = Visitor { profile: profile.clone(), ..Visitor::default() };
        Ok(Bystander {
            profile,
            at,
            publisher,
            live,
            visitor: Worker::spawn(move |stop| visitor.run(at, stop)),
        })
    }

    /// Stops publishing, and checks that every acknowledged message has arrived everywhere.
    pub fn finish(self) -> Report {
        let Bystander { profile, at, publisher, live, visitor } = self;
        let Publisher { acknowledged, pubacks, tally: publishes, .. } = publisher.stop();
        let Visitor { reconnects, histories, forwards, evaluations, tally: mut visits, .. } = visitor.stop();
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
        let offline = retrying(|| Client::connect(at, &profile.options("offline").persistent()));
        let offline = missing("offline session", offline, Numbers::new());
        let replay = format!("$stream/{}@earliest", profile.name);
        let stream = retrying(|| subscribed(at, &profile.options("replay"), &replay));
        let stream = missing("stream", stream, Numbers::new());
        let (client, received) = live.stop();
        let lost = [offline, stream, missing("live subscriber", client, received)];
        Report { pubacks, publishes, reconnects, histories, forwards, evaluations, visits, lost }
    }
}

/// Publishes in an open loop, so that a stall counts for every message that it delays.
#[derive(Default)]
struct Publisher {
    profile: Profile,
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
            connected = Client::connect(at, &self.profile.options("publisher"));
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
                due += self.profile.publish_interval;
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
        let (id, topic, payload) = (client.take_id(), self.profile.name.clone(), payload(self.next).into());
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
    profile: Profile,
    reconnects: Vec<Duration>,
    histories: Vec<Duration>,
    forwards: Vec<Duration>,
    evaluations: Vec<Duration>,
    tally: Tally,
}

impl Visitor {
    fn run(mut self, at: SocketAddr, stop: &Stop) -> Self {
        for visit in (0..).take_while(|_| !stop.is_requested()) {
            let mut results = vec![
                ("reconnect", self.reconnect(at, visit)),
                ("last:50", self.read_history(at)),
                ("forward", self.forward(at)),
            ];
            if self.profile.has_flow {
                results.push(("flow", self.evaluate(at)));
            }
            for (what, result) in results {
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
        let Profile { name, filters_per_visit, .. } = &self.profile;
        let filters: Vec<_> = (0..*filters_per_visit).map(|n| format!("{name}/visits/{visit}-{n}")).collect();
        let start = Instant::now();
        let mut client = Client::connect(at, &self.profile.options("visitor").persistent())?;
        subscribe(&mut client, &filters)?;
        self.reconnects.push(start.elapsed());
        client.disconnect()
    }

    fn forward(&mut self, at: SocketAddr) -> mqtt::Result<()> {
        let mut client = Client::connect(at, &self.profile.options("direct"))?;
        let (start, topic, payload) =
            (Instant::now(), format!("{}/direct", self.profile.name), payload(u64::MAX).into());
        client.send_publish(&Publish { topic, payload, qos: 1, id: 1, ..Publish::default() })?;
        let code = client.next_puback(ANSWER_TIMEOUT)?.code;
        self.forwards.push(start.elapsed());
        check("PUBACK", code)?;
        client.disconnect()
    }

    /// Sends a report of 60 kB through the flow. A small one would be evaluated without queuing.
    fn evaluate(&mut self, at: SocketAddr) -> mqtt::Result<()> {
        let name = &self.profile.name;
        let mut client = subscribed(at, &self.profile.options("reporter"), &format!("{name}/ids"))?;
        let report = operation::document(3_000);
        let start = Instant::now();
        check("PUBACK", client.publish(&format!("{name}/reports"), report, 1)?)?;
        client.recv(ANSWER_TIMEOUT)?;
        self.evaluations.push(start.elapsed());
        client.disconnect()
    }

    fn read_history(&mut self, at: SocketAddr) -> mqtt::Result<()> {
        let mut client = Client::connect(at, &self.profile.options("history"))?;
        let start = Instant::now();
        subscribe(&mut client, &[format!("$stream/{0}@last:{HISTORY}/{0}", self.profile.name)])?;
        client.texts(HISTORY as usize, ANSWER_TIMEOUT)?;
        self.histories.push(start.elapsed());
        client.disconnect()
    }
}
