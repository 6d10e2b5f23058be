//! The devices: MQTT 5.0 clients on one thread of the driver process, with the ledger of their messages.
//!
//! Each device sends numbered messages to the next one, one at a time. One more client, the backend, subscribes to all
//! wills.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use cluster_tests::attack::Rng;
use cluster_tests::load::mux::{self, Frame, Mux};
use cluster_tests::load::{Credentials, PAYLOAD};
use cluster_tests::mqtt::{self, AckKind, Options, Packet, Props, Publish, Version};
use cluster_tests::worker::Worker;

use super::wills::{Attempt, Millis, Verdict, Wills};

/// A connection ID has the client in these low bits, which select its IP address, and its attempt in the others.
const CLIENT_BITS: u32 = 24;
/// How often to look for the gateway of a node that is down.
const GATEWAY_RETRY_MS: Millis = 100;
/// Clients that wait for their first CONNACK or SUBACK at once. Reconnects have no such limit.
const FIRST_CONNECTS: usize = 2_000;
const DIALS_PER_TURN: usize = 4_096;
/// Bounds of the random delay before a reconnect, which doubles with each failure.
const FIRST_BACKOFF_MS: usize = 1_000;
const MAX_BACKOFF_MS: usize = 10_000;
/// A prime above the number of clients. Pings and messages visit them in steps of it, not in the order of their memory.
const STRIDE: u64 = 16_777_259;
const QOS: u8 = 1;
const PINGREQ: [u8; 2] = [0xc0, 0];

/// The ACL of the devices and the backend.
pub fn rules(backend: &str) -> String {
    format!(
        "allow subscribe devices/%u/# broadcast/#\n\
         allow publish devices/+/inbox/%u status/%u\n\
         allow user {backend} subscribe status/+\n"
    )
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Offline,
    Connecting,
    Subscribing,
    Ready,
}

#[derive(Clone, Default)]
struct Client {
    state: State,
    node: u8,
    /// Failed attempts since it was last ready.
    failures: u8,
    has_subscribed: bool,
    /// No CONNACK, SUBACK or PINGRESP has arrived since the last keep-alive check.
    is_awaiting: bool,
    attempt: u32,
    /// The last attempt that got a successful CONNACK; 0: none.
    accepted: u32,
    /// Its messages that were acknowledged. This is also the number of the next one.
    acknowledged: u32,
    /// That next message is unacknowledged, and whether it was sent.
    is_publishing: bool,
    is_sent: bool,
    /// The number of the next message that its recipient expects from it.
    expected: u32,
}

/// What the clients have observed since they started.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Clients that are connected and subscribed, and the connections that were lost after that, by node from 0.
    pub ready: Vec<usize>,
    pub lost: Vec<usize>,
    pub failed_attempts: usize,
    pub acknowledged: usize,
    pub unacknowledged: usize,
    pub delivered: usize,
    pub duplicates: usize,
    /// Messages that were skipped by a later one, and so are lost or out of order.
    pub skipped: usize,
    pub lost_sessions: usize,
    pub protocol_errors: usize,
    /// Error codes and timeouts, by packet type and reason code.
    pub errors: BTreeMap<(&'static str, u8), usize>,
}

impl Counters {
    fn error(&mut self, what: &'static str, code: u8) {
        *self.errors.entry((what, code)).or_default() += 1;
    }
}

/// Visits every client once per period, at an even pace.
struct Sweep {
    period: Duration,
    began: Instant,
    visited: u64,
}

impl Sweep {
    fn new(period: Duration) -> Self {
        Sweep { period, began: Instant::now(), visited: 0 }
    }

    fn due(&mut self, clients: usize) -> impl Iterator<Item = usize> + use<> {
        let due = (self.began.elapsed().div_duration_f64(self.period) * clients as f64) as u64;
        let visits = std::mem::replace(&mut self.visited, due)..due;
        visits.map(move |visit| (visit * STRIDE % clients as u64) as usize)
    }
}

