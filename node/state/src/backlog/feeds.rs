//! The feeds: a filter has one while any cursor refers to it.

use std::sync::Arc;

use arcstr::ArcStr;
use mqtt::Message;
use mqtt::topic::parse_share;
use serde::{Deserialize, Serialize};
use util::heap;

use super::date::Date;
use crate::cow::CowMap;
use crate::jobs::ids::IdSeed;
use crate::jobs::tokens::FencingTokens;
use crate::memory::{CLOSED_CURSOR_BYTES, CURSOR_BYTES};
use crate::record::{Annotation, FeedId, Offset, Record, Size, Target};
use crate::{Cluster, Effect, Failure};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Feed {
    pub id: FeedId,
    /// The place of the next record.
    pub tail: Size,
    /// Derived.
    #[serde(skip)]
    cursors: u32,
    /// Cursors that follow the tail. Messages are appended only while there is one. Derived.
    #[serde(skip)]
    open: u32,
}

impl Feed {
    /// Its cursors and its filter. While a session follows the feed, the topic index has the same text, and counts it.
    fn heap_bytes(&self, filter: &str) -> usize {
        let text = if self.open > 0 && parse_share(filter).is_none() { 0 } else { heap::arc(filter.len()) };
        text + self.cursors as usize * CURSOR_BYTES
            + (self.cursors - self.open) as usize * CLOSED_CURSOR_BYTES
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    next_feed: FeedId,
    pub next_offset: Offset,
    /// The last version given to a set of cursors.
    pub version: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Feeds {
    pub counters: Counters,
    pub date: Date,
    pub id_seed: IdSeed,
    pub fencing_tokens: FencingTokens,
    /// See [`State::erasures`](crate::State::erasures).
    pub erasures: u64,
    by_filter: CowMap<Feed, ArcStr>,
    /// The sum of [`Feed::heap_bytes`]. Derived.
    feed_bytes: usize,
    /// Stored messages that wait for shared subscriptions. Derived.
    shared_waiting: u64,
    /// The feeds that the message being published was appended to.
    targets: Vec<Target>,
    /// Its annotation, if it needs one. `commit` sets the timestamp.
    annotation: Option<Annotation>,
}

impl Feeds {
    pub(crate) fn all(&self) -> &CowMap<Feed, ArcStr> {
        &self.by_filter
    }

    /// The feed of a cursor.
    pub(super) fn of(&self, filter: &str) -> Feed {
        let feed = self.by_filter.get(filter);
        debug_assert!(feed.is_some(), "a cursor keeps its feed");
        feed.copied().unwrap_or_default()
    }

    /// The feed that takes the messages of this filter, if a cursor follows it.
    pub(crate) fn followed(&self, filter: &str) -> Option<&Feed> {
        self.by_filter.get(filter).filter(|feed| feed.open > 0)
    }

    /// Estimated memory of the feeds and all cursors.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.by_filter.table_bytes() + self.feed_bytes
    }

    pub(crate) fn shared_waiting(&self) -> u64 {
        self.shared_waiting
    }

    pub(super) fn next_version(&mut self) -> u64 {
        self.counters.version += 1;
        self.counters.version
    }

    /// Tells the janitor that records may have become garbage.
    pub(crate) fn note_release(&mut self) {
        self.next_version();
    }

    /// Has every node remove from its disk what the state no longer refers to. A request that finds nothing to remove
    /// counts too: earlier removals may have left copies.
    pub(crate) fn note_erasure(&mut self, cluster: &Cluster) {
        self.erasures += u64::from(cluster.erases_on_disk());
    }

    pub(crate) fn next_id(&mut self) -> FeedId {
        self.counters.next_feed += 1;
        self.counters.next_feed
    }

    /// Adds a new feed, or one from a snapshot, whose cursors are registered later. False if the filter has one already.
    pub(crate) fn restore(&mut self, filter: ArcStr, feed: Feed) -> bool {
        self.feed_bytes += feed.heap_bytes(&filter);
        self.by_filter.insert(filter, feed).is_none()
    }

    /// Registers a cursor, and creates the feed for the first. Returns the feed's own copy of the filter, and its tail.
    pub(super) fn add_cursor(&mut self, filter: &ArcStr, is_open: bool) -> (ArcStr, Size) {
        self.join(filter, is_open).unwrap_or_else(|| {
            let feed = Feed { id: self.next_id(), cursors: 1, open: is_open.into(), ..Feed::default() };
            self.restore(filter.clone(), feed);
            (filter.clone(), feed.tail)
        })
    }

    /// As [`Self::add_cursor`], if the feed exists.
    pub(super) fn join(&mut self, filter: &str, is_open: bool) -> Option<(ArcStr, Size)> {
        let (filter, feed) = self.by_filter.get_mut_if(filter, |_| true)?;
        self.feed_bytes -= feed.heap_bytes(filter);
        feed.cursors += 1;
        feed.open += u32::from(is_open);
        self.feed_bytes += feed.heap_bytes(filter);
        Some((filter.clone(), feed.tail))
    }

    /// A cursor stops following. Returns the tail.
    pub(super) fn close_cursor(&mut self, filter: &str) -> Size {
        let Some(feed) = self.by_filter.get_mut(filter) else { return Size::default() };
        self.feed_bytes -= feed.heap_bytes(filter);
        feed.open -= 1;
        self.feed_bytes += feed.heap_bytes(filter);
        feed.tail
    }

    /// Unregisters a closed cursor.
    pub(super) fn remove_cursor(&mut self, filter: &str) {
        let Some(feed) = self.by_filter.get_mut(filter) else { return };
        self.feed_bytes -= feed.heap_bytes(filter);
        feed.cursors -= 1;
        if feed.cursors == 0 {
            self.by_filter.remove(filter);
        } else {
            self.feed_bytes += feed.heap_bytes(filter);
        }
    }

    /// A cursor has `after` messages ahead of it instead of `before`.
    pub(super) fn note_pending(&mut self, filter: &str, before: u64, after: u64) {
        if parse_share(filter).is_some() {
            self.shared_waiting = self.shared_waiting.saturating_add(after).saturating_sub(before);
        }
    }

    /// Appends the message being published to the filter's feed, if a cursor follows it. [`Self::commit`] must follow.
    /// Returns how many cursors get it.
    pub(crate) fn append(&mut self, filter: &str, size_bytes: usize) -> u32 {
        let Some((_, feed)) = self.by_filter.get_mut_if(filter, |feed| feed.open > 0) else { return 0 };
        self.targets.push(Target { feed: feed.id, at: feed.tail });
        feed.tail += Size::of(size_bytes);
        let open = feed.open;
        self.note_pending(filter, 0, open.into());
        open
    }

    /// As [`Self::append`], to a feed without a filter, whose `tail` the caller keeps.
    pub(crate) fn append_to(&mut self, feed: FeedId, tail: &mut Size, size_bytes: usize) {
        self.targets.push(Target { feed, at: *tail });
        *tail += Size::of(size_bytes);
    }

    /// As [`Self::append_to`], for a stream or a work queue.
    pub(crate) fn append_dated(&mut self, feed: FeedId, tail: &mut Size, size_bytes: usize) {
        self.append_to(feed, tail, size_bytes);
        self.annotation = Some(Annotation::default());
    }

    /// Marks the message as a dead letter.
    pub(crate) fn annotate(&mut self, failure: Failure) {
        self.annotation = Some(Annotation { failure: Some(failure), ..Annotation::default() });
    }

    /// Has the node store the message once, if it was appended to any feed.
    #[inline]
    pub(crate) fn commit(&mut self, message: &Arc<Message>, cluster: &Cluster, effects: &mut Vec<Effect>) {
        if self.targets.is_empty() {
            return;
        }
        let (offset, targets) = (self.counters.next_offset, self.targets.drain(..).collect());
        self.counters.next_offset += 1;
        let clock_ms = cluster.clock_ms();
        let mut annotation = self.annotation.take().map(Box::new);
        if let Some(annotation) = &mut annotation {
            annotation.timestamp_ms =
                self.date.next_timestamp_ms(clock_ms, cluster.has_monotonic_timestamps());
            let date_ms = self.date.now_ms(clock_ms);
            if self.date.lead_ms(date_ms).is_some() && cluster.stores_true_dates() {
                annotation.date_ms = Some(date_ms);
            }
        }
        let record =
            Record { offset, received_ms: clock_ms, targets, message: Arc::clone(message), annotation };
        effects.push(Effect::Store(Arc::new(record)));
    }
}
