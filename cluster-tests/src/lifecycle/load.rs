//! Publishers that follow the primary from region to region, and record every acknowledgement.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::center::backend;
use super::ledger::{Ledger, Message, Origin};
use crate::mqtt::{self, AckKind, Client, Options, Prop, Publish, prop};
use crate::wait::{self, eventually, wall_ms};
use crate::worker::{Stop, Worker};

/// The payload of a message that is published at a clone or a drill.
const FOREIGN: &str = r#"{"n":null}"#;

const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
/// QoS 1 publishers move to the next node after this many messages, so that every node buffers rows.
const MESSAGES_PER_CONNECTION: usize = 5;
/// Each login at the center costs a password hash.
const COMMANDS_PER_CONNECTION: usize = 200;
const METER_TOPIC: &str = "orders/meter";
/// The QoS 2 publisher cycles through few packet IDs, so that it soon reuses one that a restored session remembers.
const PACKET_IDS: u16 = 8;
/// Outlasts a clock step.
const SESSION_EXPIRY_S: u32 = 7 * 86_400;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The options of a client that resumes its session.
pub(super) fn persistent(client_id: &str) -> Options {
    let options = Options::v5(client_id).prop(prop::SESSION_EXPIRY_S, Prop::U32(SESSION_EXPIRY_S));
    Options { clean_start: false, ..options }
}

fn payload(number: u64) -> String {
    format!(r#"{{"n":{number}}}"#)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Shared {
    center: Mutex<Vec<SocketAddr>>,
    clone: Mutex<Vec<SocketAddr>>,
    /// The nodes of the primary. Empty while the load is paused.
    site: Mutex<Vec<SocketAddr>>,
    ledger: Mutex<Ledger>,
    next_number: AtomicU64,
}

impl Shared {
    fn connect(&self, origin: Origin, turn: usize, options: &Options) -> Option<Client> {
        wait::pause();
        if self.is_paused() {
            return None;
        }
        let nodes = match origin {
            Origin::Site | Origin::Task | Origin::Denied => lock(&self.site).clone(),
            Origin::Center => lock(&self.center).clone(),
            Origin::Clone => lock(&self.clone).clone(),
        };
        Client::connect(nodes[turn.checked_rem(nodes.len())?], options).ok()
    }

    fn is_paused(&self) -> bool {
        lock(&self.site).is_empty()
    }

    fn take_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    fn acknowledge(&self, number: u64, message: Message) {
        lock(&self.ledger).insert(number, message);
    }
}

/// Orders at QoS 1 and QoS 2 at the site, and commands at QoS 1 at the center.
pub(super) struct Load {
    shared: Arc<Shared>,
    _publishers: [Worker<()>; 3],
}

impl Load {
    /// Starts paused.
    pub fn start(center: Vec<SocketAddr>) -> Self {
        let shared = Arc::new(Shared {
            center: Mutex::new(center),
            clone: Mutex::default(),
            site: Mutex::default(),
            ledger: Mutex::default(),
            next_number: AtomicU64::new(0),
        });
        let spawn = |publish: fn(&Shared, &Stop)| {
            let shared = shared.clone();
            Worker::spawn(move |stop| publish(&shared, stop))
        };
        let publishers = [
            spawn(|shared, stop| publish_at_qos_1(shared, stop, Origin::Site)),
            spawn(|shared, stop| publish_at_qos_1(shared, stop, Origin::Center)),
            spawn(publish_at_qos_2),
        ];
        Load { shared, _publishers: publishers }
    }

    /// Starts another QoS 1 publisher, which runs until it is dropped.
    pub fn add_publisher(&self, origin: Origin) -> Worker<()> {
        let shared = self.shared.clone();
        Worker::spawn(move |stop| publish_at_qos_1(&shared, stop, origin))
    }

    pub fn add_clone_publisher(&self, node: SocketAddr) -> Worker<()> {
        *lock(&self.shared.clone) = vec![node];
        self.add_publisher(Origin::Clone)
    }

    pub fn direct_commands_to(&self, nodes: Vec<SocketAddr>) {
        *lock(&self.shared.center) = nodes;
    }

    pub fn pause(&self) {
        lock(&self.shared.site).clear();
    }

    /// Sends the orders to these nodes, and waits until one is acknowledged.
    pub fn direct_to(&self, nodes: Vec<SocketAddr>) {
        let since_ms = wall_ms();
        *lock(&self.shared.site) = nodes;
        eventually("an acknowledged order", PROGRESS_TIMEOUT, || {
            let is_new = |message: &Message| message.origin == Origin::Site && message.sent_ms > since_ms;
            let has_progressed = lock(&self.shared.ledger).values().rev().any(is_new);
            has_progressed.then_some(())
        });
    }

    pub fn ledger(&self) -> Ledger {
        lock(&self.shared.ledger).clone()
    }
}

/// The topics that a QoS 1 publisher cycles through, each with its ordering key.
fn topics(origin: Origin) -> &'static [(&'static str, &'static str)] {
    match origin {
        Origin::Site => &[("orders/shop", "shop")],
        Origin::Center => &[("commands/site", "site")],
        Origin::Task => {
            &[("tasks/a/open", "a"), ("tasks/b/open", "b"), ("tasks/a/close", "a"), ("tasks/b/close", "b")]
        }
        Origin::Denied => &[("logs/debug", "debug")],
        Origin::Clone => &[("samples/clone", "clone")],
    }
}

