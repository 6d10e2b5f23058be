//! The client's publishes and requests that are not acknowledged yet.

use std::collections::{BTreeSet, VecDeque};

use accounting::Reservation;
use mqtt::ReasonCode;
use state::QuotaExceeded;

use crate::AckTicket;
use crate::overhead::Counted;

/// A SUBSCRIBE or UNSUBSCRIBE with more filters than this is the only pending request of its connection, so
/// the broker may take its time and still keep the order.
pub const FILTERS_AT_ONCE: usize = 256;
/// Filters that count as one more request.
const FILTERS_PER_REQUEST: usize = 16;

/// Publishes that arrive this long after a refusal was sent may have left the client before it read the
/// refusal.
const REFUSAL_GRACE_MS: u64 = 1_000;

/// Tickets start at the current millisecond times this, which is more than a client publishes in a
/// millisecond. So no ticket is reused on a connection, even if this state was freed in between: the outcome
/// of a publish may arrive long after it was answered.
const TICKETS_PER_MS: u64 = 1 << 20;

/// How many requests a SUBSCRIBE or UNSUBSCRIBE counts as.
fn weight(filters: usize, requests_max: u16) -> u16 {
    if filters > FILTERS_AT_ONCE {
        return requests_max.max(1);
    }
    (1 + (filters / FILTERS_PER_REQUEST) as u16).min(requests_max.max(1))
}

#[derive(Debug)]
struct PendingAck {
    packet_id: u16,
    exactly_once: bool,
    answer: Option<ReasonCode>,
    /// For the Reason String.
    quota: Option<QuotaExceeded>,
}

/// A publish that was refused, and that the client will send again.
#[derive(Debug)]
struct Refusal {
    ticket: AckTicket,
    /// When the refusal was sent, on [`Service::monotonic_ms`](crate::Service::monotonic_ms).
    sent_ms: Option<u64>,
}

/// State of the client's own QoS 1 and 2 publishes and of its requests.
#[derive(Debug, Default)]
pub(crate) struct Receiving {
    /// Publishes whose PUBACK or PUBREC has not been sent, in order of arrival.
    pending: VecDeque<PendingAck>,
    /// The ticket of the first entry in `pending`; 0 before the first ticket.
    first: u64,
    /// The last publish that was refused because this node had no lease.
    refusal: Option<Refusal>,
    /// QoS 1 entries in `pending`.
    at_least_once: u16,
    /// QoS 2 packet ids between PUBLISH and PUBREL.
    received: BTreeSet<u16>,
    /// Weight of the SUBSCRIBE, UNSUBSCRIBE and PUBREL packets that the broker has not answered.
    requests: u16,
    /// Number of SUBSCRIBE and UNSUBSCRIBE packets that the broker has not answered.
    pub subscriptions: u16,
    /// PUBLISH packets that are deferred until the last SUBACK or UNSUBACK: a retained message and what came
    /// after it.
    pub deferred: Vec<u8>,
    /// A PUBLISH from the client waits until all its subscriptions are answered.
    publish_waits: bool,
    /// A SUBSCRIBE or UNSUBSCRIBE waits until the publishes before it are settled.
    pub subscription_waits: bool,
    /// The memory of a request that waits for its owner's turn at the log.
    pub held_request: Option<Box<Reservation>>,
    _counted: Counted<Self>,
}