struct Gateway {
    listener: SocketAddr,
    mux: Option<Mux>,
    retry_at: Millis,
}

pub struct Fleet {
    /// The devices, then the backend.
    clients: Vec<Client>,
    credentials: Vec<Credentials>,
    gateways: Vec<Gateway>,
    /// Clients connect to this many of the gateways.
    pub open_nodes: usize,
    began: Instant,
    now: Millis,
    /// When each disconnected client dials.
    dials: BinaryHeap<Reverse<(Millis, u32)>>,
    /// The next client to connect for the first time.
    next_new: usize,
    pings: Sweep,
    messages: Option<Sweep>,
    rng: Rng,
    pub counters: Counters,
    pub wills: Wills,
    /// When all clients were last found ready after some had not been.
    pub complete_at: Instant,
    /// The longest time between two turns. Arrival times can be late by this much.
    pub longest_turn: Duration,
}

/// A running fleet.
#[derive(Clone)]
pub struct Handle(Arc<Mutex<Fleet>>);

impl Handle {
    /// Starts a fleet that has no clients yet. It runs until the worker is dropped.
    pub fn start(keep_alive: Duration) -> (Self, Worker<()>) {
        let handle = Handle(Arc::new(Mutex::new(Fleet::new(keep_alive))));
        let fleet = handle.clone();
        let thread = Worker::spawn(move |stop| {
            while !stop.is_requested() {
                mux::pause();
                fleet.lock().turn();
            }
        });
        (handle, thread)
    }

    /// Pauses the clients while the guard is held.
    pub fn lock(&self) -> MutexGuard<'_, Fleet> {
        self.0.lock().expect("no panic with the lock held")
    }
}

impl Fleet {
    fn new(keep_alive: Duration) -> Self {
        Fleet {
            clients: Vec::new(),
            credentials: Vec::new(),
            gateways: Vec::new(),
            open_nodes: 0,
            began: Instant::now(),
            now: 0,
            dials: BinaryHeap::new(),
            next_new: 0,
            pings: Sweep::new(keep_alive),
            messages: None,
            rng: Rng::new(0, 0),
            counters: Counters::default(),
            wills: Wills::default(),
            complete_at: Instant::now(),
            longest_turn: Duration::ZERO,
        }
    }

    pub fn add_node(&mut self, listener: SocketAddr) {
        self.gateways.push(Gateway { listener, mux: None, retry_at: 0 });
        self.counters.ready.push(0);
        self.counters.lost.push(0);
        self.open_nodes = self.gateways.len();
    }

    /// Connects a client for each login. The last one is the backend.
    pub fn connect(&mut self, credentials: Vec<Credentials>) {
        let client = |i: usize| Client { node: (i % self.open_nodes) as u8, ..Client::default() };
        self.clients = (0..credentials.len()).map(client).collect();
        self.credentials = credentials;
        self.pings = Sweep::new(self.pings.period);
        (0..FIRST_CONNECTS).for_each(|_| self.connect_next());
    }

    /// Has each device publish once per interval, or stops that.
    pub fn set_traffic(&mut self, interval: Option<Duration>) {
        self.messages = interval.map(Sweep::new);
    }

    /// Disconnects the backend if it is on this node. It then connects to another.
    pub fn move_backend_from(&mut self, node: usize) {
        let backend = self.devices();
        if usize::from(self.clients[backend].node) == node {
            self.disconnect(backend);
        }
    }

    pub fn is_complete(&self) -> bool {
        self.counters.ready.iter().sum::<usize>() == self.clients.len()
    }

    /// Acknowledged messages that have not arrived, other than skipped ones.
    pub fn undelivered(&self) -> usize {
        self.clients.iter().map(|client| client.acknowledged.saturating_sub(client.expected) as usize).sum()
    }

    pub fn will_verdict(&self) -> Verdict {
        self.wills.verdict(|attempt| {
            let client = self.clients.get(attempt.device as usize);
            client.is_some_and(|client| client.accepted == attempt.number)
        })
    }

