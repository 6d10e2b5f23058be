//! Receives and acknowledges messages.

use std::collections::BTreeSet;
use std::io;

use crate::mqtt::{self, AckKind, Publish};
use crate::sim::client::Client;
use crate::sim::history::{Event, MessageId, PresenceReport};

/// The receiving half of a session.
#[derive(Default)]
pub struct Receiver {
    /// Ids of QoS 2 publishes received and not yet released.
    received: BTreeSet<u16>,
}

impl Receiver {
    /// Records and acknowledges a message.
    ///
    /// # Errors
    /// When the connection is lost or the payload is unknown.
    pub async fn take(&mut self, client: &mut Client, message: Publish) -> io::Result<()> {
        let Publish { topic, payload, qos, retain, dup, id, .. } = message;
        // Method A of [MQTT-4.3.3-10]: a packet id that was received and not released is a redelivery.
        let new = qos < 2 || self.received.insert(id);
        if topic.starts_with("$presence/") {
            client.note(Event::Presence(PresenceReport::parse(&payload, retain).map_err(io::Error::other)?));
        } else {
            client.note_delivered(MessageId::parse(&payload).map_err(io::Error::other)?, qos, dup, new);
        }
        match qos {
            0 => Ok(()),
            1 => client.send(&mqtt::ack(AckKind::PubAck, id)).await,
            _ => client.send(&mqtt::ack(AckKind::PubRec, id)).await,
        }
    }

    /// Handles a PUBREL.
    ///
    /// # Errors
    /// When the connection is lost.
    pub async fn release(&mut self, client: &mut Client, id: u16) -> io::Result<()> {
        self.received.remove(&id);
        client.send(&mqtt::ack(AckKind::PubComp, id)).await
    }
}
