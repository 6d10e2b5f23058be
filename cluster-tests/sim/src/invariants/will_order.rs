//! **The will of an old connection does not arrive after a message of the client's next connection.**
//!
//! Otherwise a device that has reconnected and announced itself looks offline. The wills have no delay. Excluded are
//! the wills of CONNECTs without an answer: a node may read those after the next one.
//! Seen to fail when a new connection's forwards did not wait for the entry that published the will.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::actors::cast::EDGE_WATCHER;
use crate::history::{ConnId, Entry, Event, MessageId};

#[derive(Default)]
pub struct WillOrder {
    /// The wills of connections that got a CONNACK.
    wills: BTreeSet<MessageId>,
    /// The newest birth message that a connection of the watcher got from each client.
    births: BTreeMap<(ConnId, &'static str), u64>,
}

impl Invariant for WillOrder {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Sending { message } => {
                self.wills.insert(MessageId { number: message.number + 1, ..message });
                None
            }
            Event::Delivered { message, .. } if entry.client == EDGE_WATCHER => {
                let birth = self.births.entry((entry.conn, message.publisher)).or_default();
                if message.number.is_multiple_of(2) {
                    *birth = message.number.max(*birth);
                }
                (self.wills.contains(&message) && message.number < *birth).then(|| {
                    format!("will order: the will {message} arrived after {}:{birth}", message.publisher)
                })
            }
            _ => None,
        }
    }
}
