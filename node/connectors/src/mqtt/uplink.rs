//! Encodes messages for one connection of a [link](site_link), and interprets the center's answers.

use std::collections::HashMap;
use std::time::Duration;

use ::mqtt::{Publication, PublishOut, ReasonCode, encode};
use client::Limits;
use site_link::{Context, EXPIRED, Encoder, Origin, Position, Received, RemoteClock};
use util::env::{self, Instant};

use super::batch::{Answer, Cause};

/// How a message differs on a link.
pub struct LinkForm {
    pub origin: Origin,
    pub position: Position,
    /// The properties without the marks that the center restores.
    pub properties: Option<Vec<u8>>,
    /// The binary form of a report.
    pub payload: Option<Vec<u8>>,
    pub expires: Option<Instant>,
}

pub struct Uplink {
    pub clock: RemoteClock,
    /// When the center last accepted a message.
    pub accepted_at: Instant,
    /// The center refuses every message until the next sync.
    pub is_suspended: bool,
    /// Messages that need not be sent again.
    pub received: Received,
    /// The refusals that the center has announced, by packet ID.
    pub holds: HashMap<u16, Answer>,
    /// The number of sequenced messages that were written.
    pub sequenced: u64,
    encoder: Encoder,
    aliases: HashMap<Box<str>, u16>,
}

impl Uplink {
    pub fn new(clock: RemoteClock) -> Self {
        Self {
            clock,
            accepted_at: env::now(),
            is_suspended: false,
            received: Received::default(),
            holds: HashMap::new(),
            sequenced: 0,
            encoder: Encoder::default(),
            aliases: HashMap::new(),
        }
    }

    /// Converts a time of the center's clock.
    pub fn local_deadline(&self, deadline_ms: u64) -> Option<Instant> {
        let left_ms = deadline_ms.saturating_sub(self.clock.to_remote(env::boot_ms()));
        env::now().checked_add(Duration::from_millis(left_ms))
    }

    /// Appends the link's form of a packet, and returns its size. `None`: it is too large.
    pub fn write(
        &mut self,
        packet: &PublishOut<'_>,
        form: &LinkForm,
        attempt: u32,
        limits: &Limits,
        out: &mut Vec<u8>,
    ) -> Option<usize> {
        let deadline_ms = form.expires.map_or(0, |at| {
            let left_ms = at.saturating_duration_since(env::now()).as_millis() as u64;
            self.clock.to_remote(env::boot_ms() + left_ms).max(1)
        });
        let context = Context { origin: form.origin, position: form.position, attempt, deadline_ms };
        let Publication { topic, properties, payload, .. } = *packet.message;
        let properties = &self.encoder.encode(context, form.properties.as_deref().unwrap_or(properties), out);
        let message = &Publication {
            properties,
            payload: form.payload.as_deref().unwrap_or(payload),
            ..*packet.message
        };
        let has_free_alias = self.aliases.len() < limits.topic_alias_maximum.into();
        let topic_alias = match self.aliases.get(topic) {
            Some(alias) => Some((*alias, false)),
            None => has_free_alias.then(|| (self.aliases.len() as u16 + 1, true)),
        };
        let bytes =
            write_within(&PublishOut { message, topic_alias, expiry_s: None, ..*packet }, limits, out)?;
        if let Some((alias, true)) = topic_alias {
            self.aliases.insert(topic.into(), alias);
        }
        self.sequenced += u64::from(context.is_sequenced());
        Some(bytes)
    }

    /// What an acknowledgement means on a link.
    pub fn answer(&mut self, packet_id: u16, reason: ReasonCode) -> Answer {
        match self.holds.remove(&packet_id) {
            _ if !reason.is_error() => {
                self.accepted_at = env::now();
                Answer::Code(reason)
            }
            Some(held) => held,
            None if reason == EXPIRED => Answer::Expired,
            None if reason == ReasonCode::NotAuthorized || Cause::of(reason) == Cause::Message => {
                Answer::Code(reason)
            }
            None => {
                self.is_suspended = true;
                Answer::Unavailable(reason)
            }
        }
    }
}

/// Appends a packet, and returns its size. `None`: the broker would disconnect [MQTT-3.2.2-15].
pub fn write_within(packet: &PublishOut<'_>, limits: &Limits, out: &mut Vec<u8>) -> Option<usize> {
    let bytes = encode::publish_len(packet);
    (bytes <= limits.maximum_packet_size as usize && encode::publish(out, packet).is_ok()).then_some(bytes)
}
