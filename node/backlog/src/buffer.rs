//! Records that are not in a file yet. The Raft log has them until the next snapshot, which flushes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use state::{Address, FeedId, Record};

use crate::disk::Order;
use crate::topics::TopicKey;
use crate::unwritten::{Arena, Content, Keys, Unwritten};

/// Bounds how long a reader holds the buffer's lock, for which `apply` waits, while it updates the index.
pub(crate) const UNINDEXED_TARGETS_MAX: usize = 32_768;

#[derive(Default)]
pub(crate) struct Buffer {
    records: VecDeque<Unwritten>,
    arena: Arena,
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
    by_address: BTreeMap<Address, Content>,
    by_topic: BTreeSet<TopicKey>,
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

    pub(crate) fn push(&mut self, record: &Arc<Record>) {
        let record = self.arena.encode(record);
        self.add(record);
    }

    fn add(&mut self, record: Unwritten) {
        self.bytes += record.weight;
        self.memory_bytes += record.footprint();
        self.unindexed_targets += record.keys.addresses.len();
        self.records.push_back(record);
        while self.unindexed_targets > UNINDEXED_TARGETS_MAX {
            self.index_next();
        }
    }

    /// In the order of their records. An address may come twice.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        self.records.iter().flat_map(|record| record.keys.addresses.iter().copied())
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
        self.unindexed_targets -= record.keys.addresses.len();
    }

    /// The oldest records after the first `skipped`, up to the one that reaches `bytes`.
    pub(crate) fn oldest(&self, skipped: usize, bytes: u64) -> Vec<Unwritten> {
        take_bytes(self.records.range(skipped..), bytes, |record| record.weight)
    }

    pub(crate) fn remove_oldest(&mut self, count: usize) {
        for record in self.records.drain(..count.min(self.records.len())) {
            self.bytes -= record.weight;
            self.memory_bytes -= record.footprint();
            if self.indexed > 0 {
                self.indexed -= 1;
                self.index.remove(&record);
            } else {
                self.unindexed_targets -= record.keys.addresses.len();
            }
        }
        let usual = self.records.len() + count;
        if self.records.capacity() > 4 * usual {
            self.records.shrink_to(2 * usual);
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Keys) -> bool) {
        if self.records.iter().all(|record| keep(&record.keys)) {
            return;
        }
        for mut record in std::mem::take(self).records.into_iter().filter(|record| keep(&record.keys)) {
            self.arena.relocate(&mut record);
            self.add(record);
        }
    }
}

impl BufferIndex {
    fn insert(&mut self, Unwritten { keys, content, .. }: &Unwritten) {
        for address in &keys.addresses {
            self.by_address.insert(*address, content.clone());
            self.by_topic.extend(keys.topic_key(address));
        }
    }

    fn remove(&mut self, Unwritten { keys, content, .. }: &Unwritten) {
        for address in &keys.addresses {
            // A later record with the same address stays readable.
            if self.by_address.get(address).is_some_and(|newest| newest.is(content)) {
                self.by_address.remove(address);
                if let Some(key) = keys.topic_key(address) {
                    self.by_topic.remove(&key);
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        self.by_address.keys().copied()
    }

    /// Consecutive records from the start of `positions`, up to the one that reaches `bytes`.
    pub(crate) fn read(&self, feed: FeedId, positions: Range<u64>, bytes: u64) -> Vec<Content> {
        let found = self.by_address.range(Address { feed, position: positions.start }..);
        let consecutive = positions
            .zip(found)
            .take_while(|(position, (at, _))| **at == Address { feed, position: *position });
        take_bytes(consecutive.map(|(_, (_, record))| record), bytes, Content::bytes)
    }

    /// As [`Self::read`], for positions that need not be consecutive.
    pub(crate) fn read_each(&self, feed: FeedId, positions: &[u64], bytes: u64) -> Vec<Content> {
        take_bytes(
            positions.iter().map_while(|&position| self.by_address.get(&Address { feed, position })),
            bytes,
            Content::bytes,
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
fn take_bytes<'a, T: Clone + 'a>(
    records: impl Iterator<Item = &'a T>,
    bytes: u64,
    size: impl Fn(&T) -> u64,
) -> Vec<T> {
    let (mut taken, mut sum) = (Vec::new(), 0);
    for record in records {
        taken.push(record);
        sum += size(record);
        if sum >= bytes {
            break;
        }
    }
    taken.into_iter().cloned().collect()
}
