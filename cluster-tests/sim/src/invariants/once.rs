//! **QoS 2 is delivered once.**
//!
//! A message that was published at QoS 2, by a client that continues its handshakes after a reconnect, reaches a QoS 2
//! subscription once, counted like the receiver in the standard [MQTT-4.3.3-10]. A broker delivers twice if it forgets
//! a packet id that it received, or if it changes the packet id of a delivery after a failover. The same
//! holds for a delayed message, whichever leaders find it due.
//! Seen to fail when `PublishHandler` (state/apply/publish.rs) does not check `session.received`: seeds 7, 8 and 11.

use std::collections::BTreeMap;

use super::Invariant;
use crate::actors::cast::{DELAYED_SUBSCRIBER, GUARDED_PUBLISHERS, QOS2_PUBLISHERS, TWO};
use crate::history::{Entry, Event, MessageId};

#[derive(Default)]
pub struct Once {
    got: BTreeMap<(&'static str, MessageId), u64>,
}

impl Invariant for Once {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let Event::Delivered { message, qos, new: true, .. } = entry.event else { return None };
        let is_exactly_once = entry.client == DELAYED_SUBSCRIBER.client_id
            || (message.publisher == GUARDED_PUBLISHERS[2] && qos == 2)
            || (entry.client == TWO.client_id && QOS2_PUBLISHERS.contains(&message.publisher));
        if !is_exactly_once {
            return None;
        }
        let before_ms = self.got.insert((entry.client, message), entry.at_ms)?;
        Some(format!("once: {} got {message} at {before_ms} ms and again", entry.client))
    }
}