    pub fn millis(&self, at: Instant) -> Millis {
        at.duration_since(self.began).as_millis() as Millis
    }

    /// The number of devices, and the index of the backend.
    fn devices(&self) -> usize {
        self.clients.len().saturating_sub(1)
    }

    fn turn(&mut self) {
        let now = self.millis(Instant::now());
        self.longest_turn = self.longest_turn.max(Duration::from_millis((now - self.now).into()));
        self.now = now;
        for node in 0..self.gateways.len() {
            if self.receive(node).is_err() {
                self.lose_gateway(node);
            }
        }
        for _ in 0..DIALS_PER_TURN {
            match self.dials.peek() {
                Some(&Reverse((at, i))) if at <= now => {
                    self.dials.pop();
                    self.dial(i as usize);
                }
                _ => break,
            }
        }
        self.pings.due(self.clients.len()).for_each(|i| self.keep_alive(i));
        let devices = self.devices();
        if let Some(messages) = &mut self.messages {
            messages.due(devices).for_each(|i| self.begin_message(i));
        }
        for mux in self.gateways.iter_mut().filter_map(|gateway| gateway.mux.as_mut()) {
            // The next read fails too, after the frames that are left.
            let _ = mux.flush();
        }
    }

    fn receive(&mut self, node: usize) -> io::Result<()> {
        let gateway = &mut self.gateways[node];
        let Some(mux) = &mut gateway.mux else {
            if self.now >= gateway.retry_at {
                gateway.retry_at = self.now + GATEWAY_RETRY_MS;
                gateway.mux = Mux::connect(gateway.listener).ok();
            }
            return Ok(());
        };
        let received = mux.receive()?;
        let mut rest = &received[..];
        while let Some(frame) = Frame::take(&mut rest) {
            let (Frame::Open(id) | Frame::Data(id, _) | Frame::Close(id)) = frame;
            let i = id as usize % (1 << CLIENT_BITS);
            if id != self.connection_id(i) || self.clients[i].state == State::Offline {
                continue;
            }
            match frame {
                Frame::Data(_, packets) => self.read(i, packets),
                _ => self.disconnect(i),
            }
        }
        Ok(())
    }

    fn lose_gateway(&mut self, node: usize) {
        self.gateways[node].mux = None;
        for i in 0..self.clients.len() {
            if usize::from(self.clients[i].node) == node {
                self.disconnect(i);
            }
        }
    }

    fn connection_id(&self, i: usize) -> u32 {
        self.clients[i].attempt << CLIENT_BITS | i as u32
    }

    fn send_frame(&mut self, i: usize, frame: Frame) {
        if let Some(mux) = &mut self.gateways[usize::from(self.clients[i].node)].mux {
            mux.send(frame);
        }
    }

    fn send(&mut self, i: usize, packet: &[u8]) {
        self.send_frame(i, Frame::Data(self.connection_id(i), packet));
    }

    fn connect_next(&mut self) {
        if self.next_new < self.clients.len() {
            self.dials.push(Reverse((self.now, self.next_new as u32)));
            self.next_new += 1;
        }
    }

    fn dial(&mut self, i: usize) {
        let client = &mut self.clients[i];
        client.state = State::Connecting;
        client.is_awaiting = false;
        if self.gateways[usize::from(client.node)].mux.is_none() {
            return self.disconnect(i);
        }
        client.attempt += 1;
        let attempt = Attempt { device: i as u32, number: client.attempt };
        let (user, password) = &self.credentials[i];
        let keep_alive_s = self.pings.period.as_secs() as u16;
        let mut options = Options::v5(user).persistent().user(user, password).keep_alive_s(keep_alive_s);
        if i < self.devices() {
            options = options.will(attempt.will(format!("status/{user}")));
        }
        self.send_frame(i, Frame::Open(self.connection_id(i)));
        self.send(i, &mqtt::connect(&options));
    }

