//! How much replicated state each node has memory for. Every node holds all of it, so the smallest budget binds.

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::NodeId;

/// In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateBudget {
    /// What follows from the node's memory limit alone.
    pub max: u64,
    /// What the rest of the node leaves of that.
    pub current: u64,
}

impl StateBudget {
    pub const UNLIMITED: Self = Self { max: u64::MAX, current: u64::MAX };
}

impl Cluster {
    /// What the node has last reported.
    pub fn state_budget_of(&self, node: NodeId) -> StateBudget {
        self.state_budgets.get(&node).copied().unwrap_or(StateBudget::UNLIMITED)
    }

    /// The smallest maximum of all members.
    pub(crate) fn smallest_state_budget(&self) -> u64 {
        self.state_budgets.values().map(|budget| budget.max).min().unwrap_or(u64::MAX)
    }

    /// The smallest budget of the other members. One that is down counts with its maximum: it must be able to catch up,
    /// but the load that it last reported is gone.
    pub fn state_budget_besides(&self, me: NodeId) -> StateBudget {
        let others = self.state_budgets.iter().filter(|(node, _)| **node != me);
        others.fold(StateBudget::UNLIMITED, |least, (node, budget)| {
            let current = if self.nodes.epoch_id_of(*node).is_some() { budget.current } else { budget.max };
            StateBudget { max: least.max.min(budget.max), current: least.current.min(current) }
        })
    }
}
