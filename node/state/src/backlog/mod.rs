//! Backlogs: the part of a queue that is in the message store and not in memory.
//!
//! A *feed* is the sequence of stored messages of one filter. The state has only its totals, and a *cursor* for each
//! consumer that is behind. `apply` hands each new [`Record`](crate::Record) to the node as an effect and never reads
//! one back: a node reads the store and proposes an [`Advance`].
//!
//! ```text
//! feeds    the feeds, and the record of the publish being applied
//! date     the timestamps of records
//! cursors  one consumer's cursors
//! discard  removes records that no node can read;  holes: what that leaves in streams and work queues
//! tombstones  the holes that erasure leaves in a stream
//! tag      marks what a `$reader` has queued
//! ```

pub(crate) mod cursors;
pub(crate) mod date;
pub(crate) mod discard;
pub(crate) mod feeds;
mod holes;
pub(crate) mod tag;
pub(crate) mod tombstones;

use mqtt::QoS;
use serde::{Deserialize, Serialize};

use crate::ConsumerId;
use crate::record::{Body, Offset, Size};

pub use date::DateReport;
pub use discard::{Discard, Gap};
pub use holes::Holes;
pub use tombstones::Tombstone;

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

/// What is left of `part` if `whole` is cut down to `level`.
pub(crate) fn scaled(part: u64, level: u64, whole: u64) -> u64 {
    (u128::from(part) * u128::from(level.min(whole)) / u128::from(whole.max(1))) as u64
}
