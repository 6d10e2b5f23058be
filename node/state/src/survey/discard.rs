//! Prepares a [`Discard`](crate::Discard): which records are lost, and who needs them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::frozen::consumer;
use super::plan::target_in;
use super::{FrozenBacklogs, Needed};
use crate::ConsumerId;
use crate::backlog::discard::Gap;
use crate::queues::Queue;
use crate::record::{Address, Body, FeedId, FeedRange, RecordSource, Size};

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

    /// Describes the `lost` records for a [`Discard`](crate::Discard). `needed` is that of this state. Blocks.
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
