//! Deduplication: a sink with a window ignores a message whose `msg-id` it has taken within that window.
//!
//! ```text
//! id     the scope and the hash of a `msg-id`
//! table  the recorded IDs and their indexes
//! ```

mod id;
mod table;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use mqtt::Publication;
use serde::{Deserialize, Serialize};

use self::id::{Scope, ScopedId};
use self::table::{IdTable, Partition};
use super::Routing;
use super::sinks::Sink;
use crate::cow_set::CowSet;
use crate::limits::{DEDUP_BUDGET_DIVISOR, DEDUP_EXPIRED_PER_TICK, DEDUP_ID_BYTES, DEDUP_IDS_MAX};
use crate::{Cluster, FeedId, Streams, WorkQueues};

pub use self::id::has_message_id;
pub(crate) use self::table::RecordedId;

/// The clock lags by up to one tick. This keeps a window from ending early.
const WINDOW_SLACK_MS: u64 = 250;
/// IDs that one publish expires or evicts. It adds at most an ID and a partition, so removal keeps up at any rate.
const REMOVED_PER_PUBLISH: usize = 2;

/// The counters of one stream or work queue, since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupTotals {
    /// Messages that it has ignored.
    pub duplicates: u64,
    /// IDs that were evicted before the end of their window, for lack of memory.
    pub evicted: u64,
}

/// A sink that has recorded IDs. It outlives a removed sink until those have expired.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TrackedSink {
    sink: Sink,
    /// As of the last tick or publish. `None`: all its IDs have expired.
    window_ms: Option<u64>,
    totals: DedupTotals,
}

fn is_within(window_ms: Option<u64>, at_ms: u64, cluster: &Cluster) -> bool {
    let age_ms = cluster.service_clock_ms().saturating_sub(at_ms);
    window_ms.is_some_and(|window_ms| age_ms < window_ms.saturating_add(WINDOW_SLACK_MS))
}

/// A message being published. Its ID is hashed once, and only if a sink has a window.
pub(crate) struct Candidate<'a> {
    message: Publication<'a>,
    scope: Scope<'a>,
    id: OnceCell<Option<ScopedId>>,
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(message: Publication<'a>, user: Option<&'a str>, cluster: &Cluster) -> Self {
        Self { message, scope: Scope::of(&message, user, cluster), id: OnceCell::new() }
    }
}

/// The ID of a message in a sink that has a window.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    feed: FeedId,
    window_ms: u64,
    id: ScopedId,
}

/// The IDs that streams and work queues have taken within their windows.
#[derive(Debug, Default)]
pub(crate) struct Dedup {
    /// By feed, so a sink that is declared again starts without IDs.
    sinks: BTreeMap<FeedId, TrackedSink>,
    table: IdTable,
}

/// What a snapshot stores of [`Dedup`].
#[derive(Clone, Debug)]
pub(crate) struct FrozenDedup {
    pub sinks: BTreeMap<FeedId, TrackedSink>,
    pub ids: CowSet<RecordedId>,
}

impl Dedup {
    pub(crate) fn totals(&self, feed: FeedId) -> DedupTotals {
        self.sinks.get(&feed).map(|tracked| tracked.totals).unwrap_or_default()
    }

    pub(crate) fn contains(&self, key: Key, cluster: &Cluster) -> bool {
        let at_ms = self.table.recorded_at(key.feed, key.id.digest);
        at_ms.is_some_and(|at_ms| is_within(Some(key.window_ms), at_ms, cluster))
    }

    pub(crate) fn count_duplicate(&mut self, sink: &Sink, key: Key) {
        self.tracked(sink, key.feed).totals.duplicates += 1;
    }

    fn tracked(&mut self, sink: &Sink, feed: FeedId) -> &mut TrackedSink {
        let untracked =
            || TrackedSink { sink: sink.clone(), window_ms: None, totals: DedupTotals::default() };
        self.sinks.entry(feed).or_insert_with(untracked)
    }

