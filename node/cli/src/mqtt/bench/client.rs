//! One client of a run: it publishes, subscribes or only stays connected.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::{Connection, Receipts};
use mqtt::encode::{self, PublishOut};
use mqtt::{Packet, Publication, Publish, QoS, ReasonCode, Version, decode_from_server};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep_until;
use util::env::{self, Instant};
use util::histogram::Histogram;

use super::super::super::exit::{Exit, Failure};
use super::super::super::failover::Numbers;
use super::super::connection::{self, Caller, Clock, KEEP_ALIVE_S};
use super::pace::Pace;
use super::stamp::Stamp;

/// Most messages sent before the client reads what has arrived.
const BATCH: usize = 64;
const PING_AFTER: Duration = Duration::from_secs(KEEP_ALIVE_S as u64 / 3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Idle,
    Publisher,
    Subscriber,
}

/// What all clients of a run share.
pub struct Run {
    pub id: u64,
    pub version: Version,
    pub clock: Clock,
    pub qos: QoS,
    pub size: usize,
    pub rate_per_s: u32,
    pub publishers: u32,
    pub window: usize,
    /// When publishing and measuring begin; `None` until all clients are connected.
    pub begun: watch::Receiver<Option<(Duration, Duration)>>,
    pub connected: AtomicU64,
    pub published: AtomicU64,
    pub acknowledged: AtomicU64,
    pub delivered: AtomicU64,
    pub failed: AtomicU64,
}

pub struct Client {
    pub run: Arc<Run>,
    pub caller: Caller,
    /// The number of the client or pair, from 0.
    pub index: u32,
    pub role: Role,
    pub topic: String,
    /// When to connect.
    pub connect_at: Instant,
    /// Told when the client is connected, or has failed to connect.
    pub ready: mpsc::Sender<()>,
    /// True once the client must stop.
    pub stop: watch::Receiver<bool>,
}

/// The results of one client.
#[derive(Default)]
pub struct Tally {
    pub connecting: Histogram,
    /// From when a message was due to its acknowledgement or arrival.
    pub latency: Histogram,
    /// Messages during the measurement.
    pub measured: u64,
    /// Of a publisher: messages that were acknowledged, or sent at QoS 0. Of a subscriber: those that arrived.
    pub numbers: Numbers,
    pub duplicates: u64,
    /// Messages that were due but not sent.
    pub behind: u64,
    /// Messages sent at QoS 1 and 2 that were never acknowledged.
    pub unacknowledged: u64,
    pub errors: BTreeMap<String, u64>,
}

/// A message whose handshake is not complete.
struct Open {
    packet_id: u16,
    number: u32,
    since: Duration,
}

/// A connected client.
struct Working<'a> {
    run: &'a Run,
    client: &'a Client,
    tally: &'a mut Tally,
    measured_from: Duration,
    pace: Pace,
    open: VecDeque<Open>,
    payload: Vec<u8>,
    next: u32,
    receipts: Receipts,
}

impl Client {
    pub async fn run(self) -> Tally {
        let mut tally = Tally::default();
        if let Err(failure) = self.work(&mut tally).await {
            self.run.failed.fetch_add(1, Ordering::Relaxed);
            *tally.errors.entry(failure.message).or_default() += 1;
        }
        tally
    }

    async fn work(&self, tally: &mut Tally) -> Result<(), Failure> {
        sleep_until(self.connect_at).await;
        let asked = env::now();
        let connecting = async {
            let mut connection = self.caller.try_connect(false).await?;
            tally.connecting.record((env::now() - asked).as_micros() as u64);
            if self.role == Role::Subscriber {
                connection::subscribe(&mut connection, &self.topic, self.run.qos, self.caller.common.timeout)
                    .await?;
            }
            Ok::<_, Failure>(connection)
        };
        let connected = connecting.await;
        self.run.connected.fetch_add(u64::from(connected.is_ok()), Ordering::Relaxed);
        // Nobody waits if the run was aborted.
        let _ = self.ready.send(()).await;
        let mut connection = connected?;
        let mut working = Working {
            run: &self.run,
            client: self,
            tally,
            measured_from: Duration::MAX,
            pace: Pace::new(Duration::ZERO, 0, 0, 1),
            open: VecDeque::new(),
            payload: vec![b'.'; self.run.size],
            next: 0,
            receipts: Receipts::default(),
        };
        let result = working.serve(&mut connection).await;
        let unacknowledged = working.open.len() as u64;
        tally.unacknowledged = unacknowledged;
        self.run.connected.fetch_sub(1, Ordering::Relaxed);
        result?;
        connection::leave(connection).await;
        Ok(())
    }
}

