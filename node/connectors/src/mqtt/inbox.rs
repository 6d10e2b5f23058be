//! Incoming messages of a session, from their arrival until they are acknowledged.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use ::mqtt::{Publish, QoS, ReasonCode, Version, encode};
use bytes::BytesMut;
use site_link::Annotation;
use util::env::{self, Instant};

use super::echo::fingerprint;
use super::uplink::Uplink;

/// Limits of the messages that no source has taken yet.
const QUEUED_MAX: usize = 4_096;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Time without a message after which the broker is taken to have no backlog.
const QUIET: Duration = Duration::from_secs(1);

/// A PUBLISH packet for the source.
pub struct Arrival {
    /// Counts from 1 for each source.
    pub number: u64,
    pub packet: BytesMut,
    pub is_echo: bool,
    pub at_ms: u64,
    pub expires: Option<Instant>,
    /// What a site link has said about it.
    pub annotation: Annotation,
}

struct Unacked {
    number: u64,
    qos: QoS,
    packet_id: u16,
    fingerprint: u64,
    /// It arrived on the current connection.
    is_current: bool,
}

pub struct Inbox {
    version: Version,
    number: u64,
    /// The number of the last message of earlier connections.
    earlier: u64,
    queue: VecDeque<Arrival>,
    queued_bytes: usize,
    arrived_at: Instant,
    unacked: VecDeque<Unacked>,
    /// Fingerprints of messages that were done before the broker redelivered them, by packet id. An earlier
    /// acknowledgement would cross the redelivery, which would then look like a new message.
    owed: HashMap<u16, u64>,
    /// QoS 2 messages whose PUBREL has not arrived.
    unreleased: HashSet<u16>,
    acks: Vec<u8>,
    /// An unacknowledged message was discarded. To keep the order, so are all later ones on this connection.
    has_gap: bool,
    /// QoS 0 messages that found the queue full.
    pub dropped: u64,
}

impl Inbox {
    pub fn new(version: Version) -> Self {
        Self {
            version,
            number: 0,
            earlier: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            arrived_at: env::now(),
            unacked: VecDeque::new(),
            owed: HashMap::new(),
            unreleased: HashSet::new(),
            acks: Vec::new(),
            has_gap: false,
            dropped: 0,
        }
    }

    pub fn is_full(&self) -> bool {
        self.queue.len() >= QUEUED_MAX || self.queued_bytes >= QUEUED_BYTES_MAX
    }

    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// Whether messages were discarded, and there is room for them now.
    pub fn wants_redelivery(&self) -> bool {
        self.has_gap && self.queue.len() < QUEUED_MAX / 2 && self.queued_bytes < QUEUED_BYTES_MAX / 2
    }

    pub fn is_idle(&self, now: Instant) -> bool {
        self.queue.is_empty() && self.unacked.is_empty() && !self.has_gap && now > self.arrived_at + QUIET
    }

    pub fn connected(&mut self, session_present: bool) {
        (self.has_gap, self.arrived_at) = (false, env::now());
        self.earlier = self.number;
        if !session_present {
            self.unacked.clear();
            self.owed.clear();
            self.unreleased.clear();
        }
    }

    pub fn disconnected(&mut self) {
        self.acks.clear();
        self.unacked.iter_mut().for_each(|message| message.is_current = false);
    }

    /// The source is gone. The next one gets what this one has not finished by redelivery.
    pub fn abandon(&mut self) {
        (self.number, self.queued_bytes, self.has_gap) = (0, 0, true);
        self.earlier = 0;
        self.queue.clear();
        self.unacked.clear();
    }

