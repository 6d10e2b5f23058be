//! Dead letters: jobs that have used up their attempts. They have a feed of their own, so they take no memory.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::backlog::feeds::Feeds;
use crate::limits::{DEAD_HOLES_MAX, EXPIRED_RUNS_MAX};
use crate::record::Failure;
use crate::{FeedId, Gap, Holes, Size, Unchanged};

/// A dead letter's id is its position in the feed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeadLetters {
    pub feed: FeedId,
    head: u64,
    tail: Size,
    bytes: u64,
    /// Letters after `head` that were redriven or purged one by one.
    holes: BTreeSet<u64>,
    /// Letters after `head` that were discarded as expired. Disjoint from `holes`.
    #[serde(skip)]
    pub(crate) expired: Holes,
}

impl DeadLetters {
    pub(super) fn new(feed: FeedId) -> Self {
        Self {
            feed,
            head: 0,
            tail: Size::default(),
            bytes: 0,
            holes: BTreeSet::new(),
            expired: Holes::default(),
        }
    }

    pub fn size(&self) -> Size {
        let removed = self.holes.len() as u64 + self.expired.count();
        Size { messages: self.tail.messages - self.head - removed, bytes: self.bytes }
    }

    /// The id that the next letter gets.
    pub fn next_id(&self) -> u64 {
        self.tail.messages
    }

    pub fn contains(&self, id: u64) -> bool {
        (self.head..self.tail.messages).contains(&id)
            && !self.holes.contains(&id)
            && !self.expired.contains(id)
    }

    /// The ids, in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.ranges_from(0)
    }

    /// The ids from `start` on, in ascending order.
    pub fn ranges_from(&self, start: u64) -> impl Iterator<Item = Range<u64>> {
        let start = start.max(self.head);
        let starts = std::iter::once(start).chain(self.holes.range(start..).map(|hole| hole + 1));
        let ends = self.holes.range(start..).copied().chain([self.tail.messages]);
        starts.zip(ends).flat_map(|(start, end)| self.expired.runs(start..end))
    }

    /// Appends the message being stored.
    pub(crate) fn append(&mut self, size_bytes: usize, failure: Failure, feeds: &mut Feeds) {
        feeds.append_dated(self.feed, &mut self.tail, size_bytes);
        feeds.annotate(failure);
        self.bytes += size_bytes as u64;
    }

    pub(crate) fn remove(&mut self, id: u64, size_bytes: usize) -> Result<(), Unchanged> {
        if !self.contains(id) {
            return Err(Unchanged::NotFound);
        }
        if id > self.head && self.holes.len() >= DEAD_HOLES_MAX {
            return Err(Unchanged::Full);
        }
        self.take(id..id + 1);
        self.release(size_bytes as u64);
        Ok(())
    }

    /// Removes the letters in a gap, whatever the number of holes, and returns how many.
    pub(super) fn discard(&mut self, gap: &Gap) -> u64 {
        let before = self.size();
        self.take(gap.positions.start.max(self.head)..gap.positions.end.min(self.tail.messages));
        let count = (before - self.size()).messages;
        self.release(gap.bytes_of(count, before));
        count
    }

    /// Removes consecutive letters of this total size, and returns how many. Removes none if one of them is gone already,
    /// since the size would be wrong.
    pub(crate) fn discard_expired(&mut self, ids: Range<u64>, bytes: u64) -> u64 {
        let present = self.ranges_from(ids.start).next();
        if !present.is_some_and(|present| present.start == ids.start && present.end >= ids.end)
            || !(ids.start == self.head || self.expired.has_room_for(&ids, EXPIRED_RUNS_MAX))
        {
            return 0;
        }
        let gap = Gap { feed: self.feed, positions: ids.clone(), start_bytes: None, end_bytes: None };
        let count = self.expired.add(&gap, ids);
        self.advance_head();
        self.release(bytes);
        count
    }

    fn take(&mut self, ids: Range<u64>) {
        if ids.contains(&self.head) {
            // After a lost store, that is every letter.
            self.holes = self.holes.split_off(&ids.end);
            self.head = ids.end;
        } else {
            self.holes.extend(self.expired.runs(ids).flatten());
        }
        self.advance_head();
    }

    fn advance_head(&mut self) {
        loop {
            self.head = self.expired.pass(Size { messages: self.head, bytes: 0 }).messages;
            if !self.holes.remove(&self.head) {
                return;
            }
            self.head += 1;
        }
    }

    /// The size of an unreadable letter may be an estimate, whose error ends when no letter is left.
    fn release(&mut self, bytes: u64) {
        self.bytes = if self.size().messages == 0 { 0 } else { self.bytes.saturating_sub(bytes) };
    }

    /// Discards all, and returns how many.
    pub(crate) fn purge(&mut self) -> u64 {
        let count = self.size().messages;
        (self.head, self.bytes) = (self.tail.messages, 0);
        (self.holes, self.expired) = Default::default();
        count
    }
}
