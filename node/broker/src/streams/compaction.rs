//! Erasure in the background: enforces `max_per_topic`, and completes the revocations that a failed node has left.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Owner, Reservation};
use state::{Erase, FeedId, Stream, Tombstone};
use tracing::warn;
use util::env::{self, Instant};

use super::Streams;
use super::topic_table::TopicTable;
use crate::SinkError;

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure that an immediate retry would repeat.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// Pages of one stream before the next stream has its turn.
const PAGES_PER_TURN: usize = 16;
/// The topic tables of a node share this fraction of its memory limit, or the default if it has none.
const LIMIT_DIVISOR: u64 = 16;
const CAPACITY_DEFAULT_BYTES: u64 = 256 << 20;
/// A revocation walks all sessions, so the pause after it is this many times its duration, up to the maximum.
const REVOKE_PAUSE_FACTOR: u32 = 10;
const REVOKE_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The compaction of one stream.
struct Compactor {
    max_per_topic: u64,
    /// The version of the stream's erasures that the table reflects. After a purge, it would count erased messages.
    version: u64,
    /// `None`: the next turn starts over.
    table: Option<TopicTable>,
    memory: Reservation,
    paused_until: Instant,
}

struct Revoker {
    /// [`State::erasures`](state::State::erasures) before the last revocation. `None`: there was none on this node.
    erasures: Option<u64>,
    paused_until: Instant,
}

impl Streams {
    /// Never returns. Each stream is compacted by one node.
    pub(super) async fn compact(&self) {
        let (mut ticks, mut compactors) = (env::ticks(INTERVAL), BTreeMap::<FeedId, Compactor>::new());
        let (mut revoker, mut is_behind) = (Revoker { erasures: None, paused_until: env::now() }, false);
        loop {
            if !std::mem::take(&mut is_behind) {
                ticks.tick().await;
            }
            if !self.node.may_acknowledge() {
                continue;
            }
            let own: Vec<(Arc<str>, FeedId)> = {
                let all = self.node.state().streams().clone();
                let limited = all.iter().filter(|(_, stream)| stream.options.max_per_topic.is_some());
                let own = limited.filter(|(name, _)| self.node.is_chosen_for(name));
                own.map(|(name, stream)| (name.clone(), stream.feed)).collect()
            };
            compactors.retain(|feed, _| own.iter().any(|(_, own)| own == feed));
            let capacity = match self.node.memory.usage().limit {
                0 => CAPACITY_DEFAULT_BYTES,
                limit => limit / LIMIT_DIVISOR,
            };
            for (name, feed) in &own {
                let compactor = compactors.entry(*feed).or_insert_with(|| Compactor {
                    max_per_topic: 0,
                    version: 0,
                    table: None,
                    memory: self.node.memory.reservation(Category::Store, &Owner::Stream(name.clone())),
                    paused_until: env::now(),
                });
                is_behind |= compactor.turn(self, name, *feed, capacity as usize / own.len()).await;
            }
            revoker.run_if_due(self).await;
        }
    }
}

impl Compactor {
    /// Returns whether more is to be done at once.
    async fn turn(&mut self, streams: &Streams, name: &Arc<str>, feed: FeedId, capacity: usize) -> bool {
        // Messages that arrive meanwhile wait for the next turn, which batches them.
        let Ok(tail) = streams.get(name).map(|stream| stream.tail.messages) else { return false };
        for _ in 0..PAGES_PER_TURN {
            let stream = streams.get(name).ok().filter(|stream| stream.feed == feed);
            let Some(stream) = stream.filter(|_| env::now() >= self.paused_until) else { return false };
            let has_more = self.step(streams, name, &stream, tail, capacity).await;
            self.memory.resize(self.table.as_ref().map_or(0, TopicTable::heap_bytes) as u64);
            if !has_more {
                return false;
            }
        }
        true
    }

    /// Compacts one page. Returns whether the pass continues.
    async fn step(
        &mut self,
        streams: &Streams,
        name: &Arc<str>,
        stream: &Stream,
        tail: u64,
        capacity: usize,
    ) -> bool {
        let Some(max_per_topic) = stream.options.max_per_topic else { return false };
        let (feed, head, version) = (stream.feed, stream.head.messages, stream.erasures.version);
        let is_current = (self.max_per_topic, self.version) == (max_per_topic, version);
        (self.max_per_topic, self.version) = (max_per_topic, version);
        let mut table = match self.table.take() {
            Some(table) if is_current => table,
            stale => {
                env::blocking(move || drop(stale)).await;
                TopicTable::new(max_per_topic)
            }
        };
        if table.is_settled(tail) {
            self.table = Some(table);
            return false;
        }
        let scanner = streams.scanner(feed, None);
        let Ok((page, _memory)) = streams.scan_retained(name, &scanner, table.next..tail).await else {
            // The store has logged the damage, and the janitor repairs it.
            self.table = Some(table);
            return false;
        };
        let has_more = page.next < tail;
        // Growing, pruning and freeing a large table all take long.
        let update = move || {
            let messages = page.records.iter().filter_map(|(_, r)| Some((r, Tombstone::of(r, feed)?)));
            let superseded = messages.filter_map(|(record, at)| table.push(record.message.topic(), at));
            let mut tombstones: Vec<_> = superseded.filter(|old| old.start.messages >= head).collect();
            Tombstone::coalesce(&mut tombstones);
            table.next = page.next;
            let table = table.fit(head, capacity).map(|()| {
                if table.next >= tail {
                    table.finish_pass(tail, capacity);
                }
                table
            });
            (table, tombstones)
        };
        let (table, tombstones) = env::blocking(update).await;
        if !tombstones.is_empty() {
            let erase = Erase { name: name.clone(), feed, tombstones, max_per_topic: Some(max_per_topic) };
            match streams.erase(erase).await {
                Ok(_) => self.version += 1,
                Err(error @ SinkError::TooFragmented) => return self.back_off(name, &error),
                Err(_) => return false,
            }
        }
        match table {
            Ok(table) => self.table = Some(table),
            Err(error) => return self.back_off(name, &error),
        }
        has_more
    }

    fn back_off(&mut self, stream: &str, error: &dyn Display) -> bool {
        warn!(stream, %error, "cannot enforce the stream's limit per topic; retrying");
        self.paused_until = env::now() + FAILURE_BACKOFF;
        false
    }
}

impl Revoker {
    async fn run_if_due(&mut self, streams: &Streams) {
        let (erasures, began) = (streams.node.state().erasures(), env::now());
        let has_pending = || {
            let all = streams.node.state().streams().clone();
            all.iter().any(|(name, stream)| stream.erasures.is_pending() && streams.node.is_chosen_for(name))
        };
        // A removed stream leaves no mark in the state, so every node checks, also after a restart.
        let is_due = began >= self.paused_until && (self.erasures != erasures || has_pending());
        if is_due && streams.revoke().await.is_ok() {
            let busy = env::now().saturating_duration_since(began);
            self.paused_until = env::now() + (busy * REVOKE_PAUSE_FACTOR).min(REVOKE_PAUSE_MAX);
            self.erasures = erasures;
        }
    }
}