    /// Whether the message is new and fits, in which case [`Self::push`] must follow.
    pub fn admit(&mut self, publish: &Publish<'_>) -> bool {
        self.arrived_at = env::now();
        if publish.qos == QoS::AtMostOnce {
            self.dropped += u64::from(self.is_full());
            return !self.is_full();
        }
        let (packet_id, fingerprint) = (publish.packet_id, fingerprint(publish.topic, publish.payload));
        // A broker that gives up on a message may reuse its packet id.
        let is_owed = self.owed.remove(&packet_id) == Some(fingerprint);
        let is_unreleased = self.unreleased.remove(&packet_id) && publish.qos == QoS::ExactlyOnce;
        if publish.dup {
            if is_owed || is_unreleased {
                self.acknowledge(publish.qos, packet_id);
                return false;
            }
            let is_same =
                |known: &&mut Unacked| known.packet_id == packet_id && known.fingerprint == fingerprint;
            if let Some(known) = self.unacked.iter_mut().find(is_same) {
                known.is_current = true;
                return false;
            }
        }
        self.has_gap |= self.is_full();
        if !self.has_gap {
            let number = self.number + 1;
            self.unacked.push_back(Unacked {
                number,
                qos: publish.qos,
                packet_id,
                fingerprint,
                is_current: true,
            });
        }
        !self.has_gap
    }

    pub fn push(
        &mut self,
        packet: BytesMut,
        is_echo: bool,
        expires: Option<Instant>,
        annotation: Annotation,
    ) {
        self.number += 1;
        self.queued_bytes += packet.len();
        self.queue.push_back(Arrival {
            number: self.number,
            packet,
            is_echo,
            at_ms: env::wall_ms(),
            expires,
            annotation,
        });
    }

    /// Corrects the expiry of this connection's queued messages, by a better estimate of the center's clock.
    pub fn redate(&mut self, uplink: &Uplink) {
        for arrival in self.queue.iter_mut().filter(|arrival| arrival.number > self.earlier) {
            if arrival.annotation.deadline_ms > 0 {
                arrival.expires = uplink.local_deadline(arrival.annotation.deadline_ms);
            }
        }
    }

    /// Forgets this connection's queued messages that the center will redeliver, possibly to another site.
    pub fn return_queued(&mut self) {
        let Some(oldest) = self.queue.front() else { return };
        let first = oldest.number.max(self.earlier + 1);
        self.unacked.retain(|message| message.number < first);
        self.queue.retain(|arrival| arrival.number < first || arrival.annotation.queued.is_none());
        self.queued_bytes = self.queue.iter().map(|arrival| arrival.packet.len()).sum();
    }

    pub fn take(&mut self, max: usize) -> Vec<Arrival> {
        let taken: Vec<Arrival> = self.queue.drain(..max.min(self.queue.len())).collect();
        self.queued_bytes -= taken.iter().map(|arrival| arrival.packet.len()).sum::<usize>();
        taken
    }

    /// Acknowledges all messages up to this number.
    pub fn done(&mut self, upto: u64) {
        for _ in 0..self.unacked.partition_point(|message| message.number <= upto) {
            let Some(message) = self.unacked.pop_front() else { break };
            self.finish(&message);
        }
    }

    /// Acknowledges one message ahead of earlier ones.
    pub fn done_early(&mut self, number: u64) {
        let found = self.unacked.binary_search_by_key(&number, |message| message.number);
        if let Some(message) = found.ok().and_then(|at| self.unacked.remove(at)) {
            self.finish(&message);
        }
    }

    fn finish(&mut self, message: &Unacked) {
        if message.is_current {
            self.acknowledge(message.qos, message.packet_id);
        } else {
            self.owed.insert(message.packet_id, message.fingerprint);
        }
    }

    fn acknowledge(&mut self, qos: QoS, packet_id: u16) {
        if qos == QoS::ExactlyOnce {
            self.unreleased.insert(packet_id);
            encode::pubrec(&mut self.acks, self.version, packet_id, ReasonCode::Success);
        } else {
            encode::puback(&mut self.acks, self.version, packet_id, ReasonCode::Success);
        }
    }

    /// Handles a PUBREL. That needs no source, because the message was done before its PUBREC.
    pub fn released(&mut self, packet_id: u16) {
        self.unreleased.remove(&packet_id);
        encode::pubcomp(&mut self.acks, self.version, packet_id, ReasonCode::Success);
    }

    pub fn write(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.acks);
    }
}
