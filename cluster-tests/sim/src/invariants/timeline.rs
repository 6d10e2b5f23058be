//! **Timestamps in a stream never go backwards, and a replay by time misses nothing.**
//!
//! A replay must not begin after a message that was sent later than its start, in true time, unless a purge may have
//! erased that. [`streamed`](super::streamed) checks that readers continue without gaps. One skewed clock is a minority,
//! and excuses nothing. Drift and jumps may hit a majority, so they end the check of replays.

use std::collections::{BTreeMap, VecDeque};

use super::Invariant;
use super::stream_log::StreamLog;
use crate::actors::cast::ARCHIVE;
use crate::history::{Entry, Event, MessageId, Purge};
use crate::world::World;

/// The cluster's time advances in ticks, and the reports of wall clocks take time to commit.
const RESOLUTION_MS: u64 = 1_000;

#[derive(Default)]
pub struct Timeline {
    log: StreamLog,
    /// Of the messages that were sent only once.
    sent_ms: BTreeMap<MessageId, u64>,
    /// Each with the stream's highest tail when it returned, if it has.
    purges: Vec<(Purge, Option<u64>)>,
    /// Replays wait until the log has the offsets before them.
    pending: VecDeque<Entry>,
    has_clock_fault: bool,
}

impl Timeline {
    fn may_be_erased(&self, offset: u64, message: MessageId) -> bool {
        let mut purges = self.purges.iter();
        purges.any(|(purge, end)| end.is_none_or(|end| offset < end) && purge.selects(ARCHIVE.name, message))
    }

    fn check_replay(&mut self) -> Option<String> {
        let Event::Replayed { offset: first, since_ms, .. } = self.pending.front()?.event else {
            return None;
        };
        let skipped = self.log.records.get(..first as usize)?;
        let Entry { at_ms, event, .. } = self.pending.pop_front()?;
        (0..).zip(skipped).find_map(|(offset, record)| {
            let sent_ms = *self.sent_ms.get(&record.message)?;
            let is_missed = sent_ms > since_ms + RESOLUTION_MS && !self.may_be_erased(offset, record.message);
            is_missed.then(|| {
                format!(
                    "timeline (replay): {event:?} at {at_ms} ms misses offset {offset}, sent at {sent_ms} ms"
                )
            })
        })
    }
}

impl Invariant for Timeline {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Acknowledged { message, sent_ms, again: false, .. } => {
                self.sent_ms.entry(message).or_insert(sent_ms);
            }
            Event::Purging(purge) => self.purges.push((purge, None)),
            // The operator makes one request at a time.
            Event::Purged { tail, .. } => self.purges.last_mut()?.1 = Some(tail),
            Event::ClockFault => self.has_clock_fault = true,
            Event::Replayed { .. } if !self.has_clock_fault => self.pending.push_back(entry.clone()),
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let backwards = self.log.update(ARCHIVE.name, world).find_map(|offset| {
            let before_ms = self.log.records[offset.checked_sub(1)?].timestamp_ms;
            let by_ms = before_ms.saturating_sub(self.log.records[offset].timestamp_ms);
            (by_ms > 0).then(|| format!("timeline (timestamp): offset {offset} goes back by {by_ms} ms"))
        });
        backwards.or_else(|| self.check_replay())
    }
}
