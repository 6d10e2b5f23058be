//! A node's LRU cache of stream summaries.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, MemoryAccount, Owner, Reservation};
use parking_lot::Mutex;
use state::{Address, FeedId};
use util::env;

use super::summary::Summary;

/// The capacity is this fraction of the memory limit, up to the maximum.
const LIMIT_DIVISOR: u64 = 16;
const CAPACITY_MAX_BYTES: u64 = 64 << 20;
/// A summary's entries in both maps, and the slack of its allocations.
const ENTRY_BYTES: u64 = 192;
/// A summary is dropped after a whole interval without use. That also removes those of trimmed and removed streams.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// What the cache has for an offset.
pub(super) enum Coverage {
    Summary(Arc<Summary>),
    /// The offsets between the neighbouring summaries.
    Gap(Range<u64>),
}

pub(super) struct SummaryCache {
    account: Arc<MemoryAccount>,
    entries: Mutex<Entries>,
}

struct Entries {
    /// By first offset, with the last use. They do not overlap.
    by_address: BTreeMap<Address, (Arc<Summary>, u64)>,
    by_use: BTreeMap<u64, Address>,
    /// A logical clock that counts uses.
    uses: u64,
    memory: Reservation,
}

impl SummaryCache {
    pub(super) fn new(account: &Arc<MemoryAccount>) -> Arc<Self> {
        let memory = account.reservation(Category::Store, &Owner::Node);
        let entries = Entries { by_address: BTreeMap::new(), by_use: BTreeMap::new(), uses: 0, memory };
        Arc::new(Self { account: account.clone(), entries: Mutex::new(entries) })
    }

    pub(super) fn lookup(&self, feed: FeedId, offset: u64) -> Coverage {
        let mut entries = self.entries.lock();
        let coverage = entries.coverage(feed, offset);
        if let Coverage::Summary(summary) = &coverage {
            entries.put(feed, summary.clone());
        }
        coverage
    }

    fn capacity(&self) -> u64 {
        match self.account.usage().limit {
            0 => CAPACITY_MAX_BYTES,
            limit => CAPACITY_MAX_BYTES.min(limit / LIMIT_DIVISOR),
        }
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.entries.lock().memory.bytes() >= self.capacity() / 2
    }

    /// Does nothing if a concurrent scan has summarized a part of the same offsets.
    pub(super) fn insert(&self, feed: FeedId, summary: Summary) {
        let capacity = self.capacity();
        let (offsets, bytes) = (summary.offsets(), summary.footprint_bytes() + ENTRY_BYTES);
        let mut entries = self.entries.lock();
        let is_new =
            matches!(entries.coverage(feed, offsets.start), Coverage::Gap(gap) if gap.end >= offsets.end);
        if is_new && bytes <= capacity {
            entries.evict_while(|_, held| held + bytes > capacity);
            let held = entries.memory.bytes();
            entries.memory.resize(held + bytes);
            entries.put(feed, Arc::new(summary));
        }
    }

    /// Never returns.
    pub(super) async fn expire(&self) {
        let (mut ticks, mut previous) = (env::ticks(EXPIRY_INTERVAL), 0);
        loop {
            ticks.tick().await;
            let mut entries = self.entries.lock();
            entries.evict_while(|last_use, _| last_use <= previous);
            previous = entries.uses;
        }
    }
}

impl Entries {
    fn coverage(&self, feed: FeedId, offset: u64) -> Coverage {
        let at = |position| Address { feed, position };
        let start = match self.by_address.range(at(0)..=at(offset)).next_back() {
            Some((_, (summary, _))) if summary.offsets().contains(&offset) => {
                return Coverage::Summary(summary.clone());
            }
            before => before.map_or(0, |(_, (summary, _))| summary.offsets().end),
        };
        let after = self.by_address.range(at(offset)..at(u64::MAX)).next();
        Coverage::Gap(start..after.map_or(u64::MAX, |(address, _)| address.position))
    }

    /// Makes the summary the most recently used.
    fn put(&mut self, feed: FeedId, summary: Arc<Summary>) {
        let address = Address { feed, position: summary.offsets().start };
        self.uses += 1;
        if let Some((_, last_use)) = self.by_address.insert(address, (summary, self.uses)) {
            self.by_use.remove(&last_use);
        }
        self.by_use.insert(self.uses, address);
    }

    /// `should_evict` gets the last use of the least recently used summary, and the bytes of all.
    fn evict_while(&mut self, should_evict: impl Fn(u64, u64) -> bool) {
        while let Some(oldest) = self.by_use.first_entry()
            && should_evict(*oldest.key(), self.memory.bytes())
            && let Some((summary, _)) = self.by_address.remove(&oldest.remove())
        {
            self.memory.resize(self.memory.bytes() - summary.footprint_bytes() - ENTRY_BYTES);
        }
    }
}
