//! Turns the broker's delivery events into arrivals.

use std::sync::Arc;

use mqtt::{Message, QoS, tenant};
use serde_json::json;
use session::stamps;
use session::tap::{DeliveryEvents, Recipient};

use super::Arrival;

/// What a recipient takes in the intake, bytes: a round number that includes its names.
pub(crate) const RECIPIENT_BYTES: usize = 256;

/// Delivery events as they wait in the intake. All recipients share one message.
pub(crate) struct Deliveries {
    pub events: DeliveryEvents,
    pub at_ms: u64,
    /// Of the only recipient.
    pub address: Option<Box<str>>,
}

impl Deliveries {
    pub fn size_bytes(&self) -> usize {
        let DeliveryEvents { message, recipients, .. } = &self.events;
        let acks = recipients.iter().filter_map(|recipient| recipient.ack_properties.as_ref());
        let ack_bytes: usize = acks.map(|properties| properties.to_string().len()).sum();
        message.size_bytes() + recipients.len() * RECIPIENT_BYTES + ack_bytes
    }

    /// An arrival keeps the publisher and the properties of the message, so the guards against loops between flows apply
    /// to its events too. The recipient is the field `clientid`.
    pub fn into_arrivals(self) -> impl Iterator<Item = Arrival> {
        let Self { events: DeliveryEvents { name, message, recipients }, at_ms, address } = self;
        // Events are outside tenants, so all their names are global.
        let global = stamps::translate(message.properties(), tenant::of_topic(message.topic()), None);
        let properties = global.as_deref().unwrap_or(message.properties());
        let content = mqtt::Content::new(name, message.payload(), properties, message.publisher());
        let event = Arc::new(Message { content, qos: QoS::AtMostOnce, retain: false, expires_at_ms: 0 });
        recipients.into_iter().map(move |recipient| {
            let Recipient { client, username, qos, retain, dup, ack_properties } = recipient;
            let mut fields = json!({
                "clientid": &*client,
                "from_clientid": message.publisher(),
                "from_username": stamps::username(event.properties()),
                "topic": message.topic(),
                "qos": qos as u8,
                "retain": retain,
                "flags": { "retain": retain, "dup": dup },
            });
            if let Some(properties) = ack_properties {
                fields["puback_props"] = properties;
            }
            Arrival {
                at_ms,
                message: event.clone(),
                username: username.as_deref().map(Into::into),
                address: address.clone(),
                event: Some(fields.to_string().into()),
                birth_position: None,
            }
        })
    }
}