    /// Closes a client's connection, if it has one, and schedules an attempt at another node.
    fn disconnect(&mut self, i: usize) {
        let state = std::mem::take(&mut self.clients[i].state);
        if state == State::Offline {
            return;
        }
        self.send_frame(i, Frame::Close(self.connection_id(i)));
        if state != State::Connecting && i < self.devices() {
            self.wills.ended(Attempt { device: i as u32, number: self.clients[i].attempt }, self.now);
        }
        let client = &mut self.clients[i];
        let node = usize::from(client.node);
        if state == State::Ready {
            self.counters.ready[node] -= 1;
            self.counters.lost[node] += 1;
        } else {
            self.counters.failed_attempts += 1;
            client.failures = client.failures.saturating_add(1);
        }
        let others = self.open_nodes - usize::from(node < self.open_nodes);
        client.node = ((node + 1 + self.rng.below(others)) % self.open_nodes) as u8;
        let backoff_ms = self.rng.below((FIRST_BACKOFF_MS << client.failures.min(8)).min(MAX_BACKOFF_MS));
        self.dials.push(Reverse((self.now + backoff_ms as Millis, i as u32)));
    }

    /// Pings, or gives up on a node that has not answered for a whole keep-alive.
    fn keep_alive(&mut self, i: usize) {
        let client = &mut self.clients[i];
        let was_awaiting = std::mem::replace(&mut client.is_awaiting, true);
        match client.state {
            State::Offline => {}
            _ if was_awaiting => {
                self.counters.error("timeout", 0);
                self.disconnect(i);
            }
            State::Connecting => {}
            State::Subscribing | State::Ready => self.send(i, &PINGREQ),
        }
    }

    /// Begins a device's next message. If it is offline, the message waits for its next connection.
    fn begin_message(&mut self, i: usize) {
        if self.clients[i].is_publishing || !self.clients[(i + 1) % self.devices()].has_subscribed {
            return;
        }
        self.clients[i].is_publishing = true;
        self.counters.unacknowledged += 1;
        if self.clients[i].state == State::Ready {
            self.publish(i);
        }
    }

    fn publish(&mut self, i: usize) {
        let recipient = &self.credentials[(i + 1) % self.devices()].0;
        let topic = format!("devices/{recipient}/inbox/{}", self.credentials[i].0);
        let client = &mut self.clients[i];
        let mut payload = [(i as u32).to_le_bytes(), client.acknowledged.to_le_bytes()].concat();
        payload.resize(PAYLOAD, b'.');
        let dup = std::mem::replace(&mut client.is_sent, true);
        let message = Publish { topic, payload, qos: QOS, dup, id: 1, ..Publish::default() };
        self.send(i, &mqtt::publish(Version::V5, &message));
    }

    fn read(&mut self, i: usize, mut packets: &[u8]) {
        while !packets.is_empty() && self.clients[i].state != State::Offline {
            let Ok(Some((packet, length))) = mqtt::decode(Version::V5, packets) else {
                return self.protocol_error(i, &packets);
            };
            packets = &packets[length..];
            self.handle(i, packet);
        }
    }

    fn protocol_error(&mut self, i: usize, received: &dyn std::fmt::Debug) {
        if self.counters.protocol_errors == 0 {
            eprintln!("{} ({:?}) did not expect {received:?}", self.credentials[i].0, self.clients[i].state);
        }
        self.counters.protocol_errors += 1;
        self.disconnect(i);
    }

