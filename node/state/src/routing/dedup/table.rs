//! The recorded IDs of all sinks, indexed for lookup, expiry and eviction.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use util::heap;

use super::id::Digest;
use crate::FeedId;
use crate::cow_set::CowSet;

/// The IDs of one owner in one sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Partition {
    pub feed: FeedId,
    pub owner: u64,
}

/// Sorts by partition, then by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RecordedId {
    pub(super) partition: Partition,
    /// By the service clock.
    pub(super) at_ms: u64,
    pub(super) digest: Digest,
}

#[derive(Clone, Copy, Debug)]
struct Extent {
    len: usize,
    oldest_ms: u64,
}

/// Only `ids` is part of a snapshot. The other fields are derived from it.
#[derive(Debug, Default)]
pub(super) struct IdTable {
    ids: CowSet<RecordedId>,
    recorded_at: BTreeMap<(FeedId, Digest), u64>,
    partitions: BTreeMap<Partition, Extent>,
    /// The feed, the time of the oldest ID and the owner of each partition.
    by_age: BTreeSet<(FeedId, u64, u64)>,
    by_len: BTreeSet<(usize, Reverse<u64>, Partition)>,
}

impl IdTable {
    pub(super) fn ids(&self) -> &CowSet<RecordedId> {
        &self.ids
    }

    /// What counts against the capacity. A partition takes about as much memory as an ID.
    pub(super) fn load(&self) -> usize {
        self.recorded_at.len() + self.partitions.len()
    }

    pub(super) fn recorded_at(&self, feed: FeedId, digest: Digest) -> Option<u64> {
        self.recorded_at.get(&(feed, digest)).copied()
    }

    /// Replaces an earlier record of the same ID.
    pub(super) fn insert(&mut self, id: RecordedId) {
        match self.recorded_at.insert((id.partition.feed, id.digest), id.at_ms) {
            Some(at_ms) => {
                self.ids.remove(RecordedId { at_ms, ..id });
                self.ids.insert(id);
                self.reindex(id.partition, 0);
            }
            None => {
                self.ids.insert(id);
                self.reindex(id.partition, 1);
            }
        }
    }

    pub(super) fn remove(&mut self, id: RecordedId) {
        self.ids.remove(id);
        self.recorded_at.remove(&(id.partition.feed, id.digest));
        self.reindex(id.partition, -1);
    }

    /// The oldest ID of a sink.
    pub(super) fn oldest(&self, feed: FeedId) -> Option<RecordedId> {
        let &(_, _, owner) = self.by_age.range((feed, 0, 0)..=(feed, u64::MAX, u64::MAX)).next()?;
        self.first(Partition { feed, owner })
    }

    /// The oldest ID of the largest partition.
    pub(super) fn eviction_candidate(&self) -> Option<RecordedId> {
        self.first(self.by_len.last()?.2)
    }

    fn first(&self, partition: Partition) -> Option<RecordedId> {
        let start = RecordedId { partition, at_ms: 0, digest: Digest::default() };
        self.ids.iter_from(start).next().filter(|id| id.partition == partition)
    }

    fn reindex(&mut self, partition: Partition, growth: isize) {
        let Partition { feed, owner } = partition;
        let old = self.partitions.get(&partition).copied();
        if let Some(Extent { len, oldest_ms }) = old {
            self.by_age.remove(&(feed, oldest_ms, owner));
            self.by_len.remove(&(len, Reverse(oldest_ms), partition));
        }
        let Some(RecordedId { at_ms: oldest_ms, .. }) = self.first(partition) else {
            self.partitions.remove(&partition);
            return;
        };
        let len = old.map_or(0, |old| old.len).saturating_add_signed(growth);
        self.partitions.insert(partition, Extent { len, oldest_ms });
        self.by_age.insert((feed, oldest_ms, owner));
        self.by_len.insert((len, Reverse(oldest_ms), partition));
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let (ids, partitions) = (self.recorded_at.len(), self.partitions.len());
        CowSet::<RecordedId>::typical_bytes(ids)
            + heap::btree::<((FeedId, Digest), u64)>(ids)
            + heap::btree::<(Partition, Extent)>(partitions)
            + heap::btree::<(FeedId, u64, u64)>(partitions)
            + heap::btree::<(usize, u64, Partition)>(partitions)
    }
}
