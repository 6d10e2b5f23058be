//! Authenticated clients that keep working, and keep logging in again, while their cluster is upgraded.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{AckKind, Client, Error, Options, Transport};
use cluster_tests::tls::{authority, trusting};
use cluster_tests::traffic::{Acked, Arrivals};
use cluster_tests::wait;
use cluster_tests::worker::{Stop, Worker};
use rustls::ClientConfig;

use super::DRAIN;

pub const USERS: [&str; 5] = ["sensor-1", "sensor-2", "parked", "backend", "worker"];
pub const PASSWORD: &str = "secret";
/// The work queues, each with a worker of its kind. Every reading is a job in both.
pub const QUEUES: [&str; 2] = ["explicit", "plain"];
pub const READINGS: &str = "devices/+/state";

const COMMANDS: &str = "devices/parked/commands";
/// After this many messages, a client moves to the next listener.
const MESSAGES_PER_CONNECTION: usize = 5;
/// Leaves a debug build the time to catch up after its restart.
const READING_INTERVAL: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(100);
const NOT_AUTHORIZED: u8 = 0x87;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Login {
    Password,
    Certificate,
}

#[derive(Clone)]
struct Identity {
    options: Options,
    tls: Arc<ClientConfig>,
}

impl Identity {
    fn new(login: Login, user: &str, options: Options) -> Self {
        match login {
            Login::Password => Self { options: options.user(user, PASSWORD), tls: trusting() },
            Login::Certificate => {
                let certificate = authority().issue(user);
                Self { options, tls: Arc::new(authority().client(Some(&certificate), rustls::ALL_VERSIONS)) }
            }
        }
    }

    fn connect(&self, to: Transport) -> Result<Client, Error> {
        Client::connect_as(to, &self.options, self.tls.clone())
    }

    /// Connects to a node that serves, but may still be without its lease after an election.
    fn connect_patiently(&self, to: Transport) -> Client {
        wait::eventually(&self.options.client_id, DRAIN, || match self.connect(to) {
            Err(error) if is_refusal(&error) => panic!("{} at {to:?}: {error}", self.options.client_id),
            result => result.ok(),
        })
    }
}

/// Whether an error is about the client, unlike those of a node that drains or restarts.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Refused(code) => matches!(code, 2 | 4 | 5 | 0x85..=NOT_AUTHORIZED | 0x8a | 0x8c),
        Error::Disconnected(code) => *code == NOT_AUTHORIZED,
        // A TLS alert.
        Error::Io(error) => error.kind() == ErrorKind::InvalidData,
        Error::Protocol(_) => true,
        Error::Timeout | Error::Closed => false,
    }
}

/// Turns the reason code of a failed PUBLISH or SUBSCRIBE into an error.
fn check(code: u8) -> Result<(), Error> {
    if code < 0x80 { Ok(()) } else { Err(Error::Disconnected(code)) }
}

enum Task {
    Publish(String),
    Subscribe(String),
}

/// What one client has done so far.
#[derive(Default)]
struct Record {
    connections: usize,
    acked: Acked,
    arrivals: Arrivals,
    refusal: Option<String>,
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Actor {
    identity: Identity,
    task: Task,
    published: u64,
    has_session: bool,
    record: Arc<Mutex<Record>>,
}

impl Actor {
    fn run(mut self, listeners: &[Transport], stop: &Stop) {
        for listener in listeners.iter().cycle().take_while(|_| !stop.is_requested()) {
            match self.use_connection(*listener, stop) {
                Ok(()) => lock(&self.record).connections += 1,
                Err(error) if is_refusal(&error) => {
                    lock(&self.record).refusal = Some(format!("at {listener:?}: {error}"));
                    return;
                }
                Err(_) => wait::pause(),
            }
        }
    }

    fn use_connection(&mut self, listener: Transport, stop: &Stop) -> Result<(), Error> {
        let mut client = self.identity.connect(listener)?;
        client.auto_ack = false;
        if self.has_session && !client.session_present {
            return Err(Error::Protocol("the session is lost".to_owned()));
        }
        // A persistent session relies on the subscription that the previous release granted.
        if let (Task::Subscribe(filter), false) = (&self.task, self.has_session) {
            check(client.subscribe(&[(filter, 1)])?[0])?;
        }
        self.has_session = !self.identity.options.clean_start;
        let mut messages = 0;
        while messages < MESSAGES_PER_CONNECTION && !stop.is_requested() {
            match &self.task {
                Task::Publish(topic) => {
                    self.published += 1;
                    check(client.publish(topic, self.published.to_string(), 1)?)?;
                    lock(&self.record).acked.entry(topic.clone()).or_default().push(self.published);
                    wait::pass(READING_INTERVAL);
                }
                Task::Subscribe(_) => match self.receive(&mut client) {
                    Err(Error::Timeout) => continue,
                    result => result?,
                },
            }
            messages += 1;
        }
        client.disconnect()
    }

