//! Counts the entries that were removed before the group could read them.
//!
//! `XREADGROUP` skips them silently, and ids have gaps anyway. But `XINFO` tells how many entries were ever added up to
//! the newest id. When the group passes that id, it must have read as many; the difference is lost.

use std::cmp::Ordering;

use super::info::{GroupInfo, Id, StreamInfo};

/// A place in a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub id: Id,
    /// How many entries were read or lost up to here, if known.
    pub count: Option<u64>,
    /// The [digest](super::record::digest) of the entry with this id, if known.
    pub digest: Option<u32>,
}

impl Position {
    /// The start of a stream that nothing was removed from.
    pub const START: Self = Self::at(Id::ZERO, Some(0));

    pub const fn at(id: Id, count: Option<u64>) -> Self {
        Self { id, count, digest: None }
    }

    /// Whether the stream cannot be the one that this position was taken in, because it was deleted or rolled back.
    pub fn is_foreign_to(&self, stream: &StreamInfo) -> bool {
        let is_shorter = stream.added.zip(self.count).is_some_and(|(added, count)| added < count);
        let never_had_it = self.id != Id::ZERO
            && stream.removed() == Some(0)
            && stream.first_id.is_some_and(|first| first > self.id);
        stream.last_id < self.id || is_shorter || never_had_it
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// The group's position.
    pub position: Position,
    /// The newest id at the last observation, and the number of entries up to it, until the group passes it.
    mark: Option<(Id, u64)>,
    /// Not reported yet.
    pub lost: u64,
}

impl Ledger {
    pub fn new(position: Position) -> Self {
        Self { position, ..Self::default() }
    }

    pub fn restart(&mut self, position: Position) {
        (self.position, self.mark) = (position, None);
    }

    /// How many entries are known to be unread.
    pub fn unread(&self) -> u64 {
        self.mark.zip(self.position.count).map_or(0, |((_, added), count)| added.saturating_sub(count))
    }

    /// Whether another observation would tell anything new.
    pub fn needs_mark(&self) -> bool {
        self.mark.is_none()
    }

    pub fn observe(&mut self, stream: &StreamInfo, group: &GroupInfo) {
        // Redis 7.0 neither replicates nor logs `entries-read`, so after a failover or restart it may be too low, which
        // would look like a loss. It is trusted only if it has moved on from a count of our own.
        let newer = self.position.count.and_then(|own| group.entries_read.filter(|read| *read > own));
        self.position = match group.last_delivered.cmp(&self.position.id) {
            Ordering::Equal => Position { count: newer.or(self.position.count), ..self.position },
            Ordering::Greater => Position::at(group.last_delivered, newer),
            Ordering::Less => Position::at(group.last_delivered, None),
        };
        // What other consumers read would be mistaken for lost.
        let added = stream.added.filter(|_| !group.is_shared);
        self.position.count = added.and(self.position.count);
        self.mark = added.map(|added| (stream.last_id, added));
        // Without waiting for the mark: at most `length` of the unread entries are left.
        if let Some(removed) = stream.removed()
            && self.position.count.is_some_and(|count| count < removed)
        {
            self.settle(removed);
        }
        if self.position.id >= stream.last_id {
            self.pass_mark();
        }
    }

    /// The group has read a new entry.
    pub fn advance(&mut self, id: Id, digest: u32) {
        if id <= self.position.id {
            // The group was rewound, by XGROUP SETID or by a failover.
            (self.position.count, self.mark) = (None, None);
        }
        if self.mark.is_some_and(|(mark, _)| mark < id) {
            self.pass_mark();
        }
        self.position =
            Position { id, count: self.position.count.map(|count| count + 1), digest: Some(digest) };
        if self.mark.is_some_and(|(mark, _)| mark == id) {
            self.pass_mark();
        }
    }

    /// The group has read everything that is left up to the mark.
    pub fn pass_mark(&mut self) {
        if let Some((_, added)) = self.mark.take() {
            self.settle(added);
        }
    }

    fn settle(&mut self, expected: u64) {
        let count = self.position.count.replace(expected);
        self.lost += count.map_or(0, |count| expected.saturating_sub(count));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Runs a model of a stream through any interleaving of writes, removals, reads and observations.
        #[test]
        fn exactly_the_unread_removed_entries_are_lost(steps in prop::collection::vec((0..5u8, 1..8u64), 0..60)) {
            let (mut entries, mut added, mut cursor, mut read) = (BTreeSet::new(), 0, 0, 0);
            let mut ledger = Ledger::new(Position::START);
            let drain = [(3, u64::MAX), (4, 0), (3, 1)];
            for (step, n) in steps.into_iter().chain(drain) {
                match step {
                    0 => {
                        entries.extend(added + 1..=added + n);
                        added += n;
                    }
                    1 => entries = entries.into_iter().skip(n as usize).collect(),
                    2 => drop(entries.remove(&added.saturating_sub(n - 1))),
                    3 => {
                        let batch: Vec<u64> = entries.range(cursor + 1..).take(n as usize).copied().collect();
                        if batch.is_empty() {
                            ledger.pass_mark();
                        }
                        for id in batch {
                            ledger.advance(Id(id, 0), 0);
                            (cursor, read) = (id, read + 1);
                        }
                    }
                    _ => {
                        let (length, last_id) = (entries.len() as u64, Id(added, 0));
                        let stream = StreamInfo { length, added: Some(added), last_id, ..StreamInfo::default() };
                        ledger.observe(&stream, &GroupInfo { last_delivered: Id(cursor, 0), ..GroupInfo::default() });
                    }
                }
                prop_assert!(ledger.lost <= added - read - entries.range(cursor + 1..).count() as u64);
            }
            prop_assert_eq!(ledger.lost, added - read);
        }
    }
}
