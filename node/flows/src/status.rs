//! What a flow does on one node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::env;

use super::Amount;

/// Counters of a flow since the node has started, and what waits now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowStatus {
    /// Messages and events that its FROM names.
    pub received: u64,
    /// Those of them that its WHERE lets through.
    pub matched: u64,
    /// Rows that the target has taken.
    pub sent: u64,
    /// Messages that the statement cannot be evaluated for, and rows that the target refuses for good.
    pub failed: u64,
    /// Messages that were lost because there was no room for them.
    pub dropped: u64,
    /// Messages that wait for the target.
    pub waiting: u64,
    /// Their size, roughly.
    pub waiting_bytes: u64,
    /// How long the oldest of them has waited, milliseconds.
    pub oldest_ms: u64,
    /// Dead letters in the flow's queue, `flow:NAME`.
    #[serde(default)]
    pub dead_letters: u64,
    /// What went wrong last, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// When that was, milliseconds since the Unix epoch; 0: nothing went wrong.
    pub last_error_at_ms: u64,
}

impl FlowStatus {
    /// Adds messages that wait.
    #[must_use]
    pub fn with(self, amount: Amount) -> Self {
        let oldest_ms = amount.oldest_at_ms.map_or(0, |at_ms| env::wall_ms().saturating_sub(at_ms));
        Self {
            waiting: self.waiting + amount.messages,
            waiting_bytes: self.waiting_bytes + amount.bytes,
            oldest_ms: self.oldest_ms.max(oldest_ms),
            ..self
        }
    }
}
