//! Streams: feeds with a name and a retention limit, which readers replay at their own pace.
//!
//! ```text
//! places   where readers are; the state has the places of persistent sessions
//! erasure  erases messages, also from the queues of sessions
//! ```

pub(crate) mod erasure;
pub(crate) mod places;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::erasure::{Erase, Erasures, Swept};
use self::places::StreamPage;
use crate::backlog::feeds::Feeds;
use crate::syntax::{SyntaxError, check_dedup_window, check_filters};
use crate::{FeedId, FeedRange, Gap, Holes, Size};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamConfig {
    pub filters: Vec<Box<str>>,
    /// `None`: no limit.
    pub max_age_ms: Option<u64>,
    /// Of topics, payloads, properties and publishers. `None`: only the disk budget limits it.
    pub max_bytes: Option<u64>,
}

impl StreamConfig {
    pub const DEFAULT_MAX_AGE_MS: u64 = 7 * 86_400_000;

    /// With the default retention.
    pub fn new(filters: Vec<Box<str>>) -> Self {
        Self { filters, max_age_ms: Some(Self::DEFAULT_MAX_AGE_MS), max_bytes: None }
    }

    /// # Errors
    /// The first mistake.
    pub fn check(&self) -> Result<(), SyntaxError> {
        check_filters(&self.filters)?;
        match (self.max_age_ms, self.max_bytes) {
            (Some(0), _) => Err(SyntaxError::Zero("the maximum age")),
            (_, Some(0)) => Err(SyntaxError::Zero("the maximum size")),
            _ => Ok(()),
        }
    }
}

/// The settings that 0.2 added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamOptions {
    /// How long a `msg-id` makes another message with it a duplicate.
    pub dedup_window_ms: Option<u64>,
    /// Only this many of each topic's newest messages are kept.
    pub max_per_topic: Option<u64>,
}

impl StreamOptions {
    /// # Errors
    /// The first mistake.
    pub fn check(&self) -> Result<(), SyntaxError> {
        if self.max_per_topic == Some(0) {
            return Err(SyntaxError::Zero("the maximum number of messages per topic"));
        }
        check_dedup_window(self.dedup_window_ms)
    }
}

/// A message's offset is its position in the feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    pub config: Arc<StreamConfig>,
    /// Differs from that of any earlier stream with the same name.
    pub feed: FeedId,
    /// The totals of all before the oldest message.
    pub head: Size,
    /// The totals of all that was ever recorded.
    pub tail: Size,
    /// All are after `head`.
    #[serde(skip)]
    pub holes: Holes,
    #[serde(skip)]
    pub options: StreamOptions,
    #[serde(skip)]
    pub erasures: Erasures,
}

impl Stream {
    pub fn offsets(&self) -> Range<u64> {
        self.head.messages..self.tail.messages
    }

    /// The bytes include those of unreadable messages, until retention passes them.
    pub fn size(&self) -> Size {
        self.tail
            - self.head
            - Size { messages: self.holes.count(), bytes: self.holes.tombstones.erased().bytes }
    }

    fn heap_bytes(&self) -> usize {
        self.holes.tombstones.heap_bytes() + self.erasures.pending.heap_bytes()
    }

    /// Removes the messages before `to`, which is beyond the head.
    fn trim(&mut self, to: Size) {
        let removed = self.head.messages..to.messages.min(self.tail.messages);
        let last = self.holes.last_run(removed).filter(|_| !self.holes.tombstones.is_empty());
        self.move_head(to);
        self.erasures.before_head = last.map_or(0, |run| self.head.messages - run.end);
    }

    /// The records that the store has to keep.
    pub(crate) fn needed(&self) -> impl Iterator<Item = FeedRange> {
        self.holes.runs(self.offsets()).map(|positions| FeedRange { feed: self.feed, positions })
    }

    fn move_head(&mut self, to: Size) {
        let head = self.holes.pass(to);
        self.head = if head.messages >= self.tail.messages { self.tail } else { head };
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamCommand {
    /// Creates a stream. With `replace`, an existing one gets this configuration and keeps its messages.
    Declare {
        name: Arc<str>,
        config: Arc<StreamConfig>,
        options: StreamOptions,
        replace: bool,
    },
    Remove {
        name: Arc<str>,
    },
    /// Removes the messages before `to`, or all if that is beyond the tail.
    Trim {
        name: Arc<str>,
        feed: FeedId,
        to: Size,
    },
    Read(Box<StreamPage>),
    Erase(Box<Erase>),
    /// Erases all messages.
    Purge {
        name: Arc<str>,
        feed: FeedId,
    },
    /// Drops erased messages from the queues of these sessions.
    Revoke {
        clients: Vec<Arc<str>>,
    },
    Swept(Vec<Swept>),
    /// As `Read`, for the last page of a bounded read. It also removes the subscription.
    Finish(Box<StreamPage>),
}

/// All streams, by name.
#[derive(Clone, Debug, Default)]
pub struct Streams {
    by_name: Arc<BTreeMap<Arc<str>, Stream>>,
    /// The memory of all tombstones. Derived.
    heap_bytes: usize,
}

impl Streams {
    pub fn get(&self, name: &str) -> Option<&Stream> {
        self.by_name.get(name)
    }

    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Stream> {
        let from =
            self.by_name.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.take_while(move |(name, _)| name.starts_with(prefix)).map(|(_, stream)| stream)
    }

    /// Sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Stream)> {
        self.by_name.iter()
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(crate) fn all_mut(&mut self) -> &mut BTreeMap<Arc<str>, Stream> {
        Arc::make_mut(&mut self.by_name)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Changes a stream, and accounts for its tombstones. `None`: there is no such stream.
    pub(crate) fn update<T>(&mut self, name: &str, change: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        let stream = Arc::make_mut(&mut self.by_name).get_mut(name)?;
        let (before, output) = (stream.heap_bytes(), change(stream));
        self.heap_bytes = self.heap_bytes + stream.heap_bytes() - before;
        Some(output)
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Stream> {
        let stream = self.all_mut().remove(name)?;
        self.heap_bytes -= stream.heap_bytes();
        Some(stream)
    }

    /// Appends the message being published.
    pub(crate) fn append(&mut self, name: &str, size_bytes: usize, feeds: &mut Feeds) {
        if let Some(stream) = self.all_mut().get_mut(name) {
            feeds.append_dated(stream.feed, &mut stream.tail, size_bytes);
        }
    }

    /// Returns how many messages it has removed. A stale command removes none.
    pub(crate) fn trim(&mut self, name: &str, feed: FeedId, to: Size, feeds: &mut Feeds) -> u64 {
        let trim = |stream: &mut Stream| {
            let before = stream.size();
            if stream.feed == feed && to.messages.min(stream.tail.messages) > stream.head.messages {
                stream.trim(to);
                feeds.note_release();
            }
            (before - stream.size()).messages
        };
        self.update(name, trim).unwrap_or(0)
    }

    /// Returns how many messages the stream loses.
    pub(crate) fn discard(&mut self, name: &str, gaps: &[Gap]) -> u64 {
        let discard = |stream: &mut Stream| {
            let (feed, offsets) = (stream.feed, stream.offsets());
            let own = gaps.iter().filter(|gap| gap.feed == feed);
            let count: u64 = own.map(|gap| stream.holes.add(gap, offsets.clone())).sum();
            stream.move_head(stream.head);
            if stream.head.messages > offsets.start {
                stream.erasures.before_head = 0;
            }
            count
        };
        self.update(name, discard).unwrap_or(0)
    }
}
