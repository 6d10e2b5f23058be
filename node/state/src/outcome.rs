//! What the proposer of a command learns.

use crate::{DelayedId, Incarnation, Refusal};

/// What the proposer of a command learns once its own node has applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done.
    Ok,
    Claimed {
        incarnation: Incarnation,
        session_present: bool,
    },
    /// Of `Subscribe`: what became of each subscription.
    Subscribed {
        added: Vec<Added>,
    },
    /// Of `Unsubscribe`: per filter, whether it existed.
    Unsubscribed {
        existed: Vec<bool>,
    },
    /// Of `Publish`: how many sessions queued it. `duplicate`: the packet id was published before;
    /// nothing was done.
    Published {
        matched: u32,
        duplicate: bool,
    },
    /// Of `Forget`: whether the packet id was known.
    Forgotten {
        known: bool,
    },
    /// Of `Settings`, `Drain`, `Delayed`, and any command with a credential: why nothing was changed.
    Unchanged(Unchanged),
    /// Of a publish or a new delayed message; nothing was done.
    Refused(Refusal),
    /// Of `Claim`: a quota has no room for it; nothing was done.
    OverQuota(crate::QuotaExceeded),
    /// Of `Claim`: an earlier claim stays; nothing was done.
    Occupied(Conflict),
    /// Of a new delayed message. `None`: the message was dropped because of the limits.
    Delayed {
        id: Option<DelayedId>,
    },
    /// Of `Stream`, `WorkQueue` and `Discard`: how many messages were removed or moved.
    Counted(u64),
    /// The client id has a newer owner; the sender must close its connection.
    Stale,
}

/// Why a claim competes with an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Both have the same client ID.
    ClientId,
    /// Both have the same user and kind of device.
    Device,
    /// The client ID belongs to another user.
    OtherUser,
    /// A removed user of the same name still has sessions.
    RemovedUser,
}

/// What became of one subscription of a `Subscribe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    New,
    /// The session had one to the same filter [MQTT-3.8.4-3].
    Replaced,
    /// The session has reached its limit.
    Refused,
}

/// Why a command, such as a [`Change`](crate::Change), changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unchanged {
    #[error("not found")]
    NotFound,
    /// The rules or the flow have another revision than expected.
    #[error("modified concurrently; reload and try again")]
    Conflict,
    #[error("the maximum number has been reached")]
    Full,
    #[error("the name already exists")]
    Exists,
    #[error(
        "the memory for sessions, subscriptions and settings is exhausted: remove unused ones, or raise \
         limits.max_memory_bytes on the smallest node"
    )]
    NoMemory,
    #[error("{0}")]
    OverQuota(crate::QuotaExceeded),
    /// The credential of a claim or an API change was changed, removed or banned after it had been checked.
    #[error("the credentials are no longer valid")]
    Revoked,
}
