//! Acknowledgements owed to a client: PUBACK and PUBREC in the order of its publishes, SUBACK, UNSUBACK and
//! PUBCOMP as soon as they are ready.

mod receiving;

use std::sync::Arc;

use mqtt::{ReasonCode, Version, encode};

pub use self::receiving::FILTERS_AT_ONCE;
use self::receiving::Policy;
pub(super) use self::receiving::{Receive, Receiving};
use super::outbound::Outbound;
use super::{AckTicket, Cause, Conn, Event, Metric, Reason};

/// Acknowledges a client's publishes and requests.
#[derive(Clone, Copy, Debug)]
pub struct Acks<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl Acks<'_> {
    /// Registers an inbound PUBLISH of QoS 1 or 2.
    pub(super) fn receive(self, packet_id: u16, exactly_once: bool) -> Receive {
        let version = self.conn.version();
        let maximum = self.conn.limits().receive_maximum;
        let context = self.conn.context();
        let policy = Policy {
            quota: (version == Version::V5).then_some(maximum),
            window: context.pressure.window(maximum),
            deduplicates: !self.conn.is_persistent(),
        };
        self.conn.with_out(|out| {
            if out.is_closing() {
                return Receive::Closed;
            }
            let receive =
                out.receiving().receive(packet_id, exactly_once, policy, || context.service.monotonic_ms());
            if matches!(receive, Receive::Duplicate) {
                self.send_answered(out, version);
            }
            receive
        })
    }

    /// Answers a PUBLISH. Its PUBACK or PUBREC is sent after those of all earlier publishes [MQTT-4.6.0-2].
    /// Acknowledgements of 3.x carry no error code, so an error closes a 3.x connection instead; except
    /// `NotAuthorized`, which is acknowledged as if accepted ([MQTT-3.3.5-2] of 3.1.1).
    pub fn acknowledge(self, ticket: AckTicket, code: ReasonCode) {
        let version = self.conn.version();
        if code.is_error() && code != ReasonCode::NotAuthorized && version != Version::V5 {
            self.conn.close(Cause::Server, code);
            return;
        }
        self.conn.context().service.acknowledged(self.conn, ticket);
        let stalled = self.conn.with_out(|out| {
            if let Some(receiving) = out.try_receiving_mut() {
                receiving.answer(ticket, code);
            }
            self.send_answered(out, version);
            if let Some(receiving) = out.try_receiving_mut() {
                receiving.note_refusal_sent(|| self.now_ms());
            }
            out.status.is_stalled()
        });
        if stalled {
            self.conn.backpressure().resume_reading();
        }
    }

    /// Refuses a PUBLISH with 0x97, and names the quota if the client can be told.
    pub fn refuse_over_quota(self, ticket: AckTicket, quota: state::QuotaExceeded) {
        if self.conn.takes_reasons()
            && let Some(receiving) = self.conn.out.lock().try_receiving_mut()
        {
            receiving.blame(ticket, quota);
        }
        self.acknowledge(ticket, ReasonCode::QuotaExceeded);
    }

    /// Refuses a PUBLISH because this node has no lease. Most clients will send it again, together with what
    /// they had sent after it: see [`follows_refused`](Self::follows_refused).
    pub fn refuse_publish(self, ticket: AckTicket, code: ReasonCode) {
        self.conn.out.lock().receiving().refuse(ticket);
        self.acknowledge(ticket, code);
    }

    /// Ends the client's wait for everything that is unanswered. Any of it may have been carried out, or may
    /// still be. A QoS 1 PUBLISH may be delivered twice, so a 5.0 client gets a refusal. After a refusal at
    /// QoS 2, the client would publish the message as a new one [MQTT-4.3.3-9]. So the connection is closed
    /// instead, as for any other request: on its next connection the client repeats the packet id, and the
    /// cluster knows whether it has the message. Returns how many publishes have failed.
    pub fn fail_pending(self, code: ReasonCode, why: &str) -> usize {
        if self.conn.out.lock().is_held() {
            // Its CONNACK waits for the log, like a SUBACK.
            self.conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, why));
            return 0;
        }
        let is_v5 = self.conn.version() == Version::V5;
        let (publishes, refusable) = match self.conn.out.lock().try_receiving() {
            Some(receiving) => (receiving.unanswered(), receiving.is_refusable()),
            None => return 0,
        };
        if publishes.is_empty() && refusable {
            return 0;
        }
        if is_v5 && refusable {
            publishes.iter().for_each(|ticket| self.refuse_publish(*ticket, code));
        } else {
            self.conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, why));
        }
        publishes.len()
    }

    /// Whether packets that arrive now may have been sent before the client read that an earlier publish was
    /// refused. If accepted, they would overtake that one [MQTT-4.6.0-6].
    pub fn follows_refused(self) -> bool {
        let mut out = self.conn.out.lock();
        out.try_receiving_mut().is_some_and(|receiving| receiving.expire_refusal(|| self.now_ms()))
    }

    fn now_ms(self) -> u64 {
        self.conn.context().service.monotonic_ms()
    }

    /// Appends PUBACK and PUBREC up to the first publish that has no answer.
    fn send_answered(self, out: &mut Outbound, version: Version) {
        while let Some((packet_id, exactly_once, code, quota)) =
            out.try_receiving_mut().and_then(Receiving::pop_answered)
        {
            let name = if exactly_once { "PUBREC" } else { "PUBACK" };
            self.conn.trace(|| Event::sent(name).of(packet_id, code));
            if let Some(quota) = quota {
                let (reason, maximum) = (quota.to_string(), out.maximum_packet());
                out.append(|buf| {
                    encode::publish_ack_with_reason(buf, exactly_once, packet_id, code, &reason, maximum);
                });
                continue;
            }
            out.append(|buf| {
                if exactly_once {
                    encode::pubrec(buf, version, packet_id, code);
                } else {
                    encode::puback(buf, version, packet_id, code);
                }
            });
        }
    }

    /// Handles PUBREL of a clean session.
    pub(super) fn release(self, packet_id: u16) {
        let known = self.conn.with_out(|out| {
            let known = out.try_receiving_mut().is_some_and(|receiving| receiving.release(packet_id));
            let code = if known { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
            self.append_pubcomp(out, packet_id, code);
            known
        });
        if !known {
            self.conn.context().counters.increment(Metric::UnknownPacketIds);
        }
    }

    /// Answers [`Service::release`](super::Service::release): `Success`, or `PacketIdentifierNotFound`.
    pub fn pubcomp(self, packet_id: u16, code: ReasonCode) {
        self.answer(0, |out| {
            out.receiving().release(packet_id);
            self.append_pubcomp(out, packet_id, code);
        });
    }

    fn append_pubcomp(self, out: &mut Outbound, packet_id: u16, code: ReasonCode) {
        self.conn.trace(|| Event::sent("PUBCOMP").of(packet_id, code));
        out.append(|buf| encode::pubcomp(buf, self.conn.version(), packet_id, code));
    }

    /// Answers SUBSCRIBE: one code per filter, in its order [MQTT-3.9.3-1].
    pub fn suback(self, packet_id: u16, codes: &[ReasonCode]) {
        let version = self.conn.version();
        self.conn.trace(|| answered("SUBACK", packet_id, codes));
        self.answer_within(codes.len(), |buf| encode::suback(buf, version, packet_id, codes));
    }

    /// As [`Self::suback`], with the reason for a refusal if the client can be told.
    pub fn suback_with_reason(self, packet_id: u16, codes: &[ReasonCode], reason: &str) {
        if !self.conn.takes_reasons() {
            return self.suback(packet_id, codes);
        }
        self.conn.trace(|| answered("SUBACK", packet_id, codes));
        let maximum = self.conn.out.lock().maximum_packet();
        let reason = self.conn.namespace().local_text(reason);
        self.answer_within(codes.len(), |buf| {
            encode::suback_with_reason(buf, packet_id, codes, &reason, maximum)
        });
    }

    /// Answers UNSUBSCRIBE: one code per filter, in its order.
    pub fn unsuback(self, packet_id: u16, codes: &[ReasonCode]) {
        let version = self.conn.version();
        self.conn.trace(|| answered("UNSUBACK", packet_id, codes));
        self.answer_within(codes.len(), |buf| encode::unsuback(buf, version, packet_id, codes));
    }

    /// Counts an unanswered request with this many filters. Returns whether the limit is reached.
    pub(super) fn begin_request(self, filters: usize) -> bool {
        self.conn.out.lock().receiving().begin_request(filters, self.conn.limits().requests_max)
    }

    /// Counts an unanswered SUBSCRIBE or UNSUBSCRIBE.
    pub(super) fn begin_subscription(self, filters: usize) {
        self.conn.out.lock().receiving().subscriptions += 1;
        self.begin_request(filters);
    }

    /// Answers a request with this many filters. The answer is as long as the request. A client that does not
    /// accept such a large packet is disconnected [MQTT-3.1.2-24].
    fn answer_within(self, filters: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let mut fits = true;
        self.answer(filters, |out| {
            let deferred = out.receiving().subscription_answered();
            fits = out.append_within(write);
            if fits {
                out.append_packets(&deferred);
            }
            // Most clients subscribe once, and then only listen.
            out.shrink();
        });
        if !fits {
            self.conn.close(Cause::Server, ReasonCode::PacketTooLarge);
        }
    }

    fn answer(self, filters: usize, answer: impl FnOnce(&mut Outbound)) {
        self.conn.with_out(|out| {
            if out.is_closing() {
                return;
            }
            out.receiving().end_request(filters, self.conn.limits().requests_max);
            answer(out);
        });
        self.conn.backpressure().resume_reading();
    }
}

/// The trace event of a SUBACK or UNSUBACK.
fn answered(what: &'static str, packet_id: u16, codes: &[ReasonCode]) -> Event<'static> {
    // Only the worst code is shown: a trace has a line for each filter anyway.
    let worst = codes.iter().copied().max_by_key(|code| code.as_u8());
    Event { packet_id: Some(packet_id), reason: worst, ..Event::sent(what) }
}
