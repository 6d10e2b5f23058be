//! The recorded IDs of all sinks, indexed for lookup, expiry and eviction.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use util::heap;

use super::id::{Digest, tenant_of};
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

/// Sorts partitions by their length, and then puts the oldest last.
type Rank = (usize, Reverse<u64>, Partition);

/// The partitions of tenants, by the hash of the tenant.
#[derive(Debug, Default)]
struct Tenants {
    /// The number of IDs, and the partitions.
    all: BTreeMap<u32, (usize, BTreeSet<Rank>)>,
    by_len: BTreeSet<(usize, u32)>,
    partitions: usize,
}

impl Tenants {
    fn update(&mut self, rank: Rank, is_added: bool) {
        let Some(tenant) = tenant_of(rank.2.owner) else { return };
        let (len, partitions) = self.all.entry(tenant).or_default();
        self.by_len.remove(&(*len, tenant));
        if is_added {
            partitions.insert(rank);
            (*len, self.partitions) = (*len + rank.0, self.partitions + 1);
        } else {
            partitions.remove(&rank);
            (*len, self.partitions) = (*len - rank.0, self.partitions - 1);
        }
        if partitions.is_empty() {
            self.all.remove(&tenant);
        } else {
            self.by_len.insert((*len, tenant));
        }
    }

    /// The largest partition of the largest tenant, if that tenant has more than `len` IDs.
    fn largest_above(&self, len: usize) -> Option<&Rank> {
        let (_, tenant) = self.by_len.last().filter(|(largest, _)| *largest > len)?;
        self.all.get(tenant)?.1.last()
    }
}

/// Only `ids` is part of a snapshot. The other fields are derived from it.
#[derive(Debug, Default)]
pub(super) struct IdTable {
    ids: CowSet<RecordedId>,
    recorded_at: BTreeMap<(FeedId, Digest), u64>,
    partitions: BTreeMap<Partition, Extent>,
    /// The feed, the time of the oldest ID and the owner of each partition.
    by_age: BTreeSet<(FeedId, u64, u64)>,
    by_len: BTreeSet<Rank>,
    tenants: Tenants,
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

    /// Does nothing unless the ID is recorded in this partition.
    pub(super) fn remove_from(&mut self, partition: Partition, digest: Digest) {
        let Some(at_ms) = self.recorded_at(partition.feed, digest) else { return };
        let id = RecordedId { partition, at_ms, digest };
        if self.ids.iter_from(id).next() == Some(id) {
            self.remove(id);
        }
    }

    /// The oldest ID of a sink.
    pub(super) fn oldest(&self, feed: FeedId) -> Option<RecordedId> {
        let &(_, _, owner) = self.by_age.range((feed, 0, 0)..=(feed, u64::MAX, u64::MAX)).next()?;
        self.first(Partition { feed, owner })
    }

    /// The oldest ID of the largest partition. `by_tenant`: a tenant's partitions compete with the others as one.
    pub(super) fn eviction_candidate(&self, by_tenant: bool) -> Option<RecordedId> {
        let largest = self.by_len.last()?;
        self.first(self.tenants.largest_above(largest.0).filter(|_| by_tenant).unwrap_or(largest).2)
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
            self.tenants.update((len, Reverse(oldest_ms), partition), false);
        }
        let Some(RecordedId { at_ms: oldest_ms, .. }) = self.first(partition) else {
            self.partitions.remove(&partition);
            return;
        };
        let len = old.map_or(0, |old| old.len).saturating_add_signed(growth);
        self.partitions.insert(partition, Extent { len, oldest_ms });
        self.by_age.insert((feed, oldest_ms, owner));
        self.by_len.insert((len, Reverse(oldest_ms), partition));
        self.tenants.update((len, Reverse(oldest_ms), partition), true);
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let (ids, partitions) = (self.recorded_at.len(), self.partitions.len());
        CowSet::<RecordedId>::typical_bytes(ids)
            + heap::btree::<((FeedId, Digest), u64)>(ids)
            + heap::btree::<(Partition, Extent)>(partitions)
            + heap::btree::<(FeedId, u64, u64)>(partitions)
            + heap::btree::<Rank>(partitions + self.tenants.partitions)
    }
}