/// Never repeats a message, so that a retry cannot hide a loss.
fn publish_at_qos_1(shared: &Shared, stop: &Stop, origin: Origin) {
    let is_central = origin == Origin::Center;
    let options = if is_central { backend("publisher") } else { Options::v5(&format!("{origin:?}")) };
    let count = if is_central { COMMANDS_PER_CONNECTION } else { MESSAGES_PER_CONNECTION };
    for turn in (0..usize::MAX).take_while(|_| !stop.is_requested()) {
        let Some(mut client) = shared.connect(origin, turn, &options) else { continue };
        for &(topic, key) in topics(origin).iter().cycle().take(count) {
            if stop.is_requested() || shared.is_paused() {
                break;
            }
            let number = shared.take_number();
            let sent_ms = wall_ms();
            if !client.publish(topic, payload(number), 1).is_ok_and(|code| code < 0x80) {
                break;
            }
            shared
                .acknowledge(number, Message { origin, sent_ms, acked_ms: wall_ms(), key, is_resent: false });
            wait::pass(PUBLISH_INTERVAL);
        }
    }
}

fn publish_at_qos_2(shared: &Shared, stop: &Stop) {
    let mut meter = Meter::default();
    for turn in (0..usize::MAX).take_while(|_| !stop.is_requested()) {
        let Some(mut client) = shared.connect(Origin::Site, turn, &persistent("meter")) else { continue };
        while !stop.is_requested() && !shared.is_paused() && meter.exchange(&mut client, shared).is_ok() {}
    }
}

/// The sender's side of QoS 2, which it keeps across connections [MQTT-4.4.0-1].
#[derive(Default)]
struct Meter {
    packet_id: u16,
    in_flight: Option<InFlight>,
}

struct InFlight {
    number: u64,
    sent_ms: u64,
    has_pubrec: bool,
}

impl Meter {
    /// Completes the interrupted publish, or else a new one.
    fn exchange(&mut self, client: &mut Client, shared: &Shared) -> mqtt::Result<()> {
        let dup = self.in_flight.is_some();
        if !dup {
            self.packet_id = self.packet_id % PACKET_IDS + 1;
        }
        let id = self.packet_id;
        let message = self.in_flight.get_or_insert_with(|| InFlight {
            number: shared.take_number(),
            sent_ms: wall_ms(),
            has_pubrec: false,
        });
        if !message.has_pubrec {
            let topic = METER_TOPIC.to_owned();
            let payload = payload(message.number).into_bytes();
            client.send_publish(&Publish { topic, payload, qos: 2, dup, id, ..Publish::default() })?;
            message.has_pubrec = client.await_ack(AckKind::PubRec, id)? < 0x80;
            if message.has_pubrec {
                let acknowledged = Message {
                    origin: Origin::Site,
                    sent_ms: message.sent_ms,
                    acked_ms: wall_ms(),
                    key: METER_TOPIC,
                    is_resent: dup,
                };
                shared.acknowledge(message.number, acknowledged);
            }
            // Pausing here makes almost every backup and segment end between a PUBREC and its PUBREL.
            wait::pass(PUBLISH_INTERVAL);
        }
        if message.has_pubrec {
            client.send_ack(AckKind::PubRel, id)?;
            client.await_ack(AckKind::PubComp, id)?;
        }
        self.in_flight = None;
        Ok(())
    }
}

/// Publishes foreign messages at a clone or a drill, for as long as it accepts them.
pub(super) fn publish_foreign(node: SocketAddr, topic: &'static str) -> Worker<()> {
    Worker::spawn(move |stop| {
        while !stop.is_requested() {
            wait::pause();
            let Ok(mut client) = Client::connect(node, &Options::v5("tester")) else { continue };
            while !stop.is_requested() && client.publish(topic, FOREIGN, 1).is_ok() {
                wait::pause();
            }
        }
    })
}
