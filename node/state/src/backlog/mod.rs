//! Backlogs: the part of a queue that is in the message store and not in memory.
//!
//! A *feed* is the sequence of stored messages of one filter. The state has only its totals, and a *cursor* for each
//! consumer that is behind. `apply` hands each new [`Record`] to the node as an effect and never reads one back: a node
//! reads the store and proposes an [`Advance`].
//!
//! ```text
//! feeds    the feeds, and the record of the publish being applied
//! date     the timestamps of records
//! cursors  one consumer's cursors
//! handler  opens and closes the cursors of sessions, and applies an `Advance`
//! plan     computes an `Advance` from the store;  evict: the same for limits and the disk budget
//! discard  removes records that no node can read;  holes: what that leaves in streams and work queues
//! tombstones  the holes that erasure leaves in a stream
//! survey   all backlogs at one moment: what the store has to keep
//! ledger   how much of it each owner holds;  budget: who is evicted or refused
//! measure  the queued bytes of tenants and users
//! ```

pub(crate) mod cursors;
pub(crate) mod date;
mod discard;
pub(crate) mod feeds;
mod holes;
pub(crate) mod tag;
pub(crate) mod tombstones;

use std::io;
use std::ops::{Add, AddAssign, Range, Sub};
use std::sync::Arc;

use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};

use crate::{ConsumerId, Failure};

pub use date::DateReport;
pub use discard::{Discard, Gap};
pub use holes::Holes;
pub use tombstones::Tombstone;

/// About what a record takes on disk besides its message.
const RECORD_OVERHEAD: u64 = 32;

/// Never reused, even if the same filter gets a feed again.
pub type FeedId = u64;
/// Set in the id of a stream's feed, which the store also indexes by topic.
pub const BY_TOPIC: FeedId = 1 << 55;
/// Counts the records of all feeds, and so orders those of different feeds.
pub type Offset = u64;

/// A number of messages and their bytes. As a place in a feed, the totals of all that precedes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub messages: u64,
    pub bytes: u64,
}

impl Size {
    pub const MAX: Self = Self { messages: u64::MAX, bytes: u64::MAX };

    /// One message.
    pub fn of(bytes: usize) -> Self {
        Self { messages: 1, bytes: bytes as u64 }
    }

    /// About what the records take in the store.
    pub fn on_disk(self) -> u64 {
        self.bytes + self.messages * RECORD_OVERHEAD
    }

    pub fn exceeds(self, limit: Self) -> bool {
        self.messages > limit.messages || self.bytes > limit.bytes
    }
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let messages = self.messages.saturating_add(other.messages);
        Self { messages, bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Size {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let messages = self.messages.saturating_sub(other.messages);
        Self { messages, bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// Names a stored message on every node. Positions in a feed are dense, so a missing record is always noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    pub feed: FeedId,
    pub position: u64,
}

/// A record's place in one feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub feed: FeedId,
    pub at: Size,
}

impl Target {
    pub fn address(self) -> Address {
        Address { feed: self.feed, position: self.at.messages }
    }
}

/// A message in the store. There is one record however many feeds have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub offset: Offset,
    /// The replicated clock when it was published.
    pub received_ms: u64,
    pub targets: Vec<Target>,
    pub message: Arc<Message>,
    /// Only records of streams and work queues have one. The store encodes it after the other fields.
    #[serde(skip)]
    pub annotation: Option<Box<Annotation>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// Set for a dead letter.
    pub failure: Option<Failure>,
}

impl Record {
    /// Its place in a feed.
    pub fn target(&self, feed: FeedId) -> Option<Target> {
        self.targets.iter().find(|target| target.feed == feed).copied()
    }

    /// 0 without an annotation.
    pub fn timestamp_ms(&self) -> u64 {
        self.annotation.as_ref().map_or(0, |annotation| annotation.timestamp_ms)
    }
}

/// Reads the message store. Calls may block.
pub trait RecordSource {
    /// Consecutive records of a feed from `positions.start` on: at least one, and more while they fit in `max_bytes`.
    ///
    /// # Errors
    /// The first one is missing or damaged, or the disk fails.
    fn read(&self, feed: FeedId, positions: Range<u64>, max_bytes: usize) -> io::Result<Vec<Arc<Record>>>;
}

/// Moves a consumer's cursors forward. Each message that they pass becomes one of `entries`, is counted as dropped, or
/// is excluded by No Local.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    pub consumer: ConsumerId,
    /// Of the cursors that it was computed from. It is void if they have changed since. For a stream, its feed.
    pub version: u64,
    /// The index of each cursor that moves, and its new place.
    pub moves: Vec<(u32, Size)>,
    /// In the order of offsets.
    pub entries: Vec<Filled>,
    pub expired: u64,
    /// Dropped for a limit or for the disk budget.
    pub evicted: u64,
}

/// A stored message that enters a queue in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filled {
    pub offset: Offset,
    pub received_ms: u64,
    pub qos: QoS,
    pub retain: bool,
    /// Subscription identifiers.
    pub ids: Vec<u32>,
    pub body: Body,
}

/// Where the message of a queue entry is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    Inline(Arc<Message>),
    /// The session's owner reads it when the client has room.
    Stored {
        address: Address,
        size_bytes: u32,
        expires_at_ms: u64,
    },
}

/// What a node is short of. It is in the log because it decides what `apply` does with a publish, and whether a node
/// may be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pressure {
    /// Its store has reached the [hard limit](DiskBudget::hard_limit). Before
    /// [`V0_2`](crate::release::V0_2): its budget is exhausted, and eviction cannot make room.
    pub disk: bool,
    /// It holds more queued messages in memory than it should.
    pub memory: bool,
    /// It lacks stored messages, so another node may have the only copy.
    pub missing: bool,
}
