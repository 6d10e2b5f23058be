//! **Once a purge has returned, no reader is sent a message that it erased.**
//!
//! Messages in transit cannot be recalled. So a delivery counts as sent after the purge only if it follows, on its
//! connection, the answer to a CONNECT or a PINGREQ that the reader sent after the purge. That includes what a persistent
//! session had read ahead. [`streamed`](super::streamed) checks that nothing else is lost.
//! Seen to fail when the operator purges with a filter that matches nothing: seed 3.

use std::collections::BTreeMap;

use super::Invariant;
use crate::history::{ConnId, Entry, Event, Purge};

#[derive(Default)]
pub struct Erased {
    /// Confirmed purges, and when they returned.
    purges: Vec<(Purge, u64)>,
    /// The stream of each reader.
    streams: BTreeMap<&'static str, &'static str>,
    /// By connection: whatever arrives from now on was sent after this time.
    sent_after_ms: BTreeMap<ConnId, u64>,
}

impl Invariant for Erased {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Purged { purge, .. } => self.purges.push((purge, entry.at_ms)),
            Event::Opening { reading, .. } => _ = self.streams.insert(entry.client, reading.stream),
            Event::Connected { asked_ms: at_ms, .. } | Event::Heard { pinged_ms: at_ms } => {
                self.sent_after_ms.insert(entry.conn, at_ms);
            }
            Event::Streamed { message, offset, .. } => {
                let (stream, sent_after_ms) = (self.streams[entry.client], self.sent_after_ms[&entry.conn]);
                let (purge, at_ms) = self.purges.iter().find(|(purge, at_ms)| {
                    *at_ms < sent_after_ms && purge.selects(stream, message) && offset < purge.tail
                })?;
                return Some(format!(
                    "erased: {} got {message} as offset {offset}, although {purge:?} returned at {at_ms} ms",
                    entry.client
                ));
            }
            _ => {}
        }
        None
    }
}
