//! Discards records that no node can read, at an operator's request.
//!
//! The state stops referring to them: a cursor is split around each [`Gap`], entries are removed from queues, and
//! streams and work queues get [holes](super::Holes). So no node reports them missing again, and no backup needs them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ConsumerId;
use crate::record::{FeedId, Size};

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
        super::scaled(size.bytes, count, size.messages)
    }
}

/// Removes the records in `gaps` from these consumers. Applying it twice changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discard {
    /// Sorted.
    pub gaps: Vec<Gap>,
    pub consumers: Vec<ConsumerId>,
}
