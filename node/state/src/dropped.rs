//! Why messages are discarded.

use std::borrow::Cow;
use std::sync::Arc;

use crate::{QUEUE_PREFIX, STREAM_PREFIX};

/// Why a message that the broker has accepted does not reach a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// A limit of the queue, or the disk budget, was exceeded.
    QueueFull,
    /// Its Message Expiry Interval passed.
    MessageExpired,
    /// The session ended with the message in its queue.
    SessionExpired,
    /// A connection with Clean Start replaced the session.
    CleanStart,
    /// The ACL denies the publish or the delivery.
    Denied,
    /// It exceeds the subscriber's Maximum Packet Size.
    TooLarge,
    /// The subscriber does not read fast enough.
    SlowSubscriber,
    /// No member of a shared subscription is left to take it: all have left, or too many have refused it.
    NoMember,
    /// The subscriber's connection ended before a message that no persistent session holds was sent.
    Disconnected,
    /// The log or the stream to another node had no room for a publish at QoS 0.
    Overloaded,
    /// An operator purged a session, a work queue or its dead letters, or removed the session's user; or a queued message was erased from its stream.
    Purged,
    /// No node could read the stored message, and an operator discarded it.
    Unreadable,
}

impl DropReason {
    /// In the order of the discriminants.
    pub const ALL: [Self; 12] = [
        Self::QueueFull,
        Self::MessageExpired,
        Self::SessionExpired,
        Self::CleanStart,
        Self::Denied,
        Self::TooLarge,
        Self::SlowSubscriber,
        Self::NoMember,
        Self::Disconnected,
        Self::Overloaded,
        Self::Purged,
        Self::Unreadable,
    ];

    /// The identifier in metrics, logs and the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::MessageExpired => "message_expired",
            Self::SessionExpired => "session_expired",
            Self::CleanStart => "clean_start",
            Self::Denied => "denied",
            Self::TooLarge => "too_large",
            Self::SlowSubscriber => "slow_subscriber",
            Self::NoMember => "no_member",
            Self::Disconnected => "disconnected",
            Self::Overloaded => "overloaded",
            Self::Purged => "purged",
            Self::Unreadable => "unreadable",
        }
    }

    pub const fn description(self) -> &'static str {
        match self {
            Self::QueueFull => "the queue or the disk budget was full",
            Self::MessageExpired => "the message expired",
            Self::SessionExpired => "the session expired",
            Self::CleanStart => "a clean start or a kick discarded the session",
            Self::Denied => "denied by the ACL",
            Self::TooLarge => "larger than the subscriber's Maximum Packet Size",
            Self::SlowSubscriber => "the subscriber is too slow",
            Self::NoMember => "no member of the shared subscription was available",
            Self::Disconnected => "the subscriber disconnected",
            Self::Overloaded => "the cluster had no capacity for a QoS 0 publish",
            Self::Purged => "the message was purged from its stream or queue",
            Self::Unreadable => "an operator discarded the message as unreadable",
        }
    }

    /// Whether a client or an operator asked for the drop, so that it raises no alarm.
    pub const fn is_expected(self) -> bool {
        matches!(
            self,
            Self::MessageExpired
                | Self::SessionExpired
                | Self::CleanStart
                | Self::Disconnected
                | Self::Purged
                | Self::Unreadable
        )
    }
}

/// Messages that `apply` has discarded from the queue of one consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    pub consumer: ConsumerId,
    pub reason: DropReason,
    /// At least 1.
    pub count: u64,
    /// The topic of one of them, if it is known without reading the disk.
    pub topic: Option<Box<str>>,
}

/// The owner of a replicated queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum ConsumerId {
    /// A persistent session, by client id.
    Session(Arc<str>),
    /// A shared subscription, by its whole filter.
    Group(Arc<str>),
    /// A stream, by name. The disk budget treats what it retains as its backlog.
    Stream(Arc<str>),
    WorkQueue(Arc<str>),
}

impl ConsumerId {
    /// The client id, or the filter that subscribes to it.
    pub fn label(&self) -> Cow<'_, str> {
        match self {
            Self::Session(name) | Self::Group(name) => Cow::Borrowed(name),
            Self::Stream(name) => format!("{STREAM_PREFIX}{name}").into(),
            Self::WorkQueue(name) => format!("{QUEUE_PREFIX}{name}").into(),
        }
    }
}
