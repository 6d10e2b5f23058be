//! Resource pressure, as each node reports it.

use serde::{Deserialize, Serialize};

use super::Cluster;
use super::nodes::EpochId;
use crate::NodeId;

/// What a node is short of. It is in the log because it decides what `apply` does with a publish, and whether a node
/// may be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pressure {
    /// Its store has reached the [hard limit](crate::DiskBudget::hard_limit). Before
    /// [`V0_2`](crate::release::V0_2): its budget is exhausted, and eviction cannot make room.
    pub disk: bool,
    /// It holds more queued messages in memory than it should.
    pub memory: bool,
    /// It lacks stored messages, so another node may have the only copy.
    pub missing: bool,
}

impl Cluster {
    /// What any live node is short of.
    #[inline]
    pub fn pressure(&self) -> Pressure {
        if self.pressures.is_empty() {
            return Pressure::default();
        }
        let all = || self.pressures.values();
        Pressure {
            disk: all().any(|of| of.disk),
            memory: all().any(|of| of.memory),
            missing: all().any(|of| of.missing),
        }
    }

    /// What the node has reported in its current epoch.
    pub fn pressure_of(&self, node: NodeId) -> Pressure {
        self.nodes.epoch_id_of(node).and_then(|id| self.pressures.get(&id)).copied().unwrap_or_default()
    }

    /// `Command::Pressure`.
    pub(crate) fn set_pressure(&mut self, epoch_id: EpochId, pressure: Pressure) {
        self.pressures.insert(epoch_id, pressure);
        self.pressures.retain(|_, pressure| *pressure != Pressure::default());
    }
}
