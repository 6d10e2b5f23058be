//! Outgoing messages of a session: flow control, rate limiting and the QoS handshakes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use ::mqtt::encode::{self, PublishOut};
use ::mqtt::{QoS, ReasonCode, Version};
use client::{Error, Limits};
use util::env::{self, Instant};

use super::batch::{Batch, Cause, RowId};
use super::session::transfer_time;
use super::uplink::{Uplink, write_within};
use crate::Report;

/// QoS 2 uses few packet ids, so that a node that takes over a session can release all of them.
const QOS_2_IDS: RangeInclusive<u16> = 1..=256;
const QOS_1_IDS: RangeInclusive<u16> = 257..=65_000;
/// Limits of what is in flight, whatever the broker allows.
const WINDOW: usize = 1_024;
const WINDOW_BYTES: usize = 1 << 20;
/// Bytes after which a write begins.
const WRITE_BYTES: usize = 64 << 10;
/// How far the rate limiter catches up after a late timer.
const TIMER_SLACK: Duration = Duration::from_millis(10);
/// How long a suspended handshake waits for its row on a working connection. The row may have become a dead letter.
const SUSPENDED_MAX: Duration = Duration::from_secs(600);
/// Rows whose late completion is remembered.
const COMPLETED_MAX: usize = 4 * WINDOW;

/// The time between two messages that keeps every one-second window within `rate`, despite [`TIMER_SLACK`].
pub fn interval(rate: u32) -> Duration {
    (Duration::from_secs(1) + TIMER_SLACK * 2).checked_div(rate).unwrap_or_default()
}

/// Identifies a submitted batch.
pub type Ticket = u64;
/// A batch, and the index of a row in it.
type Slot = (Ticket, usize);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    AwaitsPubAck,
    AwaitsPubRec,
    AwaitsPubComp,
    /// The connection was lost before the PUBREC. The PUBLISH is repeated only when the flow sends the row again,
    /// because the message may be what made the broker disconnect.
    Suspended,
}

struct Flight {
    packet_id: u16,
    stage: Stage,
    /// `None`: the handshake only frees the packet id.
    row: Option<RowId>,
    /// `None`: no batch waits for it.
    slot: Option<Slot>,
    bytes: usize,
}

pub struct Outbox {
    version: Version,
    batches: BTreeMap<Ticket, Batch>,
    last_ticket: Ticket,
    /// In the order of sending.
    flights: VecDeque<Flight>,
    /// Rows that the broker acknowledged while no batch had them.
    completed: BTreeSet<RowId>,
    /// QoS 0 rows of the current write.
    unflushed: Vec<Slot>,
    /// A QoS 0 message went out on this connection, and may be the cause of a disconnect.
    has_sent_qos_0: bool,
    /// The session may hold another node's QoS 2 packet ids. The broker would take a new message with such an id for a
    /// duplicate, and drop it.
    has_foreign_ids: bool,
    releases: Vec<u16>,
    last_id: u16,
    connected_at: Instant,
    /// When the broker last answered, or a message went out on an idle connection.
    progress_at: Instant,
    /// When the rate limit allows the next message.
    next_at: Instant,
    /// Set while the connection is a site link.
    pub uplink: Option<Uplink>,
}

impl Outbox {
    pub fn new(version: Version) -> Self {
        let now = env::now();
        Self {
            version,
            batches: BTreeMap::new(),
            last_ticket: 0,
            flights: VecDeque::new(),
            completed: BTreeSet::new(),
            unflushed: Vec::new(),
            has_sent_qos_0: false,
            has_foreign_ids: false,
            releases: Vec::new(),
            last_id: *QOS_1_IDS.end(),
            connected_at: now,
            progress_at: now,
            next_at: now,
            uplink: None,
        }
    }

    pub fn submit(&mut self, batch: Batch) -> Ticket {
        self.last_ticket += 1;
        self.batches.insert(self.last_ticket, batch);
        self.last_ticket
    }

    /// Takes the report of a finished batch.
    pub fn report(&mut self, ticket: Ticket) -> Option<Report> {
        let batch = self.batches.get_mut(&ticket)?;
        batch.is_finished().then(|| std::mem::take(&mut batch.report))
    }

