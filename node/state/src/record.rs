//! Records of the message store, and how the state refers to them.

use std::io;
use std::ops::{Add, AddAssign, Range, Sub};
use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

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

/// Consecutive positions of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRange {
    pub feed: FeedId,
    pub positions: Range<u64>,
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

/// Most records belong to one feed.
type Targets = SmallVec<Target, 1>;

mod as_sequence {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Target, Targets};

    pub(super) fn serialize<S: Serializer>(targets: &[Target], to: S) -> Result<S::Ok, S::Error> {
        targets.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Targets, D::Error> {
        Vec::deserialize(from).map(Targets::from_vec)
    }
}

/// A message in the store. There is one record however many feeds have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub offset: Offset,
    /// The replicated clock when it was published.
    pub received_ms: u64,
    #[serde(with = "as_sequence")]
    pub targets: Targets,
    pub message: Arc<Message>,
    /// Only records of streams and work queues have one. The store encodes it after the other fields.
    #[serde(skip)]
    pub annotation: Option<Box<Annotation>>,
}

impl Record {
    /// Its place in a feed.
    pub fn target(&self, feed: FeedId) -> Option<Target> {
        self.targets.iter().find(|target| target.feed == feed).copied()
    }

    /// The key by which a stream is searched, which never decreases. 0 without an annotation.
    pub fn timestamp_ms(&self) -> u64 {
        self.annotation.as_ref().map_or(0, |annotation| annotation.timestamp_ms)
    }

    /// When the message was received. It is earlier than the timestamp after the clocks were set back.
    pub fn date_ms(&self) -> u64 {
        self.annotation.as_ref().and_then(|annotation| annotation.date_ms).unwrap_or(self.timestamp_ms())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// Set for a dead letter.
    pub failure: Option<Failure>,
    /// The true date, if the timestamp is ahead of it. The store encodes it last.
    #[serde(skip)]
    pub date_ms: Option<u64>,
}

/// What a dead letter says besides its message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The `job-id` that workers saw.
    pub job: u64,
    /// The job's date.
    pub enqueued_ms: u64,
    pub attempts: u32,
    /// Of the last attempt.
    pub reason: FailureReason,
}

/// Why an attempt at a job has failed. New ones go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// The worker answered with this reason code.
    Rejected(u8),
    /// The worker did not acknowledge it in time.
    Timeout,
    /// The worker's connection or its node ended.
    Disconnected,
    /// It exceeds the worker's Maximum Packet Size.
    TooLarge,
    /// Its Message Expiry Interval passed. There is no further attempt.
    Expired,
    /// A flow could not evaluate it or deliver its rows. The message has the details.
    Flow,
    /// The worker answered `retry`, or `fail`, after which there is no further attempt.
    Worker { text: Arc<str>, is_final: bool },
}

impl FailureReason {
    /// The identifier in the API.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Rejected(_) => "rejected",
            Self::Timeout => "ack_timeout",
            Self::Disconnected => "disconnected",
            Self::TooLarge => "too_large",
            Self::Expired => "expired",
            Self::Flow => "flow_failed",
            Self::Worker { .. } => "failed",
        }
    }

    /// The reason that the worker gave, if any.
    pub fn detail(&self) -> Option<&str> {
        match self {
            Self::Worker { text, .. } if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Expired | Self::Worker { is_final: true, .. })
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

impl Body {
    pub(crate) fn expires_at_ms(&self) -> u64 {
        match self {
            Self::Inline(message) => message.expires_at_ms,
            Self::Stored { expires_at_ms, .. } => *expires_at_ms,
        }
    }

    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Inline(message) => message.size_bytes(),
            Self::Stored { size_bytes, .. } => *size_bytes as usize,
        }
    }

    /// The message. May block.
    ///
    /// # Errors
    /// See [`RecordSource::read`].
    pub fn read(&self, source: &dyn RecordSource) -> io::Result<Arc<Message>> {
        match self {
            Self::Inline(message) => Ok(Arc::clone(message)),
            Self::Stored { address, .. } => {
                let records = source.read(address.feed, address.position..address.position + 1, 0)?;
                let record = records.first().ok_or(io::ErrorKind::NotFound)?;
                Ok(Arc::clone(&record.message))
            }
        }
    }
}

pub(crate) fn is_expired(expires_at_ms: u64, clock_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= clock_ms
}
