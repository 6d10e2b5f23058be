//! Fencing tokens, by which a database rejects a worker that has lost its job.

use serde::{Deserialize, Serialize};

/// One sequence for all queues, so that a token also exceeds those of the earlier jobs of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FencingTokens {
    next: u64,
}

impl FencingTokens {
    /// Returns the first of `count` consecutive tokens. They are at least the date in microseconds, because a plain counter
    /// would go back after a restore. That stays below 2^53, where JavaScript's numbers are exact.
    pub(crate) fn take(&mut self, count: usize, date_ms: u64) -> u64 {
        let first = self.next.max(date_ms.saturating_mul(1_000));
        self.next = first.saturating_add(count as u64);
        first
    }

    /// Skips what the cluster of a backup may have issued since. While a wrong clock has put the sequence ahead of the
    /// date, the date alone would not.
    pub(crate) fn skip(&mut self, away_ms: u64) {
        if self.next > 0 {
            self.next = self.next.saturating_add(away_ms.saturating_add(1_000).saturating_mul(1_000));
        }
    }
}
