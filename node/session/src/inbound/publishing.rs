//! PUBLISH from a client, its topic aliases and its rate. A client above its publish rate is not read for a while: nothing
//! is lost, and the connection stays open. Its keep-alive is suspended meanwhile.

use std::sync::Arc;

use mqtt::{DecodeError, Publication, QoS, ReasonCode, Version};
use state::limits::weighted_fan_out;

use super::{Aliases, Batch, Inbound};
use crate::acks::Receive;
use crate::overload::Bucket;
use crate::{Conn, Event, Metric, admission};

/// The longest time that a client is not read. A debt beyond it is forgiven.
const SLOWED_MAX_MS: u64 = 10_000;
const NANOS_PER_MS: u64 = 1_000_000;

/// What a client has published recently, if that is limited.
#[derive(Debug, Default)]
pub(super) struct Pace {
    messages: Bucket,
    bytes: Bucket,
}

impl Inbound {
    /// Decodes and handles a PUBLISH.
    pub(super) fn publish(
        &mut self,
        conn: &Arc<Conn>,
        bytes: &[u8],
        version: Version,
        batch: &mut Batch,
    ) -> Result<(), DecodeError> {
        let (publish, limits) = (mqtt::decode_publish(bytes, version)?, conn.limits());
        admission::check_publish(&publish, limits).map_err(|fault| {
            // A site takes Quota Exceeded for an outage, and would resend the message forever.
            let reason = if conn.is_link() { ReasonCode::PacketTooLarge } else { fault.reason };
            DecodeError { reason, ..fault }
        })?;
        // The topic of an alias counts for the publish rate too.
        let aliased = if publish.topic.is_empty() { self.aliased(publish.topic_alias).len() } else { 0 };
        self.keep_pace(conn, bytes.len() + aliased, batch.now_ms);
        if publish.topic_alias != 0 && !publish.topic.is_empty() {
            self.define_alias(conn, publish.topic_alias, publish.topic)?;
        }
        let topic = match publish.topic_alias {
            0 => publish.topic,
            alias => match self.aliased(alias) {
                "" if alias > limits.topic_alias_max => return Err(bad_alias()),
                "" => return Err(DecodeError::protocol("unknown topic alias")),
                topic => topic,
            },
        };
        admission::check_topic(topic, limits)?;
        let topic = &*conn.namespace().mount_topic(topic)?;
        let ticket = match publish.qos {
            QoS::AtMostOnce => None,
            qos => match conn.acks().receive(publish.packet_id, qos == QoS::ExactlyOnce) {
                Receive::New { ticket, check_stall } => {
                    batch.check_stall |= check_stall;
                    Some(ticket)
                }
                Receive::Duplicate => {
                    conn.trace(|| {
                        let (topic, packet_id) = (Some(topic), Some(publish.packet_id));
                        let event = Event::received("PUBLISH").saying("duplicate, not published again");
                        Event { topic, packet_id, qos: Some(qos), ..event }
                    });
                    return Ok(());
                }
                Receive::Closed => return Ok(()),
                Receive::Exceeded => {
                    let reason = ReasonCode::ReceiveMaximumExceeded;
                    return Err(DecodeError::new(reason, "unacknowledged publishes exceed Receive Maximum"));
                }
            },
        };
        if let Err(fault) = admission::check_format(&publish.properties, publish.payload, limits) {
            // QoS 0 has no acknowledgement that could carry the error.
            let Some(ticket) = ticket else { return Err(fault) };
            conn.acks().acknowledge(ticket, fault.reason);
            return Ok(());
        }
        let properties = publish.forward_properties();
        let publication = Publication {
            topic,
            payload: publish.payload,
            properties: &properties,
            qos: publish.qos,
            retain: publish.retain,
            expires_at_ms: 0,
            publisher: conn.client(),
        };
        let service = &conn.context().service;
        if publish.dup
            && publish.qos == QoS::ExactlyOnce
            && let Some(ticket) = ticket
            && service.is_restored_publish(conn, &publication, publish.packet_id)
        {
            conn.acks().acknowledge(ticket, ReasonCode::Success);
            return Ok(());
        }
        let made = service.publish(conn, &publication, publish.expiry_s, ticket, publish.packet_id);
        self.spend(weighted_fan_out(made, bytes.len()));
        batch.check_stall |= conn.backpressure().has_too_many_publishes();
        Ok(())
    }

