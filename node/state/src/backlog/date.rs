//! Timestamps for the records of streams and work queues.
//!
//! The replicated clock ticks four times a second and is no date. So a node puts its wall clock into the log ahead of its
//! publishes, and `apply` corrects it if it differs from [the cluster's](crate::Cluster::date_ms).
//!
//! Timestamps are search keys, and cannot follow a clock that is set back. Records then carry the true date as well.

use serde::{Deserialize, Serialize};

/// A last timestamp that is further ahead of the date comes from a wrong clock.
const CORRECTION_MS: u64 = 60_000;
/// The dates of two nodes can differ by this much, so a smaller lead of the timestamps is no sign of a wrong clock.
const SKEW_MAX_MS: u64 = 2_000;

/// A node's wall clock and its estimate of the replicated clock, read together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DateReport {
    pub wall_ms: u64,
    pub clock_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Date {
    pub report: DateReport,
    last_timestamp_ms: u64,
}

impl Date {
    /// Milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self, clock_ms: u64) -> u64 {
        self.report.wall_ms.saturating_add(clock_ms.saturating_sub(self.report.clock_ms))
    }

    /// A time is found by binary search, so timestamps stand still rather than go back. Older releases let them go back
    /// at once after a wrong clock.
    pub(super) fn next_timestamp_ms(&mut self, clock_ms: u64, is_monotonic: bool) -> u64 {
        self.correct_if(clock_ms, || !is_monotonic);
        self.last_timestamp_ms = self.last_timestamp_ms.max(self.now_ms(clock_ms));
        self.last_timestamp_ms
    }

    /// How far the timestamps are ahead of `date_ms`, unless skew explains it.
    pub(crate) fn lead_ms(&self, date_ms: u64) -> Option<u64> {
        self.last_timestamp_ms.checked_sub(date_ms).filter(|lead_ms| *lead_ms > SKEW_MAX_MS)
    }

    /// Lets timestamps that a wrong clock has put in the future return to the date, if they `may_go_back`.
    pub(crate) fn correct_if(&mut self, clock_ms: u64, may_go_back: impl FnOnce() -> bool) {
        let now_ms = self.now_ms(clock_ms);
        if self.last_timestamp_ms.saturating_sub(now_ms) > CORRECTION_MS && may_go_back() {
            self.last_timestamp_ms = now_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_of_older_releases_ignore_skew_and_follow_a_correction() {
        let mut date = Date::default();
        let mut stamp = |wall_ms, reported_at, clock_ms| {
            date.report = DateReport { wall_ms, clock_ms: reported_at };
            date.next_timestamp_ms(clock_ms, false)
        };
        assert_eq!(stamp(1_000_000, 120, 0), 1_000_000);
        assert_eq!(stamp(1_000_000, 120, 250), 1_000_130, "a will, without a report of its own");
        assert_eq!(stamp(999_000, 260, 250), 1_000_130, "a node whose clock is behind");
        assert_eq!(stamp(9_000_000, 270, 250), 9_000_000);
        assert_eq!(stamp(1_000_160, 280, 250), 1_000_160);
    }
}