impl Working<'_> {
    /// Returns when the client was told to stop, and its messages are acknowledged or have timed out.
    async fn serve(&mut self, connection: &mut Connection) -> Result<(), Failure> {
        let (mut begun, mut stop) = (self.run.begun.clone(), self.client.stop.clone());
        let mut sends = false;
        let mut silent_since = env::now();
        let mut deadline = None;
        let mut out = Vec::new();
        loop {
            if deadline.is_some() && self.open.is_empty() {
                return Ok(());
            }
            let has_room = self.run.qos == QoS::AtMostOnce || self.open.len() < self.run.window;
            let due = self.run.clock.at(self.pace.next());
            tokio::select! {
                biased;
                packet = connection.receive() => self.take(&packet?, &mut out)?,
                begins = begun.changed(), if !sends && deadline.is_none() => {
                    let at = *begun.borrow_and_update();
                    // An error means that the run was aborted.
                    let (true, Some((start, measured_from))) = (begins.is_ok(), at) else { return Ok(()) };
                    self.measured_from = measured_from;
                    self.pace = Pace::new(start, self.run.rate_per_s, self.client.index, self.run.publishers);
                    sends = true;
                }
                stopped = stop.wait_for(|stop| *stop), if deadline.is_none() => {
                    if stopped.is_err() {
                        return Ok(());
                    }
                    drop(stopped);
                    if sends && self.client.role == Role::Publisher {
                        self.tally.behind = self.pace.behind(self.run.clock.now());
                    }
                    sends = false;
                    deadline = Some(env::now() + self.client.caller.common.timeout);
                }
                () = sleep_until(deadline.unwrap_or(due)), if deadline.is_some() => {
                    return Err(Failure::new(Exit::Timeout, "messages were not acknowledged in time"));
                }
                () = sleep_until(due), if sends && has_room && self.client.role == Role::Publisher => {
                    self.publish(&mut out)?;
                }
                () = sleep_until(silent_since + PING_AFTER) => encode::pingreq(&mut out),
            }
            if !out.is_empty() {
                connection.send(&out).await?;
                out.clear();
                silent_since = env::now();
            }
        }
    }

    /// Appends the messages that are due, as far as the window has room.
    fn publish(&mut self, out: &mut Vec<u8>) -> Result<(), Failure> {
        let run = self.run;
        for _ in 0..BATCH {
            let now = run.clock.now();
            let is_full = run.qos != QoS::AtMostOnce && self.open.len() >= run.window;
            if is_full || self.pace.next() > now {
                break;
            }
            let (number, since) = (self.next, self.pace.send(now));
            self.next += 1;
            Stamp { run: run.id, publisher: self.client.index, number, at: since }.write(&mut self.payload);
            let message = Publication {
                topic: &self.client.topic,
                payload: &self.payload,
                properties: &[],
                qos: run.qos,
                retain: false,
                expires_at_ms: 0,
                publisher: "",
            };
            let packet_id = (number % 65_535) as u16 + 1;
            encode::publish(out, &PublishOut { packet_id, ..PublishOut::new(run.version, &message) })?;
            run.published.fetch_add(1, Ordering::Relaxed);
            if run.qos == QoS::AtMostOnce {
                self.tally.numbers.insert(number);
                self.tally.measured += u64::from(since >= self.measured_from);
            } else {
                self.open.push_back(Open { packet_id, number, since });
            }
        }
        Ok(())
    }

    fn take(&mut self, packet: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        let version = self.run.version;
        match decode_from_server(packet, version)? {
            Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason.is_error() => {
                self.open.retain(|open| open.packet_id != ack.packet_id);
                *self.tally.errors.entry(format!("a message was refused: {}", ack.reason)).or_default() += 1;
                self.run.failed.fetch_add(1, Ordering::Relaxed);
            }
            Packet::PubAck(ack) | Packet::PubComp(ack) => self.acknowledged(ack.packet_id),
            Packet::PubRec(ack) => encode::pubrel(out, version, ack.packet_id, ReasonCode::Success),
            Packet::PubRel(ack) => self.receipts.released(ack.packet_id, version, out),
            Packet::Publish(publish) => self.receive(&publish, out),
            Packet::PingResp => {}
            other => return Err(connection::unexpected(&other)),
        }
        Ok(())
    }

    fn acknowledged(&mut self, packet_id: u16) {
        let Some(at) = self.open.iter().position(|open| open.packet_id == packet_id) else { return };
        let Some(Open { number, since, .. }) = self.open.remove(at) else { return };
        self.tally.numbers.insert(number);
        self.run.acknowledged.fetch_add(1, Ordering::Relaxed);
        self.measure(since);
    }

    fn measure(&mut self, since: Duration) {
        if since >= self.measured_from {
            self.tally.measured += 1;
            self.tally.latency.record(self.run.clock.now().saturating_sub(since).as_micros() as u64);
        }
    }

    fn receive(&mut self, publish: &Publish<'_>, out: &mut Vec<u8>) {
        if !self.receipts.received(publish, self.run.version, out) {
            return;
        }
        let stamp = Stamp::read(publish.payload).filter(|stamp| stamp.run == self.run.id);
        match stamp {
            Some(stamp) if stamp.publisher == self.client.index => {
                if !self.tally.numbers.insert(stamp.number) {
                    self.tally.duplicates += 1;
                    return;
                }
                self.measure(stamp.at);
            }
            // Without a stamp of this run there is no time to measure.
            _ => self.tally.measured += u64::from(self.run.clock.now() >= self.measured_from),
        }
        self.run.delivered.fetch_add(1, Ordering::Relaxed);
    }
}