    fn handle(&mut self, i: usize, packet: Packet) {
        let client = &mut self.clients[i];
        match (client.state, packet) {
            (State::Connecting, Packet::ConnAck { code: 0, session_present, .. }) => {
                self.counters.lost_sessions += usize::from(client.has_subscribed && !session_present);
                client.has_subscribed &= session_present;
                self.accepted(i);
            }
            (State::Connecting, Packet::ConnAck { code, .. }) => {
                self.wills.refused(Attempt { device: i as u32, number: client.attempt });
                self.fail(i, "CONNACK", code);
            }
            (State::Connecting, packet) => self.protocol_error(i, &packet),
            (State::Subscribing, Packet::SubAck { codes, .. }) => match codes.iter().find(|c| **c != QOS) {
                Some(code) => self.fail(i, "SUBACK", *code),
                None => {
                    client.has_subscribed = true;
                    self.become_ready(i);
                    self.connect_next();
                }
            },
            (State::Ready, Packet::Ack(ack)) if client.is_sent => {
                client.is_publishing = false;
                client.is_sent = false;
                self.counters.unacknowledged -= 1;
                if ack.code < 0x80 {
                    client.acknowledged += 1;
                    self.counters.acknowledged += 1;
                }
                // The next message reuses the number of a refused one.
                if ack.code != 0 {
                    self.counters.error("PUBACK", ack.code);
                }
            }
            (_, Packet::Publish(message)) => match stamp(&message) {
                Some((sender, number)) if self.is_recipient(i, sender) => {
                    self.record(i, sender, number, &message);
                    self.send(i, &mqtt::ack(AckKind::PubAck, message.id));
                }
                _ => self.protocol_error(i, &message),
            },
            (_, Packet::PingResp) => client.is_awaiting = false,
            (_, Packet::Disconnect { code, .. }) => self.fail(i, "DISCONNECT", code),
            (_, packet) => self.protocol_error(i, &packet),
        }
    }

    fn fail(&mut self, i: usize, packet: &'static str, code: u8) {
        self.counters.error(packet, code);
        self.disconnect(i);
    }

    fn accepted(&mut self, i: usize) {
        let is_device = i < self.devices();
        let client = &mut self.clients[i];
        client.is_awaiting = false;
        let previous = std::mem::replace(&mut client.accepted, client.attempt);
        if previous > 0 && is_device {
            self.wills.resumed(Attempt { device: i as u32, number: previous }, self.now);
        }
        if client.has_subscribed {
            return self.become_ready(i);
        }
        client.state = State::Subscribing;
        let user = &self.credentials[i].0;
        let inbox = format!("devices/{user}/inbox/+");
        let config = format!("devices/{user}/config");
        let filters: &[_] = if is_device {
            &[(&*inbox, QOS), (&*config, QOS), ("broadcast/#", QOS)]
        } else {
            &[("status/+", QOS)]
        };
        self.send(i, &mqtt::subscribe(Version::V5, 2, filters, &Props::default()));
    }

    fn become_ready(&mut self, i: usize) {
        let client = &mut self.clients[i];
        client.state = State::Ready;
        client.failures = 0;
        self.counters.ready[usize::from(client.node)] += 1;
        if client.is_publishing {
            self.publish(i);
        }
        if self.is_complete() {
            self.complete_at = Instant::now();
        }
    }

    fn is_recipient(&self, i: usize, sender: u32) -> bool {
        let devices = self.devices();
        (sender as usize) < devices && (i == devices || i == (sender as usize + 1) % devices)
    }

    /// Enters a message or a will in its ledger.
    fn record(&mut self, i: usize, sender: u32, number: u32, message: &Publish) {
        if i == self.devices() {
            return self.wills.arrived(Attempt { device: sender, number }, message.dup, self.now);
        }
        let expected = &mut self.clients[sender as usize].expected;
        if number < *expected {
            self.counters.duplicates += 1;
        } else {
            self.counters.skipped += (number - *expected) as usize;
            self.counters.delivered += 1;
            *expected = number + 1;
        }
    }
}

/// The device that sent a message or left a will, and the number of that message or connection attempt.
fn stamp(message: &Publish) -> Option<(u32, u32)> {
    let (sender, rest) = message.payload.split_first_chunk()?;
    Some((u32::from_le_bytes(*sender), u32::from_le_bytes(*rest.first_chunk()?)))
}
