//! Discards records that no node can read, at an operator's request.
//!
//! The state stops referring to them: a cursor is split around each [`Gap`], entries are removed from queues, and
//! streams and work queues get [holes](super::Holes). So no node reports them missing again, and no backup needs them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Address, Body, FeedId, RecordSource, Size};
use crate::apply::backlog::BacklogHandler;
use crate::queues::Queue;
use crate::survey::frozen::consumer;
use crate::survey::plan::target_in;
use crate::survey::{FeedRange, FrozenBacklogs, Needed};
use crate::{ConsumerId, DropReason, Dropped, Effect, Outcome};

/// Consecutive records of a feed that are lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub feed: FeedId,
    pub positions: Range<u64>,
    /// The feed's bytes before the gap, and up to its end. They come from the neighbouring records, so each is known
    /// wherever a consumer continues on that side.
    pub start_bytes: Option<u64>,
    pub end_bytes: Option<u64>,
}

impl Gap {
    pub(super) fn count(&self) -> u64 {
        self.positions.end.saturating_sub(self.positions.start)
    }

    /// Where its part of `start..end` begins and ends. `None`: it has none.
    pub(super) fn within(&self, start: Size, end: Size) -> Option<(Size, Size)> {
        let place = |messages: u64, bytes: Option<u64>| match () {
            () if messages <= start.messages => Some(start),
            () if messages >= end.messages => Some(end),
            () => Some(Size { messages, bytes: bytes?.max(start.bytes).min(end.bytes) }),
        };
        let from = place(self.positions.start, self.start_bytes)?;
        let to = place(self.positions.end, self.end_bytes)?;
        (from.messages < to.messages && from.bytes <= to.bytes).then_some((from, to))
    }

    /// The bytes of `count` of its records. If its own size is unknown, they count as average ones of `whole`.
    pub(crate) fn bytes_of(&self, count: u64, whole: Size) -> u64 {
        let size = match (self.start_bytes, self.end_bytes) {
            (Some(start), Some(end)) => Size { messages: self.count(), bytes: end.saturating_sub(start) },
            _ => whole,
        };
        crate::survey::frozen::scaled(size.bytes, count, size.messages)
    }
}

/// Removes the records in `gaps` from these consumers. Applying it twice changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discard {
    /// Sorted.
    pub gaps: Vec<Gap>,
    pub consumers: Vec<ConsumerId>,
}

impl FrozenBacklogs {
    /// The consumers that need any of `records`, and how many. Streams and work queues come first.
    pub fn consumers_of(&self, records: &Needed) -> Vec<(ConsumerId, u64)> {
        let count = |FeedRange { feed, positions }: FeedRange| -> u64 {
            records.within(feed, positions).map(|part| part.end - part.start).sum()
        };
        let of_queue = |queue: &Queue| -> u64 {
            let is_affected =
                |body: &&Body| matches!(body, Body::Stored { address, .. } if records.contains(*address));
            let spans = queue.cursors().into_iter().flat_map(|cursors| cursors.spans(&self.feeds));
            let ranges =
                spans.map(|s| FeedRange { feed: s.feed, positions: s.next.messages..s.end.messages });
            queue.bodies().filter(is_affected).count() as u64 + ranges.map(count).sum::<u64>()
        };
        let streams = (self.streams.iter())
            .map(|(name, stream)| (ConsumerId::Stream(Arc::clone(name)), stream.needed().map(count).sum()));
        let work_queues = (self.work_queues.iter())
            .map(|(name, queue)| (ConsumerId::WorkQueue(Arc::clone(name)), queue.needed().map(count).sum()));
        let queues = self.queues().map(|(name, is_group, queue)| (consumer(name, is_group), of_queue(queue)));
        streams.chain(work_queues).chain(queues).filter(|(_, count)| *count > 0).collect()
    }

    /// Describes the `lost` records for a [`Discard`]. `needed` is that of this state. Blocks.
    ///
    /// # Errors
    /// A needed record next to a gap cannot be read.
    pub fn gaps(&self, lost: &Needed, needed: &Needed, source: &dyn RecordSource) -> io::Result<Vec<Gap>> {
        let feeds = self.feeds.all().sorted().map(|(_, feed)| (feed.id, feed.tail));
        let tails = feeds.chain(self.streams.iter().map(|(_, stream)| (stream.feed, stream.tail)));
        let tails: BTreeMap<FeedId, Size> =
            tails.filter(|(feed, _)| lost.within(*feed, 0..u64::MAX).next().is_some()).collect();
        let bytes_of = |feed, position: Option<u64>| -> io::Result<Option<Range<u64>>> {
            let Some(position) = position.filter(|&position| needed.contains(Address { feed, position }))
            else {
                return Ok(None);
            };
            let records = source.read(feed, position..position + 1, 0)?;
            let record = records.first().ok_or(io::ErrorKind::NotFound)?;
            let start = target_in(record, feed)?.at.bytes;
            Ok(Some(start..start + record.message.size_bytes() as u64))
        };
        let gap = |FeedRange { feed, positions }: &FeedRange| {
            let tail = tails.get(feed).filter(|tail| tail.messages == positions.end);
            let (before, after) =
                (bytes_of(*feed, positions.start.checked_sub(1))?, bytes_of(*feed, Some(positions.end))?);
            Ok(Gap {
                feed: *feed,
                positions: positions.clone(),
                start_bytes: before.map(|bytes| bytes.end),
                end_bytes: after.map(|bytes| bytes.start).or(tail.map(|tail| tail.bytes)),
            })
        };
        lost.ranges().iter().map(gap).collect()
    }
}

impl BacklogHandler<'_> {
    /// `Command::Discard`. Counts the messages that it has removed, once per matching subscription.
    pub(crate) fn discard(&mut self, Discard { gaps, consumers }: &Discard) -> Outcome {
        let mut total = 0u64;
        for consumer in consumers {
            let count = match consumer {
                ConsumerId::Session(client) => self.discard_of_session(client, gaps),
                ConsumerId::Group(full) => {
                    let count = self.routing.shared.discard(full, gaps, self.queues);
                    self.group_advanced(full);
                    count
                }
                ConsumerId::Stream(name) => self.routing.streams.discard(name, gaps),
                ConsumerId::WorkQueue(name) => {
                    self.routing.work_queues.get_mut(name).map_or(0, |queue| queue.discard(gaps))
                }
            };
            if count > 0 {
                let (consumer, reason) = (consumer.clone(), DropReason::Unreadable);
                self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
            }
            total = total.saturating_add(count);
        }
        self.queues.feeds.note_release();
        Outcome::Counted(total)
    }

    fn discard_of_session(&mut self, client: &Arc<str>, gaps: &[Gap]) -> u64 {
        let Some(session) = self.sessions.session_mut(client) else { return 0 };
        let count = session.queue.discard(gaps, self.queues);
        if session.owner().is_some() {
            session.queue.rejoin(&mut self.queues.feeds);
        }
        self.session_advanced(client);
        count
    }
}