    /// The deliveries that a packet would cause. 0 unless it is a valid PUBLISH.
    #[cold]
    pub(super) fn fan_out(&self, conn: &Conn, packet: &[u8]) -> usize {
        if self.is_handshake() || !mqtt::is_publish(packet[0]) {
            return 0;
        }
        let Ok(publish) = mqtt::decode_publish(packet, conn.version()) else { return 0 };
        let topic = if publish.topic.is_empty() { self.aliased(publish.topic_alias) } else { publish.topic };
        if topic.is_empty() || admission::check_topic(topic, conn.limits()).is_err() {
            return 0;
        }
        weighted_fan_out(conn.context().service.fan_out(&conn.namespace().mount(topic)), packet.len())
    }

    /// The topic of an alias; empty: not defined.
    fn aliased(&self, alias: u16) -> &str {
        self.rare.as_ref().and_then(|rare| rare.aliases.as_ref()).map_or("", |aliases| aliases.topic(alias))
    }

    fn define_alias(&mut self, conn: &Conn, alias: u16, topic: &str) -> Result<(), DecodeError> {
        if alias > conn.limits().topic_alias_max {
            return Err(bad_alias());
        }
        let aliases = &mut self.rare.get_or_insert_default().aliases;
        aliases.get_or_insert_with(|| Box::new(Aliases::new(conn))).define(alias, topic)
    }
}

fn bad_alias() -> DecodeError {
    // [MQTT-3.3.2-9]
    DecodeError::new(ReasonCode::TopicAliasInvalid, "topic alias exceeds Topic Alias Maximum")
}

impl Inbound {
    /// Counts a PUBLISH of this many bytes. If the client is now above its rate, nothing more is processed
    /// for a while.
    fn keep_pace(&mut self, conn: &Arc<Conn>, bytes: usize, now_ms: u64) {
        if self.throttled_for_ms(conn, 1, bytes as u64, now_ms) > 0 && !self.slowed {
            self.slowed = true;
            self.stalled = true;
            self.unchecked = true;
            conn.context().counters.increment(Metric::PublishersSlowed);
        }
    }

    /// Adds to what the client has published. Returns how long it must not be read.
    fn throttled_for_ms(&mut self, conn: &Arc<Conn>, messages: u64, bytes: u64, now_ms: u64) -> u64 {
        let context = conn.context();
        let (rate, bytes_rate) = (context.publish_rate.get(), context.publish_bytes_rate.get());
        if rate.is_none() && bytes_rate.is_none() {
            return 0;
        }
        let Pace { messages: of_messages, bytes: of_bytes } = &mut self.rare.get_or_insert_default().pace;
        let (now_ns, most_ns) = (now_ms * NANOS_PER_MS, SLOWED_MAX_MS * NANOS_PER_MS);
        let spent = [(of_messages, rate, messages), (of_bytes, bytes_rate, bytes)];
        let owed_ns = spent
            .into_iter()
            .filter_map(|(bucket, rate, count)| Some(bucket.spend(rate?, now_ns, count, most_ns)))
            .max();
        owed_ns.unwrap_or(0).div_ceil(NANOS_PER_MS)
    }

    /// When to check again, if the client is slowed. Wakes the owner if the time is over.
    pub(super) fn slowed_until_ms(&mut self, conn: &Arc<Conn>, now_ms: u64) -> Option<u64> {
        if !self.slowed {
            return None;
        }
        let owed_ms = self.throttled_for_ms(conn, 0, 0, now_ms).max(self.quota_wait_ms(now_ms));
        if owed_ms == 0 {
            conn.wake();
        }
        (owed_ms > 0).then_some(now_ms + owed_ms)
    }

    /// Resumes a slowed client that has waited long enough.
    pub(super) fn end_throttling(&mut self, conn: &Arc<Conn>, now_ms: u64) {
        if self.slowed && self.throttled_for_ms(conn, 0, 0, now_ms) == 0 && self.quota_wait_ms(now_ms) == 0 {
            self.slowed = false;
            // If it stays unread because of its backlog, that time-out starts now.
            self.since_ms = now_ms;
            self.unchecked = true;
        }
    }
}
