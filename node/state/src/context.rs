//! The context of the command being applied.

use crate::cluster::nodes::EpochId;
use crate::limits::{NodeLimits, WhenFull};
use crate::sharing::{SeededRandom, Sharing};
use crate::{Effect, LogIndex, NodeId};

/// Bits of an incarnation that count the commands of one log entry.
const POSITION_BITS: u32 = 16;

/// Where a command stands in the log, the configuration of the node that proposed it, and the effects so far.
#[derive(Default)]
pub(crate) struct Context {
    pub index: LogIndex,
    /// The term of its entry.
    pub term: u64,
    /// Position in its pack.
    pub position: usize,
    pub origin: NodeId,
    /// The origin's epoch.
    pub epoch_id: EpochId,
    /// The origin's limits.
    pub limits: NodeLimits,
    /// See [`Cluster::when_full`](crate::Cluster::when_full).
    pub when_full: WhenFull,
    /// The origin's strategies for shared subscriptions.
    pub sharing: Sharing,
    /// Seeded by `index` and `position`.
    pub random: SeededRandom,
    /// The retained topics that the commands of this pack have visited.
    pub replay_visits: usize,
    pub effects: Vec<Effect>,
}

impl Context {
    /// The command's place in the log, as one number that grows from command to command.
    pub(crate) fn log_position(&self) -> u64 {
        (self.index << POSITION_BITS) | self.position as u64
    }
}