    fn receive(&self, client: &mut Client) -> Result<(), Error> {
        let message = client.recv(POLL)?;
        let start = message.topic.find("devices/").expect("a reading");
        let number = message.text().parse().expect("a number");
        lock(&self.record).arrivals.add(message.topic[start..].to_owned(), number);
        if message.qos > 0 {
            client.send_ack(AckKind::PubAck, message.id)?;
        }
        if message.topic.starts_with("$worker/") {
            check(client.publish(&format!("{}/done", message.topic), "", 1)?)?;
        }
        Ok(())
    }
}

struct Running {
    name: String,
    record: Arc<Mutex<Record>>,
    _thread: Worker<()>,
}

impl Running {
    fn start(identity: Identity, task: Task, cluster: &Cluster) -> Self {
        let listeners: Vec<Transport> = (1..=cluster.len())
            .flat_map(|i| [Transport::Tls(cluster.tls(i)), Transport::Wss(cluster.wss(i))])
            .collect();
        let (name, record) = (identity.options.client_id.clone(), Arc::<Mutex<Record>>::default());
        let actor = Actor { identity, task, published: 0, has_session: false, record: record.clone() };
        Self { name, record, _thread: Worker::spawn(move |stop| actor.run(&listeners, stop)) }
    }

    /// # Panics
    /// When the client was refused.
    fn read<T>(&self, read: impl FnOnce(&Record) -> T) -> T {
        let record = lock(&self.record);
        assert_eq!(record.refusal, None, "{} was refused", self.name);
        read(&record)
    }
}

pub struct Fleet {
    sensors: Vec<Running>,
    /// The backend, then the workers.
    consumers: Vec<Running>,
    /// A persistent session that is offline from before the first upgrade until after the last.
    parked: Identity,
    commander: Identity,
    commands: usize,
}

impl Fleet {
    pub fn start(cluster: &Cluster, login: Login) -> Self {
        let identity = |user, options| Identity::new(login, user, options);
        let first = Transport::Tls(cluster.tls(1));
        let parked = identity("parked", Options::v311("parked").persistent());
        let backend = identity("backend", Options::v5("backend").persistent());
        for (identity, filter) in [(&parked, COMMANDS), (&backend, READINGS)] {
            let mut client = identity.connect_patiently(first);
            assert_eq!(client.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
            client.disconnect().expect("disconnects");
        }
        let [explicit, plain] = QUEUES;
        let consumers = [
            (backend, READINGS.to_owned()),
            (identity("backend", Options::v5("explicit-worker")), format!("$worker/{explicit}/#")),
            (identity("worker", Options::v5("plain-worker")), format!("$queue/{plain}")),
        ];
        let consumers =
            consumers.map(|(identity, filter)| Running::start(identity, Task::Subscribe(filter), cluster));
        let sensors = [("sensor-1", Options::v5("sensor-1")), ("sensor-2", Options::v311("sensor-2"))];
        let sensors = sensors.map(|(name, options)| {
            let task = Task::Publish(format!("devices/{name}/state"));
            Running::start(identity(name, options.persistent()), task, cluster)
        });
        let commander = identity("backend", Options::v5("commander"));
        Self { sensors: sensors.into(), consumers: consumers.into(), parked, commander, commands: 0 }
    }

    /// Queues a command for the offline session through every node, and waits until each other client has logged in and
    /// worked on every listener.
    pub fn exercise(&mut self, cluster: &Cluster) {
        let clients = || self.sensors.iter().chain(&self.consumers);
        let before: Vec<usize> = clients().map(|client| client.read(|record| record.connections)).collect();
        for i in 1..=cluster.len() {
            let mut client = self.commander.connect_patiently(Transport::Tls(cluster.tls(i)));
            assert_eq!(client.publish(COMMANDS, self.commands.to_string(), 1).expect("PUBACK"), 0);
            client.disconnect().expect("disconnects");
            self.commands += 1;
        }
        for (client, before) in clients().zip(before) {
            wait::eventually(&format!("{} works on every listener", client.name), DRAIN, || {
                // A refused sensor would show as a consumer without progress.
                clients().for_each(|other| other.read(|_| ()));
                (client.read(|record| record.connections) > before + 2 * cluster.len()).then_some(())
            });
        }
    }

    /// Stops the load, and checks that everything acknowledged has arrived.
    pub fn verify(self, cluster: &Cluster) {
        let acked: Acked =
            self.sensors.into_iter().flat_map(|sensor| sensor.read(|record| record.acked.clone())).collect();
        for consumer in &self.consumers {
            wait::eventually(&format!("{} has every reading", consumer.name), DRAIN, || {
                consumer.read(|record| record.arrivals.missing(&acked).is_empty()).then_some(())
            });
        }
        let mut parked = self.parked.connect_patiently(Transport::Tls(cluster.tls(2)));
        assert!(parked.session_present, "the offline session is lost");
        let sent: Vec<String> = (0..self.commands).map(|number| number.to_string()).collect();
        assert_eq!(parked.texts(sent.len(), DRAIN).expect("the queued commands"), sent);
        let readings: usize = acked.values().map(Vec::len).sum();
        println!(
            "none refused or lost: {readings} readings, each also two jobs, and {} commands",
            sent.len()
        );
    }
}