    /// Removes a batch. Its handshakes continue.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.batches.remove(&ticket);
        for flight in &mut self.flights {
            flight.slot = flight.slot.filter(|(of, _)| *of != ticket);
        }
    }

    pub fn has_batches(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Whether a new connection has something to resume.
    pub fn has_handshakes(&self) -> bool {
        !self.flights.is_empty()
    }

    fn in_flight(&self) -> impl Iterator<Item = &Flight> {
        self.flights.iter().filter(|flight| flight.stage != Stage::Suspended)
    }

    pub fn is_in_flight(&self) -> bool {
        self.in_flight().next().is_some()
    }

    /// How long the oldest message in flight may take to reach the broker.
    pub fn transfer_time(&self) -> Duration {
        transfer_time(self.in_flight().next().map_or(0, |flight| flight.bytes))
    }

    pub fn expected_by(&self) -> Option<Instant> {
        self.is_in_flight().then(|| self.progress_at + self.transfer_time())
    }

    /// `is_persistent`: other nodes may have used the session.
    pub fn connected(&mut self, session_present: bool, is_persistent: bool) {
        if !session_present {
            self.flights.clear();
        }
        self.releases = self.in_flight().map(|flight| flight.packet_id).collect();
        (self.has_sent_qos_0, self.has_foreign_ids) = (false, session_present && is_persistent);
        self.connected_at = env::now();
        self.progress_at = self.connected_at;
    }

    /// Ends all batches because the broker is unavailable.
    pub fn abort(&mut self, why: &str) {
        self.batches.values_mut().for_each(|batch| batch.abort(Vec::new(), why));
    }

    /// Ends all batches because the connection was lost.
    pub fn lost(&mut self, error: &Error, why: &str) {
        let unanswered =
            self.in_flight().filter(|flight| flight.row.is_some()).count() + self.unflushed.len();
        let mut suspects: Vec<Slot> = self.in_flight().filter_map(|flight| flight.slot).collect();
        suspects.append(&mut self.unflushed);
        let has_many_properties = |(ticket, index): &Slot| {
            self.batches.get(ticket).is_some_and(|batch| batch.has_many_properties(*index))
        };
        let cause = match error.reason {
            // Brokers limit user properties with this code. Taken for an outage, one message would block the flow forever.
            Some(ReasonCode::QuotaExceeded) if suspects.iter().any(has_many_properties) => Cause::Unknown,
            // The center says so if a message is at fault. Suspecting one would let other publishers overtake it.
            Some(ReasonCode::MalformedPacket | ReasonCode::ProtocolError) => Cause::Unknown,
            reason if self.uplink.is_some() && reason.map(Cause::of) != Some(Cause::Message) => Cause::Broker,
            reason => reason.map_or(Cause::Unknown, Cause::of),
        };
        for (ticket, batch) in &mut self.batches {
            let own: Vec<usize> =
                suspects.iter().filter(|slot| slot.0 == *ticket).map(|slot| slot.1).collect();
            match (&cause, &*own) {
                (Cause::Broker, _) => batch.abort(Vec::new(), why),
                // A failure of a single row counts against it, but another flow's message may be the cause.
                (_, [_]) if unanswered > 1 => batch.abort(Vec::new(), why),
                (Cause::Message, [index]) if !self.has_sent_qos_0 => batch.reject_and_abort(*index, why),
                _ => batch.abort(own, why),
            }
        }
        self.flights.retain(|flight| flight.stage != Stage::AwaitsPubAck);
        for flight in &mut self.flights {
            flight.slot = None;
            if flight.stage == Stage::AwaitsPubRec {
                flight.stage = Stage::Suspended;
            }
        }
    }

    /// Appends the PUBREL packets that are due.
    pub fn write_releases(&mut self, now: Instant, out: &mut Vec<u8>) {
        if now > self.connected_at + SUSPENDED_MAX {
            while self.give_up_oldest(now) {}
        }
        for packet_id in self.releases.drain(..) {
            encode::pubrel(out, self.version, packet_id, ReasonCode::Success);
        }
    }

    /// Frees the packet id of a suspended handshake. If its row returns, it is sent as a new message.
    fn give_up_oldest(&mut self, now: Instant) -> bool {
        let oldest = self.flights.iter_mut().find(|flight| flight.stage == Stage::Suspended);
        let Some(flight) = oldest else { return false };
        (flight.stage, flight.row, self.progress_at) = (Stage::AwaitsPubComp, None, now);
        self.releases.push(flight.packet_id);
        true
    }

    fn release_foreign_ids(&mut self, now: Instant) {
        (self.has_foreign_ids, self.progress_at) = (false, now);
        for packet_id in QOS_2_IDS {
            if self.position(packet_id).is_none() {
                let stage = Stage::AwaitsPubComp;
                self.flights.push_back(Flight { packet_id, stage, row: None, slot: None, bytes: 0 });
                self.releases.push(packet_id);
            }
        }
    }

    /// Appends as many messages as flow control and the rate limit allow, and passes the topic and payload of each to
    /// `sent`. Returns when to continue, unless that depends on the broker.
    pub fn write(
        &mut self,
        now: Instant,
        limits: &Limits,
        out: &mut Vec<u8>,
        sent: impl Fn(&str, &[u8]),
    ) -> Option<Instant> {
        if !self.is_in_flight() {
            self.progress_at = now;
        }
        let mut batches = std::mem::take(&mut self.batches);
        let mut blocked = None;
        for (ticket, batch) in &mut batches {
            blocked = self.write_batch(*ticket, batch, now, limits, out, &sent).err();
            if blocked.is_some() {
                break;
            }
        }
        self.batches = batches;
        self.write_releases(now, out);
        blocked.flatten()
    }

    /// The error says when to continue.
    fn write_batch(
        &mut self,
        ticket: Ticket,
        batch: &mut Batch,
        now: Instant,
        limits: &Limits,
        out: &mut Vec<u8>,
        sent: &impl Fn(&str, &[u8]),
    ) -> Result<(), Option<Instant>> {
        let (window, interval) = (WINDOW.min(limits.receive_maximum.into()), batch.interval);
        let mut bytes: usize = self.in_flight().map(|flight| flight.bytes).sum();
        let attempt = batch.attempt;
        while let Some(row) = batch.peek() {
            let is_received = |uplink: &Uplink| uplink.received.contains(row.draft.link.position);
            if self.completed.remove(&row.id) || self.uplink.as_ref().is_some_and(is_received) {
                let index = batch.advance();
                batch.answered(index, ReasonCode::Success);
                continue;
            }
            let is_earlier = |flight: &Flight| flight.slot.is_none() && flight.row.as_ref() == Some(&row.id);
            let earlier = self.flights.iter().position(is_earlier);
            if let Some(at) = earlier.filter(|at| self.flights[*at].stage != Stage::Suspended) {
                self.flights[at].slot = Some((ticket, batch.advance()));
                continue;
            }
            // Suspended handshakes may hold part of the broker's quota, but must not stop all other rows.
            let is_full =
                self.flights.len() - usize::from(earlier.is_some()) >= window || bytes >= WINDOW_BYTES;
            if is_full && self.is_in_flight() {
                return Err(None);
            }
            if out.len() >= WRITE_BYTES || self.next_at > now {
                return Err(Some(self.next_at));
            }
            let mut message = row.draft.publication(limits);
            let packet_id = match earlier.and_then(|at| self.flights.remove(at)) {
                Some(suspended) => {
                    message.qos = QoS::ExactlyOnce;
                    suspended.packet_id
                }
                None => self.packet_id(message.qos, now).ok_or(None)?,
            };
            let packet = PublishOut {
                packet_id,
                dup: earlier.is_some(),
                expiry_s: row.draft.expiry_s(now),
                ..PublishOut::new(self.version, &message)
            };
            let written = match &mut self.uplink {
                Some(uplink) => uplink.write(&packet, &row.draft.link, attempt, limits, out),
                None => write_within(&packet, limits, out),
            };
            let Some(length) = written else {
                let index = batch.advance();
                batch.answered(index, ReasonCode::PacketTooLarge);
                continue;
            };
            sent(message.topic, message.payload);
            self.next_at = self.next_at.max(now.checked_sub(TIMER_SLACK).unwrap_or(now)) + interval;
            let (qos, row) = (message.qos, Some(row.id.clone()));
            let slot = (ticket, batch.advance());
            if qos == QoS::AtMostOnce {
                self.unflushed.push(slot);
                continue;
            }
            let stage = if qos == QoS::AtLeastOnce { Stage::AwaitsPubAck } else { Stage::AwaitsPubRec };
            self.flights.push_back(Flight { packet_id, stage, row, slot: Some(slot), bytes: length });
            bytes += length;
        }
        Ok(())
    }

    /// `None`: the broker has to free one first.
    fn packet_id(&mut self, qos: QoS, now: Instant) -> Option<u16> {
        match qos {
            QoS::AtMostOnce => Some(0),
            QoS::AtLeastOnce => loop {
                self.last_id =
                    if self.last_id == *QOS_1_IDS.end() { *QOS_1_IDS.start() } else { self.last_id + 1 };
                if self.position(self.last_id).is_none() {
                    return Some(self.last_id);
                }
            },
            QoS::ExactlyOnce => {
                if self.has_foreign_ids {
                    self.release_foreign_ids(now);
                }
                let mut is_used = [false; *QOS_2_IDS.end() as usize + 1];
                for flight in self.flights.iter().filter(|flight| flight.stage != Stage::AwaitsPubAck) {
                    is_used[usize::from(flight.packet_id)] = true;
                }
                let free = QOS_2_IDS.into_iter().find(|id| !is_used[usize::from(*id)]);
                if free.is_none() && !self.is_in_flight() {
                    self.give_up_oldest(now);
                }
                free
            }
        }
    }

    fn position(&self, packet_id: u16) -> Option<usize> {
        self.flights.iter().position(|flight| flight.packet_id == packet_id)
    }

    /// The last write has succeeded, which is all that QoS 0 asks for.
    pub fn flushed(&mut self) {
        for (ticket, index) in self.unflushed.drain(..) {
            self.has_sent_qos_0 = true;
            if let Some(batch) = self.batches.get_mut(&ticket) {
                batch.answered(index, ReasonCode::Success);
            }
        }
    }

    /// Handles a successful PUBREC.
    pub fn received(&mut self, packet_id: u16) {
        self.progress_at = env::now();
        if let Some(at) = self.position(packet_id) {
            let stage = &mut self.flights[at].stage;
            if !matches!(stage, Stage::AwaitsPubRec | Stage::Suspended) {
                return;
            }
            *stage = Stage::AwaitsPubComp;
        }
        self.releases.push(packet_id);
    }

    /// Handles a PUBACK, or a PUBREC with an error.
    pub fn acknowledged(&mut self, packet_id: u16, reason: ReasonCode) {
        if let Some(at) = self.position(packet_id) {
            self.finish(at, reason);
        }
    }

    /// Handles a PUBCOMP. "Packet Identifier not found" means that an earlier PUBREL has arrived.
    pub fn completed(&mut self, packet_id: u16) {
        if let Some(at) =
            self.position(packet_id).filter(|at| self.flights[*at].stage == Stage::AwaitsPubComp)
        {
            self.finish(at, ReasonCode::Success);
        }
    }

    fn finish(&mut self, at: usize, reason: ReasonCode) {
        let Some(Flight { row, slot, packet_id, .. }) = self.flights.remove(at) else { return };
        let answer = self.uplink.as_mut().map_or(reason.into(), |uplink| uplink.answer(packet_id, reason));
        self.progress_at = env::now();
        if let Some((batch, index)) = slot.and_then(|slot| Some((self.batches.get_mut(&slot.0)?, slot.1))) {
            batch.answered(index, answer);
        } else if let Some(row) = row.filter(|_| !reason.is_error()) {
            if self.completed.len() == COMPLETED_MAX {
                self.completed.pop_first();
            }
            self.completed.insert(row);
        }
    }
}
