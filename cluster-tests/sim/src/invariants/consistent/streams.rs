//! A stream counts every acknowledged message, and serves none that a purge has erased. That includes what a persistent
//! session had read ahead. [`streamed`](crate::invariants::streamed) checks that nothing else is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cause, Invariant, contradiction};
use crate::actors::cast::{self, ARCHIVE};
use crate::history::{Entry, Event, MessageId, Purge};

#[derive(Default)]
pub struct Streams {
    /// Confirmed purges, and when they returned.
    purges: Vec<(Purge, u64)>,
    /// The stream of each reader.
    readers: BTreeMap<&'static str, &'static str>,
    /// The messages of the archive, and the times of their first acknowledgements, in order.
    archived: BTreeSet<MessageId>,
    archived_ms: Vec<u64>,
}

impl Streams {
    /// The purge that rules out a message, and when it returned.
    fn erased(
        &self,
        stream: &str,
        (offset, message): (u64, MessageId),
        cause: Cause,
    ) -> Option<(String, u64)> {
        let (purge, at_ms) = self.purges.iter().find(|(purge, at_ms)| {
            cause.follows(*at_ms) && offset < purge.tail && purge.selects(stream, message)
        })?;
        Some((format!("{purge:?}, which erases offset {offset},"), *at_ms))
    }
}

impl Invariant for Streams {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Purged { purge, .. } => self.purges.push((purge, entry.at_ms)),
            Event::Opening { reading, .. } => _ = self.readers.insert(entry.client, reading.stream),
            Event::Acknowledged { message, .. } => {
                let is_archived = ARCHIVE.records.iter().any(|filter| cast::matches(filter, message));
                if is_archived && self.archived.insert(message) {
                    self.archived_ms.push(entry.at_ms);
                }
            }
            Event::Streamed { message, offset, written_ms, .. } => {
                let (purge, at_ms) =
                    self.erased(self.readers[entry.client], (offset, message), Cause::Push { written_ms })?;
                return Some(contradiction("erased message over MQTT", entry, &purge, at_ms));
            }
            Event::Fetched { ref messages, sent_ms, .. } => {
                let cause = Cause::Request { sent_ms };
                let (purge, at_ms) = messages.iter().find_map(|it| self.erased(ARCHIVE.name, *it, cause))?;
                return Some(contradiction("erased message over HTTP", entry, &purge, at_ms));
            }
            Event::Counted { next_offset, sent_ms, .. } => {
                let at_ms = *self.archived_ms.get(next_offset as usize)?;
                let operation = format!("the publish of {} messages", next_offset + 1);
                let is_later = Cause::Request { sent_ms }.follows(at_ms);
                return is_later.then(|| contradiction("stale stream size", entry, &operation, at_ms));
            }
            _ => {}
        }
        None
    }
}
