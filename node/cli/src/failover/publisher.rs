//! A recorded publisher. It sends numbered messages at a steady pace, and sends unacknowledged ones again after a
//! lost connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use client::Connection;
use mqtt::{Packet, QoS, decode_from_server};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use util::env;

use super::super::exit::{Exit, Failure};
use super::connection::{self, Caller, VERSION};
use super::history::StreamId;
use super::record::{Home, Record};

/// Messages in flight; below every Receive Maximum that a broker is likely to grant.
const WINDOW: usize = 16;

pub struct Publisher {
    pub stream: StreamId,
    pub caller: Caller,
    pub qos: QoS,
    pub retain: bool,
    /// Message n goes to `<topic>/<n mod topics>`.
    pub topic: String,
    pub topics: u32,
    /// Time between two messages.
    pub pace: Duration,
    pub home: Home,
    pub record: Arc<Mutex<Record>>,
    /// True once the publisher must send nothing new.
    pub stop: watch::Receiver<bool>,
    /// Messages whose handshake is not complete, in the order of their numbers.
    pub open: VecDeque<Open>,
    pub next: u32,
}

pub struct Open {
    number: u32,
    /// PUBREC was received, and PUBREL sent.
    released: bool,
    /// When it was sent on the current connection.
    since: Instant,
}

impl Open {
    /// Numbers in flight are few and consecutive, so their ids differ.
    fn packet_id(&self) -> u16 {
        (self.number % 65_535) as u16 + 1
    }
}

impl Publisher {
    /// Publishes until told to stop, then waits until everything is acknowledged.
    pub async fn run(mut self) {
        let mut lost_at = None;
        let mut known = false;
        while !(*self.stop.borrow() && self.open.is_empty()) {
            let mut connection = self.caller.connect().await;
            if let Some(lost_at) = lost_at.take().filter(|_| !self.caller.resident) {
                self.record.lock().reconnected(lost_at);
            }
            if self.caller.persistent {
                if known && !connection.session_present {
                    self.record.lock().history.session_lost(&self.caller.client_id);
                    // The broker has what it acknowledged; without the session no handshake can continue.
                    self.open.retain(|open| !open.released);
                }
                known = true;
            }
            match self.publish(&mut connection).await {
                Ok(()) => return connection::leave(connection).await,
                Err(_) => {
                    let mut record = self.record.lock();
                    lost_at = Some(record.now());
                    record.nodes[self.caller.node].broken += 1;
                }
            }
            self.caller.choose_next_node();
        }
    }

    /// Returns when everything is sent and acknowledged.
    async fn publish(&mut self, connection: &mut Connection) -> Result<(), Failure> {
        for index in 0..self.open.len() {
            self.send(connection, index, connection.session_present).await?;
        }
        let mut ticks = interval(self.pace);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stop = self.stop.clone();
        loop {
            let stopped = *stop.borrow_and_update();
            if stopped && self.open.is_empty() {
                return Ok(());
            }
            let silence = self.open.front().map(|open| open.since + self.caller.common.timeout);
            tokio::select! {
                packet = connection.receive() => {
                    match decode_from_server(&packet?, VERSION)? {
                        Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason.is_error() => {
                            return Err(self.refused(ack.packet_id));
                        }
                        Packet::PubAck(ack) => self.acknowledged(ack.packet_id, true),
                        Packet::PubRec(ack) => {
                            self.acknowledged(ack.packet_id, false);
                            connection.send(&connection::pubrel(ack.packet_id)).await?;
                        }
                        Packet::PubComp(ack) => {
                            self.open.retain(|open| !open.released || open.packet_id() != ack.packet_id);
                        }
                        other => return Err(connection::unexpected(&other)),
                    }
                }
                _ = ticks.tick(), if !stopped && self.open.len() < WINDOW => {
                    self.open.push_back(Open { number: self.next, released: false, since: env::now() });
                    self.next += 1;
                    self.send(connection, self.open.len() - 1, false).await?;
                }
                () = sleep_until(silence.unwrap_or_else(env::now)), if silence.is_some() => {
                    return Err(Failure::new(Exit::Timeout, "acknowledgement timed out"));
                }
                // An error means that the run was aborted.
                changed = stop.changed(), if !stopped => {
                    if changed.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Sends the open message at `index`, or its PUBREL. `dup`: it was sent on an earlier connection.
    async fn send(&mut self, connection: &mut Connection, index: usize, dup: bool) -> Result<(), Failure> {
        let open = &mut self.open[index];
        open.since = env::now();
        let packet = if open.released {
            connection::pubrel(open.packet_id())
        } else {
            self.record.lock().history.sent(self.stream, open.number);
            let topic = format!("{}/{}", self.topic, open.number % self.topics);
            let payload = format!("{} {}", self.stream.0, open.number);
            connection::publish(&topic, payload.as_bytes(), self.qos, self.retain, open.packet_id(), dup)
        };
        Ok(connection.send(&packet).await?)
    }

    /// The broker has acknowledged a message; at QoS 2 the handshake continues.
    fn acknowledged(&mut self, packet_id: u16, complete: bool) {
        let of_id = |open: &Open| open.packet_id() == packet_id && !open.released;
        let Some(index) = self.open.iter().position(of_id) else { return };
        self.record.lock().acked(self.stream, self.open[index].number, self.home);
        if complete {
            self.open.remove(index);
        } else {
            self.open[index].released = true;
            self.open[index].since = env::now();
        }
    }

    /// The broker has refused a message: it is sent again on another connection.
    fn refused(&mut self, packet_id: u16) -> Failure {
        if let Some(open) = self.open.iter().find(|open| open.packet_id() == packet_id) {
            self.record.lock().history.refused(self.stream, open.number);
        }
        Failure::new(Exit::Unhealthy, "the broker refused the message")
    }
}
