//! **A new subscriber gets the latest retained message.**
//!
//! If a SUBSCRIBE is sent, to any node, after a retained message got its PUBACK, it returns that message or a later one
//! of the topic. It would return an old one if a node acknowledged before every live node has applied the message, if a
//! lease outlived its grant, or if a lagging node sent the SUBACK.
//! Seen to fail when the PUBACK of a retained message is sent as soon as its own node has applied it (`Publisher::applied`
//! in broker/publish/): seeds 4, 10 and 55. It also failed while a late message of an earlier connection could replace
//! that of the next one (broker/publish/logged.rs).

use super::Invariant;
use crate::actors::cast::RETAINING_PUBLISHER;
use crate::history::{Entry, Event};

#[derive(Default)]
pub struct Retained {
    /// When each new highest number was acknowledged; both values increase.
    acknowledged: Vec<(u64, u64)>,
}

impl Invariant for Retained {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match &entry.event {
            Event::Acknowledged { message, .. }
                if message.publisher == RETAINING_PUBLISHER
                    && self.acknowledged.last().is_none_or(|(_, number)| message.number > *number) =>
            {
                self.acknowledged.push((entry.at_ms, message.number));
                None
            }
            Event::Read { message, asked_ms } => {
                let before = self.acknowledged.partition_point(|(at_ms, _)| at_ms < asked_ms);
                let newest = self.acknowledged[..before].last().map(|(_, number)| *number);
                let old = newest > message.as_ref().map(|message| message.number);
                old.then(|| {
                    format!(
                        "retained: on connection {} a SUBSCRIBE at {asked_ms} ms returned {message:?}, \
                         but messages up to {newest:?} were acknowledged",
                        entry.conn
                    )
                })
            }
            _ => None,
        }
    }
}
