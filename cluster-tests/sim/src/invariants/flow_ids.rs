//! **The id of a flow's message names one message.**
//!
//! A flow gets a message again if its reader is replaced before the message is done. Sinks drop such duplicates by id,
//! so an id must not be reused for another message, and a message that was published once must keep its id.
//! [`delivered`](super::delivered) and [`order`](super::order) check the flow's queue like any persistent session.
//! Seen to fail when each owner of the queue has its own `origin` (broker/deliver/consumer.rs): seeds 182 and 206.

use std::collections::{BTreeMap, HashMap};

use flows::Id;

use super::Invariant;
use crate::actors::cast::QOS2_PUBLISHERS;
use crate::history::{Entry, Event, MessageId};

#[derive(Default)]
pub struct FlowIds {
    messages: HashMap<Id, MessageId>,
    /// Only messages at QoS 2: a repeated one at QoS 1 is queued again.
    ids: BTreeMap<MessageId, Id>,
}

impl Invariant for FlowIds {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let Event::Consumed { message, id } = entry.event else { return None };
        let first = *self.messages.entry(id).or_insert(message);
        if first != message {
            return Some(format!("flow ids: {id} names both {first} and {message}"));
        }
        if !QOS2_PUBLISHERS.contains(&message.publisher) {
            return None;
        }
        let first = *self.ids.entry(message).or_insert(id);
        (first != id).then(|| format!("flow ids: {message} has the ids {first} and {id}"))
    }
}
