//! Receives and acknowledges messages.

use std::collections::BTreeSet;
use std::io;

use crate::client::Client;
use crate::history::{Event, MessageId, PresenceReport};
use cluster_tests::mqtt::{self, AckKind, Publish};

/// A number that the broker has added as a user property.
///
/// # Errors
/// When the message lacks it.
pub fn number_property(message: &Publish, name: &str) -> io::Result<u64> {
    let value = message.props.user().into_iter().rfind(|(key, _)| *key == name);
    let number = value.and_then(|(_, value)| value.parse().ok());
    number.ok_or_else(|| io::Error::other(format!("no {name} in {message:?}")))
}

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
        let new = self.is_new(&message);
        let Publish { ref topic, ref payload, qos, retain, dup, .. } = message;
        if topic.starts_with("$presence/") {
            client.note(Event::Presence(PresenceReport::parse(payload, retain).map_err(io::Error::other)?));
        } else {
            client.note_delivered(MessageId::parse(payload).map_err(io::Error::other)?, qos, dup, new);
        }
        Self::acknowledge(client, &message).await
    }

    /// Method A of [MQTT-4.3.3-10]: a packet id that was received and not released is a redelivery.
    pub fn is_new(&mut self, message: &Publish) -> bool {
        message.qos < 2 || self.received.insert(message.id)
    }

    /// # Errors
    /// When the connection is lost.
    pub async fn acknowledge(client: &mut Client, message: &Publish) -> io::Result<()> {
        match message.qos {
            0 => Ok(()),
            1 => client.send(&mqtt::ack(AckKind::PubAck, message.id)).await,
            _ => client.send(&mqtt::ack(AckKind::PubRec, message.id)).await,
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
