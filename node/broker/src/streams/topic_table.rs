//! Decides which messages `max_per_topic` supersedes, in bounded memory.
//!
//! The table has the last messages of each topic, and follows the stream incrementally. If it outgrows its capacity, the
//! topics are partitioned by hash, and each partition takes a pass over the whole stream.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use state::Tombstone;
use util::heap;

const PARTITIONS_MAX: u64 = 1024;
/// A topic's slot in a hash table that is half full.
const SLOT_BYTES: usize = 2 * size_of::<(Box<str>, VecDeque<Tombstone>)>();
/// A smaller table is not searched for messages that retention has removed.
const PRUNE_MIN_BYTES: usize = 1 << 20;

/// Even the last messages of one partition exceed the capacity.
#[derive(Debug, thiserror::Error)]
#[error(
    "the last messages of its topics do not fit in memory: lower --max-per-topic, or raise the memory limit"
)]
pub(super) struct TableFull;

pub(super) struct TopicTable {
    max_per_topic: u64,
    /// The next offset of the current pass.
    pub next: u64,
    last: HashMap<Box<str>, VecDeque<Tombstone>>,
    bytes: usize,
    bytes_after_prune: usize,
    partition: u64,
    partitions: u64,
    /// The tail at which the last pass has ended, and how many consecutive passes have ended there.
    settled: (u64, u64),
}

fn entry_bytes(topic: &str, last: &VecDeque<Tombstone>) -> usize {
    SLOT_BYTES + heap::block(topic.len()) + heap::block(last.capacity() * size_of::<Tombstone>())
}

impl TopicTable {
    pub(super) fn new(max_per_topic: u64) -> Self {
        Self::partitioned(max_per_topic, 1)
    }

    fn partitioned(max_per_topic: u64, partitions: u64) -> Self {
        Self {
            max_per_topic,
            next: 0,
            last: HashMap::new(),
            bytes: 0,
            bytes_after_prune: 0,
            partition: 0,
            partitions,
            settled: (0, 0),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes
    }

    fn is_in_partition(&self, topic: &str) -> bool {
        self.partitions == 1 || {
            let mut hasher = DefaultHasher::new();
            topic.hash(&mut hasher);
            hasher.finish() % self.partitions == self.partition
        }
    }

    /// Adds the stream's next message, and returns the one that it supersedes.
    pub(super) fn push(&mut self, topic: &str, message: Tombstone) -> Option<Tombstone> {
        if !self.is_in_partition(topic) {
            return None;
        }
        let Some(last) = self.last.get_mut(topic) else {
            let last = VecDeque::from([message]);
            self.bytes += entry_bytes(topic, &last);
            self.last.insert(topic.into(), last);
            return None;
        };
        let before = entry_bytes(topic, last);
        let superseded = if last.len() as u64 >= self.max_per_topic { last.pop_front() } else { None };
        last.push_back(message);
        self.bytes += entry_bytes(topic, last) - before;
        superseded
    }

    /// Shrinks the table to `capacity` bytes, which may restart the pass with more partitions. May visit every topic.
    pub(super) fn fit(&mut self, head: u64, capacity: usize) -> Result<(), TableFull> {
        if self.bytes <= capacity.min(2 * self.bytes_after_prune + PRUNE_MIN_BYTES) {
            return Ok(());
        }
        let mut bytes = 0;
        self.last.retain(|topic, last| {
            last.drain(..last.partition_point(|message| message.start.messages < head));
            last.shrink_to_fit();
            bytes += if last.is_empty() { 0 } else { entry_bytes(topic, last) };
            !last.is_empty()
        });
        self.last.shrink_to_fit();
        (self.bytes, self.bytes_after_prune) = (bytes, bytes);
        // Without slack, every page would be followed by a prune.
        if bytes > capacity / 4 * 3 {
            if self.partitions >= PARTITIONS_MAX {
                return Err(TableFull);
            }
            *self = Self::partitioned(self.max_per_topic, 2 * self.partitions);
        }
        Ok(())
    }

    /// Whether every topic is within its limit, up to `tail`.
    pub(super) fn is_settled(&self, tail: u64) -> bool {
        self.settled.0 == tail && self.settled.1 >= self.partitions
    }

    /// The pass has reached `tail`. Begins that of the next partition, if there are several.
    pub(super) fn finish_pass(&mut self, tail: u64, capacity: usize) {
        let passes = if self.settled.0 == tail { self.settled.1 + 1 } else { 1 };
        self.settled = (tail, passes);
        if self.partitions == 1 {
            return;
        }
        let (partition, settled) = ((self.partition + 1) % self.partitions, self.settled);
        // Once per cycle, and not while settling: partitions may be very uneven.
        *self = if partition == 0 && passes == 1 && self.bytes < capacity / 8 {
            Self::partitioned(self.max_per_topic, self.partitions / 2)
        } else {
            Self { partition, settled, ..Self::partitioned(self.max_per_topic, self.partitions) }
        };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use state::Size;

    use super::*;

    const TOPICS: u64 = 200;

    fn message(offset: u64) -> Tombstone {
        let start = Size { messages: offset, bytes: offset };
        Tombstone { start, end: start + Size::of(1) }
    }

    /// Compacts a stream whose topics take turns, and returns how many messages that has read.
    fn settle(table: &mut TopicTable, live: &mut BTreeSet<u64>, capacity: usize) -> Result<u64, TableFull> {
        let (tail, mut reads) = (live.last().map_or(0, |last| last + 1), 0);
        while !table.is_settled(tail) {
            let Some(&offset) = live.range(table.next..).next() else {
                table.finish_pass(tail, capacity);
                continue;
            };
            if let Some(superseded) = table.push(&(offset % TOPICS).to_string(), message(offset)) {
                assert!(live.remove(&superseded.start.messages));
            }
            (table.next, reads) = (offset + 1, reads + 1);
            table.fit(0, capacity)?;
            assert!(table.heap_bytes() <= capacity);
        }
        Ok(reads)
    }

    #[test]
    fn the_last_messages_of_each_topic_stay_whatever_the_capacity() {
        for capacity in [usize::MAX, 8 << 10] {
            let (mut table, mut live) = (TopicTable::new(2), (0..5 * TOPICS).collect());
            settle(&mut table, &mut live, capacity).expect("room");
            assert_eq!(live, (3 * TOPICS..5 * TOPICS).collect());
            live.extend(5 * TOPICS..6 * TOPICS);
            let reads = settle(&mut table, &mut live, capacity).expect("room");
            assert_eq!(live, (4 * TOPICS..6 * TOPICS).collect());
            assert_eq!(reads == TOPICS, capacity == usize::MAX, "only a table that fits is incremental");
        }
        assert!(settle(&mut TopicTable::new(2), &mut (0..TOPICS).collect(), 100).is_err());
    }

    #[test]
    fn topics_that_retention_has_removed_leave_the_table() {
        let mut table = TopicTable::new(1);
        for offset in 0..1_000 {
            assert_eq!(table.push(&offset.to_string(), message(offset)), None);
            table.fit(offset.saturating_sub(10), 8 << 10).expect("room");
        }
        assert_eq!(table.partitions, 1);
    }
}
