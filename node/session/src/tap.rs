//! The hook through which flows observe this node's messages and client events. The broker calls it and `flows`
//! implements it; it is defined here so that neither depends on the other.

use std::sync::Arc;

use mqtt::{Message, Publication, QoS};
use serde_json::Value;
use state::BirthPosition;

use crate::{Conn, DeliveryInterest, DeliveryStage};

/// Events of clients.
pub mod event {
    pub const CONNECTED: &str = "$events/connected";
    pub const DISCONNECTED: &str = "$events/disconnected";
    pub const SUBSCRIBED: &str = "$events/subscribed";
    pub const UNSUBSCRIBED: &str = "$events/unsubscribed";
    pub const DROPPED: &str = "$events/dropped";
    pub const EXPIRED: &str = "$events/expired";
    pub const MESSAGE_DELIVERED: &str = "$events/message_delivered";
    pub const MESSAGE_ACKED: &str = "$events/message_acked";
    pub const MESSAGE_QUEUED: &str = "$events/message_queued";
}

/// Sees each message that this node takes from its clients, from operators and from wills, once, and what happens to
/// its clients. Called by threads that must not wait.
pub trait Tap: Send + Sync {
    /// Whether a message on this topic is wanted, or an event of this name, such as `$events/connected`.
    fn wants(&self, topic: &str) -> bool;

    /// Whether any message below `$presence` may be wanted.
    fn wants_presence(&self) -> bool {
        false
    }

    /// The queues of flows whose condition is known to reject a message that is about to be published. The work for it
    /// is bounded.
    fn rejecting(&self, _message: &Publication<'_>) -> Vec<Arc<str>> {
        Vec::new()
    }

    /// Whether a client may not publish on this topic, because its dead letters would stall a flow. Called for every
    /// publish, wanted or not. `None` is the API or a flow.
    fn refuses(&self, _topic: &str, _from: Option<&Conn>) -> bool {
        false
    }

    /// A message that was accepted. `from`: the connection that sent it, if it is still there. `routed`: the queues of
    /// flows for which the cluster has taken care of it. `position`: set for a Sparkplug message while births are tracked.
    fn published(
        &self,
        message: &Publication<'_>,
        from: Option<&Conn>,
        routed: &[Arc<str>],
        position: Option<BirthPosition>,
    );

    /// An event of a client, such as `$events/connected`, with the fields that not every event has.
    fn event(&self, name: &'static str, conn: &Conn, fields: Value);

    /// Hands over the flags that make connections report their deliveries. The tap keeps them up to date.
    fn control_deliveries(&self, _interest: Arc<DeliveryInterest>) {}

    /// Delivery events. `to`: the connection of their only recipient, if it has one.
    fn deliveries(&self, _events: DeliveryEvents, _to: Option<&Conn>) {}

    /// How many recipients [`Self::deliveries`] can take now.
    fn room_for_recipients(&self) -> usize {
        0
    }

    /// Events of this name could not be reported.
    fn events_lost(&self, _name: &'static str, _count: u64, _why: &'static str) {}
}

/// One event per recipient of a message. The tap expands them on its own thread.
#[derive(Debug)]
pub struct DeliveryEvents {
    /// Such as `$events/message_acked`.
    pub name: &'static str,
    pub message: Arc<Message>,
    pub recipients: Vec<Recipient>,
}

#[derive(Debug)]
pub struct Recipient {
    pub client: Arc<str>,
    pub username: Option<Arc<str>>,
    /// Of this delivery, which may differ from those of the message.
    pub qos: QoS,
    pub retain: bool,
    pub dup: bool,
    /// The properties of its acknowledgement.
    pub ack_properties: Option<Value>,
}

/// The event that reports a stage.
pub fn delivery_event_name(stage: DeliveryStage) -> &'static str {
    match stage {
        DeliveryStage::Delivered => event::MESSAGE_DELIVERED,
        DeliveryStage::Acked => event::MESSAGE_ACKED,
    }
}
