//! Exponential backoff with jitter.

use std::time::Duration;

use util::env;

const FIRST: Duration = Duration::from_millis(100);
const MAX: Duration = Duration::from_secs(30);
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// The pause after `earlier + 1` consecutive failures.
pub(crate) fn pause(earlier: u32, retry_after: Option<Duration>) -> Duration {
    let half = FIRST.saturating_mul(2u32.saturating_pow(earlier)).min(MAX) / 2;
    // Lanes and nodes must not all retry at the same moment.
    let jitter = Duration::from_millis(env::random_below(half.as_millis() as u64 + 1));
    retry_after.map_or(half, |asked| asked.min(RETRY_AFTER_MAX)) + jitter
}

/// Counts consecutive failures.
#[derive(Debug, Default)]
pub(crate) struct Backoff(u32);

impl Backoff {
    pub fn next(&mut self, retry_after: Option<Duration>) -> Duration {
        self.0 = self.0.saturating_add(1);
        pause(self.0 - 1, retry_after)
    }
}