impl Receiving {
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
            && self.received.is_empty()
            && self.refusal.is_none()
            && self.requests == 0
            && !self.subscription_waits
            && self.held_request.is_none()
    }

    /// Returns the packets that were deferred, if this was the last unanswered subscription.
    pub fn subscription_answered(&mut self) -> Vec<u8> {
        self.subscriptions = self.subscriptions.saturating_sub(1);
        self.publish_waits &= self.subscriptions > 0;
        if self.subscriptions > 0 { Vec::new() } else { std::mem::take(&mut self.deferred) }
    }

    /// Whether a PUBLISH to the client has to wait for a SUBACK. A server may send retained messages before
    /// SUBACK, but some clients do not expect them that early. Newer messages must not overtake them.
    pub fn defers(&self, retained: bool) -> bool {
        !self.deferred.is_empty() || (retained && self.subscriptions > 0)
    }

    /// Counts an unanswered request with this many filters. Returns whether the limit is reached.
    pub fn begin_request(&mut self, filters: usize, requests_max: u16) -> bool {
        self.requests = self.requests.saturating_add(weight(filters, requests_max));
        self.requests >= requests_max
    }

    pub fn end_request(&mut self, filters: usize, requests_max: u16) {
        self.requests = self.requests.saturating_sub(weight(filters, requests_max));
    }

    /// Makes the client's next PUBLISH wait if subscriptions are unanswered. Returns whether it waits.
    pub fn wait_for_subscriptions(&mut self) -> bool {
        self.publish_waits = self.subscriptions > 0;
        self.publish_waits
    }

    /// Whether the client must not be read. `window`, if set, bounds its unacknowledged publishes.
    pub fn is_overloaded(&self, requests_max: u16, window: Option<u16>) -> bool {
        self.requests >= requests_max
            || (self.publish_waits && self.subscriptions > 0)
            || self.subscription_waits
            || self.held_request.is_some()
            || window.is_some_and(|window| self.pending.len() >= usize::from(window))
    }

    /// Registers a PUBLISH of QoS 1 or 2.
    pub fn receive(
        &mut self,
        packet_id: u16,
        exactly_once: bool,
        policy: Policy,
        now_ms: impl FnOnce() -> u64,
    ) -> Receive {
        if self.first == 0 {
            self.first = (1 + now_ms()) * TICKETS_PER_MS;
        }
        let exceeds = |count| policy.quota.is_some_and(|quota| count >= usize::from(quota));
        // Every entry counts, because each holds a message, even if its packet id was released or repeated.
        if exceeds(self.pending.len()) {
            return Receive::Exceeded;
        }
        if exactly_once && self.received.contains(&packet_id) {
            if policy.deduplicates {
                self.push(packet_id, true, Some(ReasonCode::Success));
                return Receive::Duplicate;
            }
        } else if exceeds(usize::from(self.at_least_once) + self.received.len()) {
            return Receive::Exceeded;
        } else if exactly_once {
            self.received.insert(packet_id);
        }
        let ticket = self.push(packet_id, exactly_once, None);
        Receive::New { ticket, check_stall: self.pending.len() >= usize::from(policy.window) }
    }

    /// Records the broker's answer to a publish. An unknown ticket is ignored.
    pub fn answer(&mut self, ticket: AckTicket, code: ReasonCode) {
        let Some(index) = ticket.0.checked_sub(self.first) else { return };
        let index = index as usize;
        let Some(pending) = self.pending.get_mut(index) else { return };
        pending.answer = Some(code);
        if code.is_error() && pending.exactly_once {
            // The packet id is free again [MQTT-4.3.3-9]. Repeats that arrived meanwhile get the same answer.
            let packet_id = pending.packet_id;
            self.received.remove(&packet_id);
            for later in self.pending.iter_mut().skip(index + 1) {
                if later.exactly_once && later.packet_id == packet_id && later.answer.is_some() {
                    later.answer = Some(code);
                }
            }
        }
    }

    /// Names the quota that refuses a publish. An unknown ticket is ignored.
    pub fn blame(&mut self, ticket: AckTicket, quota: QuotaExceeded) {
        let index = ticket.0.checked_sub(self.first);
        if let Some(pending) = index.and_then(|index| self.pending.get_mut(index as usize)) {
            pending.quota = Some(quota);
        }
    }

    /// Frees the packet id of a QoS 2 publish. Returns whether it was in use.
    pub fn release(&mut self, packet_id: u16) -> bool {
        self.received.remove(&packet_id)
    }

    pub fn refuse(&mut self, ticket: AckTicket) {
        self.refusal = Some(Refusal { ticket, sent_ms: None });
    }

    /// Starts the grace period of the refusal once its acknowledgement is sent.
    pub fn note_refusal_sent(&mut self, now_ms: impl FnOnce() -> u64) {
        if let Some(Refusal { ticket, sent_ms: sent_ms @ None }) = &mut self.refusal
            && ticket.0 < self.first
        {
            *sent_ms = Some(now_ms());
        }
    }

    /// Forgets a refusal that the client can have read. Returns whether one remains.
    pub fn expire_refusal(&mut self, now_ms: impl FnOnce() -> u64) -> bool {
        self.refusal
            .take_if(|refusal| refusal.sent_ms.is_some_and(|sent_ms| now_ms() >= sent_ms + REFUSAL_GRACE_MS));
        self.refusal.is_some()
    }

    fn push(&mut self, packet_id: u16, exactly_once: bool, answer: Option<ReasonCode>) -> AckTicket {
        self.pending.push_back(PendingAck { packet_id, exactly_once, answer, quota: None });
        self.at_least_once += u16::from(!exactly_once);
        AckTicket(self.first + self.pending.len() as u64 - 1)
    }

    /// The publishes that the broker has not answered.
    pub fn unanswered(&self) -> Vec<AckTicket> {
        let all = (self.first..).zip(&self.pending);
        all.filter(|(_, pending)| pending.answer.is_none()).map(|(ticket, _)| AckTicket(ticket)).collect()
    }

    /// Whether nothing but QoS 1 publishes is unanswered.
    pub fn is_refusable(&self) -> bool {
        self.requests == 0
            && self.pending.iter().all(|pending| pending.answer.is_some() || !pending.exactly_once)
    }

    pub fn pop_answered(&mut self) -> Option<(u16, bool, ReasonCode, Option<QuotaExceeded>)> {
        let answer = self.pending.front()?.answer?;
        let pending = self.pending.pop_front()?;
        self.first += 1;
        self.at_least_once -= u16::from(!pending.exactly_once);
        Some((pending.packet_id, pending.exactly_once, answer, pending.quota))
    }
}

/// How the QoS 1 and 2 publishes of a client are limited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The Receive Maximum in CONNACK. `None` for 3.x, which cannot announce one.
    pub quota: Option<u16>,
    /// With this many unacknowledged publishes, reading may have to stall.
    pub window: u16,
    /// Whether the connection recognizes a repeated QoS 2 publish. For a persistent session the cluster does.
    pub deduplicates: bool,
}

/// What to do with an inbound QoS 1 or 2 PUBLISH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receive {
    New {
        ticket: AckTicket,
        check_stall: bool,
    },
    /// QoS 2, received before and not released: acknowledged again, but not published again [MQTT-4.3.3-10].
    Duplicate,
    /// More than the announced Receive Maximum [MQTT-3.3.4-7].
    Exceeded,
    Closed,
}