    /// Records the ID of a message that `sink` has taken.
    pub(crate) fn record(&mut self, sink: &Sink, key: Key, cluster: &Cluster) {
        let Key { feed, window_ms, id: ScopedId { owner, legacy_owner, digest } } = key;
        self.tracked(sink, feed).window_ms = Some(window_ms);
        expire(&mut self.table, feed, Some(window_ms), cluster, REMOVED_PER_PUBLISH);
        if legacy_owner != owner {
            self.table.remove_from(Partition { feed, owner: legacy_owner }, digest);
        }
        let at_ms = cluster.service_clock_ms();
        self.table.insert(RecordedId { partition: Partition { feed, owner }, at_ms, digest });
        self.evict(cluster, REMOVED_PER_PUBLISH);
    }

    /// Follows changed windows, and removes a bounded number of IDs that have expired or exceed the capacity.
    pub(crate) fn tick(&mut self, streams: &Streams, queues: &WorkQueues, cluster: &Cluster) {
        let (Self { sinks, table }, mut budget) = (&mut *self, DEDUP_EXPIRED_PER_TICK);
        sinks.retain(|feed, tracked| {
            let current = window_of(&tracked.sink, streams, queues).filter(|(current, _)| current == feed);
            tracked.window_ms = current.and_then(|(_, window_ms)| window_ms);
            budget -= expire(table, *feed, tracked.window_ms, cluster, budget);
            current.is_some() || table.oldest(*feed).is_some()
        });
        self.evict(cluster, budget);
    }

    /// Evicts up to `max` IDs while there are too many. Taking them from the largest holder is max-min fair: an owner
    /// or tenant that floods a sink shortens only its own window.
    fn evict(&mut self, cluster: &Cluster, max: usize) {
        let capacity = capacity(cluster);
        for _ in 0..max {
            if self.table.load() <= capacity {
                return;
            }
            let Some(id) = self.table.eviction_candidate(cluster.has_tenant_shares()) else { return };
            self.table.remove(id);
            if let Some(tracked) = self.sinks.get_mut(&id.partition.feed) {
                tracked.totals.evicted += u64::from(is_within(tracked.window_ms, id.at_ms, cluster));
            }
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.table.heap_bytes() + util::heap::btree::<(FeedId, TrackedSink)>(self.sinks.len())
    }

    pub(crate) fn freeze(&self) -> FrozenDedup {
        FrozenDedup { sinks: self.sinks.clone(), ids: self.table.ids().clone() }
    }

    pub(crate) fn restore_sink(&mut self, feed: FeedId, tracked: TrackedSink) {
        self.sinks.insert(feed, tracked);
    }

    pub(crate) fn restore_id(&mut self, id: RecordedId) {
        self.table.insert(id);
    }
}

/// Removes up to `max` expired IDs of a sink, and returns how many.
fn expire(table: &mut IdTable, feed: FeedId, window_ms: Option<u64>, cluster: &Cluster, max: usize) -> usize {
    for removed in 0..max {
        match table.oldest(feed) {
            Some(id) if !is_within(window_ms, id.at_ms, cluster) => table.remove(id),
            _ => return removed,
        }
    }
    max
}

/// How many IDs the smallest member has memory for. The budgets come through the log, so all nodes agree.
fn capacity(cluster: &Cluster) -> usize {
    (cluster.smallest_state_budget() / DEDUP_BUDGET_DIVISOR / DEDUP_ID_BYTES).min(DEDUP_IDS_MAX) as usize
}

/// The feed and the window of a sink, if it exists.
fn window_of(sink: &Sink, streams: &Streams, queues: &WorkQueues) -> Option<(FeedId, Option<u64>)> {
    match sink {
        Sink::Stream(name) => streams.get(name).map(|stream| (stream.feed, stream.options.dedup_window_ms)),
        Sink::Queue(name) => queues.get(name).map(|queue| (queue.feed, queue.options.dedup_window_ms)),
    }
}

impl Routing {
    /// `None`: the sink has no window, or the message has no ID.
    #[inline]
    pub(crate) fn dedup_key(&self, sink: &Sink, candidate: &Candidate<'_>) -> Option<Key> {
        let Candidate { message, scope, id } = candidate;
        if message.properties.is_empty() {
            return None;
        }
        let (feed, window_ms) = window_of(sink, &self.streams, &self.work_queues)?;
        Some(Key { feed, window_ms: window_ms?, id: (*id.get_or_init(|| ScopedId::of(message, *scope)))? })
    }
}
