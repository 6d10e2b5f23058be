//! Records that are not in a file yet. The Raft log has them until the next snapshot, which flushes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use state::{Address, FeedId, Record};

use crate::disk::Order;
use crate::topics::{TopicKey, topic_keys};

/// About what a frame takes besides its message, for each feed.
const FRAME_OVERHEAD: u64 = 32;
/// The memory of a record and its message besides their contents, and of each feed's entries in the buffer.
const RECORD_MEMORY: u64 = 288;
const TARGET_MEMORY: u64 = 80;
/// Bounds how long a reader holds the buffer's lock, for which `apply` waits, while it updates the index.
pub(crate) const UNINDEXED_TARGETS_MAX: usize = 32_768;

#[derive(Default)]
pub(crate) struct Buffer {
    records: VecDeque<Arc<Record>>,
    /// Built on demand: most records of an offline consumer are flushed before anything reads them.
    index: BufferIndex,
    /// How many of the oldest `records` are in the index.
    indexed: usize,
    /// The targets of the others.
    unindexed_targets: usize,
    bytes: u64,
    memory_bytes: u64,
}

/// The newest buffered record of each address.
#[derive(Default)]
pub(crate) struct BufferIndex {
    by_address: BTreeMap<Address, Arc<Record>>,
    by_topic: BTreeSet<TopicKey>,
}

/// About what a record takes in a file.
pub(crate) fn weight(record: &Record) -> u64 {
    record.message.size_bytes() as u64 + FRAME_OVERHEAD * record.targets.len() as u64
}

/// About what a record takes in memory. The allocator's size classes add a sixteenth on average.
pub(crate) fn footprint(record: &Record) -> u64 {
    let bytes = record.message.size_bytes() as u64;
    bytes + bytes / 16 + RECORD_MEMORY + TARGET_MEMORY * record.targets.len() as u64
}

impl Buffer {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    pub(crate) fn push(&mut self, record: Arc<Record>) {
        self.bytes += weight(&record);
        self.memory_bytes += footprint(&record);
        self.unindexed_targets += record.targets.len();
        self.records.push_back(record);
        while self.unindexed_targets > UNINDEXED_TARGETS_MAX {
            self.index_next();
        }
    }

    /// Brings the index up to date.
    pub(crate) fn index(&mut self) -> &BufferIndex {
        while self.indexed < self.records.len() {
            self.index_next();
        }
        &self.index
    }

    fn index_next(&mut self) {
        let record = &self.records[self.indexed];
        self.index.insert(record);
        self.indexed += 1;
        self.unindexed_targets -= record.targets.len();
    }

    /// The oldest records after the first `skipped`, up to the one that reaches `bytes`.
    pub(crate) fn oldest(&self, skipped: usize, bytes: u64) -> Vec<Arc<Record>> {
        take_bytes(self.records.range(skipped..), bytes)
    }

    pub(crate) fn remove_oldest(&mut self, count: usize) {
        for _ in 0..count {
            let Some(record) = self.records.pop_front() else { return };
            self.forget(&record, self.indexed > 0);
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Record) -> bool) {
        let indexed = self.indexed;
        for (at, record) in std::mem::take(&mut self.records).into_iter().enumerate() {
            if keep(&record) { self.records.push_back(record) } else { self.forget(&record, at < indexed) }
        }
    }

    fn forget(&mut self, record: &Arc<Record>, is_indexed: bool) {
        self.bytes -= weight(record);
        self.memory_bytes -= footprint(record);
        if is_indexed {
            self.indexed -= 1;
            self.index.remove(record);
        } else {
            self.unindexed_targets -= record.targets.len();
        }
    }
}

impl BufferIndex {
    fn insert(&mut self, record: &Arc<Record>) {
        self.by_address.extend(record.targets.iter().map(|target| (target.address(), Arc::clone(record))));
        self.by_topic.extend(topic_keys(record));
    }

    fn remove(&mut self, record: &Arc<Record>) {
        for target in &record.targets {
            // A later record with the same address stays readable.
            if self.by_address.get(&target.address()).is_some_and(|newest| Arc::ptr_eq(newest, record)) {
                self.by_address.remove(&target.address());
                if let Some(key) = topic_keys(record).find(|(feed, ..)| *feed == target.feed) {
                    self.by_topic.remove(&key);
                }
            }
        }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        self.by_address.keys().copied()
    }

    /// Consecutive records from the start of `positions`, up to the one that reaches `bytes`.
    pub(crate) fn read(&self, feed: FeedId, positions: Range<u64>, bytes: u64) -> Vec<Arc<Record>> {
        let found = self.by_address.range(Address { feed, position: positions.start }..);
        let consecutive = positions
            .zip(found)
            .take_while(|(position, (at, _))| **at == Address { feed, position: *position });
        take_bytes(consecutive.map(|(_, (_, record))| record), bytes)
    }

    /// As [`Self::read`], for positions that need not be consecutive.
    pub(crate) fn read_each(&self, feed: FeedId, positions: &[u64], bytes: u64) -> Vec<Arc<Record>> {
        take_bytes(
            positions.iter().map_while(|&position| self.by_address.get(&Address { feed, position })),
            bytes,
        )
    }

    /// Up to `max` of the `positions` whose topic has this hash.
    pub(crate) fn with_topic(
        &self,
        feed: FeedId,
        hash: u64,
        positions: Range<u64>,
        order: Order,
        max: usize,
    ) -> Vec<u64> {
        let keys = self.by_topic.range((feed, hash, positions.start)..(feed, hash, positions.end));
        order.take(keys.map(|(.., position)| *position), max)
    }

    /// The feed's first position from `address` on.
    pub(crate) fn next_position(&self, address: Address) -> Option<u64> {
        let (next, _) = self.by_address.range(address..).next()?;
        (next.feed == address.feed).then_some(next.position)
    }
}

/// At least one.
fn take_bytes<'a>(records: impl Iterator<Item = &'a Arc<Record>>, bytes: u64) -> Vec<Arc<Record>> {
    let (mut taken, mut sum) = (Vec::new(), 0);
    for record in records {
        taken.push(Arc::clone(record));
        sum += weight(record);
        if sum >= bytes {
            break;
        }
    }
    taken
}
