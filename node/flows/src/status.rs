//! What a flow does on one node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::env;

use super::Amount;

/// A flow's counters since the node started, and its current backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowStatus {
    /// Messages and events that matched FROM.
    pub received: u64,
    /// Messages and events that also passed WHERE.
    pub matched: u64,
    /// Rows accepted by the target.
    pub sent: u64,
    /// Messages that failed evaluation, and rows that the target rejected permanently.
    pub failed: u64,
    /// Messages dropped for lack of buffer space, or because they expired.
    pub dropped: u64,
    /// Messages queued for the target.
    pub waiting: u64,
    /// Approximate size of the queued messages.
    pub waiting_bytes: u64,
    /// Age of the oldest queued message, in milliseconds.
    pub oldest_ms: u64,
    /// Dead letters in the flow's queue, `flow:NAME`.
    #[serde(default)]
    pub dead_letters: u64,
    /// The most recent error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// Time of the most recent error, in milliseconds since the Unix epoch; 0 if there was none.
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
