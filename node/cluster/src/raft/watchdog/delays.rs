//! Measures how long this node's oldest unfinished work has been waiting. A latency histogram would miss an operation
//! that never completes.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use state::LogIndex;
use util::env;

/// A node reports its longest delay within this window, milliseconds. Equally slow nodes stall at different moments.
const PEAK_WINDOW_MS: u64 = 3_000;

/// The work that a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    LogWrite,
    Apply,
    EpochWrite,
}

/// The oldest unfinished work of one stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    pub stage: Stage,
    pub ms: u64,
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let work = match self.stage {
            Stage::LogWrite => "a Raft log write",
            Stage::Apply => "applying committed entries",
            Stage::EpochWrite => "persisting a new epoch",
        };
        write!(f, "stalled: {work} has been pending for {:.1} s", self.ms as f64 / 1e3)
    }
}

/// Times writes that complete in the order in which they began. Clones share it.
#[derive(Clone, Default)]
pub struct WriteTimer(Arc<Mutex<Writes>>);

#[derive(Default)]
struct Writes {
    /// Start time of each pending write.
    pending: VecDeque<u64>,
    slowest_ms: u64,
}

/// Ends a write when it is dropped.
#[must_use]
pub struct PendingWrite(WriteTimer);

impl WriteTimer {
    pub fn begin(&self) -> PendingWrite {
        let now_ms = env::boot_ms();
        self.0.lock().pending.push_back(now_ms);
        PendingWrite(self.clone())
    }

    pub(super) fn delay(&self, stage: Stage, now_ms: u64) -> Option<Delay> {
        let since_ms = *self.0.lock().pending.front()?;
        Some(Delay { stage, ms: now_ms.saturating_sub(since_ms) })
    }

    /// The latency of the slowest write that has completed since the last call.
    pub(super) fn take_slowest_ms(&self) -> u64 {
        std::mem::take(&mut self.0.lock().slowest_ms)
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let now_ms = env::boot_ms();
        let mut writes = self.0.0.lock();
        if let Some(since_ms) = writes.pending.pop_front() {
            writes.slowest_ms = writes.slowest_ms.max(now_ms.saturating_sub(since_ms));
        }
    }
}

/// Derives the delay of `apply` from samples of the commit index, so `apply` itself takes no part in it.
#[derive(Default)]
pub(super) struct ApplyLag {
    /// When each commit index that is not applied yet was first seen.
    commits: VecDeque<(u64, LogIndex)>,
}

impl ApplyLag {
    /// Beyond this many samples, the delay of later entries is underestimated.
    const MAX_SAMPLES: usize = 1_024;

    pub fn sample(&mut self, now_ms: u64, committed: LogIndex, applied: LogIndex) -> Option<Delay> {
        if self.commits.len() < Self::MAX_SAMPLES
            && self.commits.back().is_none_or(|(_, last)| *last < committed)
        {
            self.commits.push_back((now_ms, committed));
        }
        self.commits.retain(|(_, index)| *index > applied);
        let (since_ms, _) = self.commits.front()?;
        Some(Delay { stage: Stage::Apply, ms: now_ms.saturating_sub(*since_ms) })
    }
}

/// The longest delay within [`PEAK_WINDOW_MS`].
#[derive(Default)]
pub(super) struct Peak(VecDeque<(u64, u64)>);

impl Peak {
    pub fn record(&mut self, now_ms: u64, delay_ms: u64) {
        self.0.retain(|(at_ms, _)| at_ms + PEAK_WINDOW_MS > now_ms);
        self.0.push_back((now_ms, delay_ms));
    }

    pub fn ms(&self) -> u64 {
        self.0.iter().map(|(_, delay_ms)| *delay_ms).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apply_lag_is_the_age_of_the_oldest_unapplied_commit() {
        let mut lag = ApplyLag::default();
        let mut sample =
            |now_ms, committed, applied| lag.sample(now_ms, committed, applied).map(|delay| delay.ms);
        assert_eq!(sample(0, 10, 10), None);
        assert_eq!(sample(9_000, 20, 10), Some(0), "idle time does not count");
        assert_eq!(sample(9_500, 30, 19), Some(500));
        assert_eq!(sample(10_500, 40, 25), Some(1_000), "slow progress counts");
        assert_eq!(sample(11_000, 40, 40), None);
    }

    #[test]
    fn the_oldest_pending_write_determines_the_delay() {
        let timer = WriteTimer::default();
        let oldest = || timer.delay(Stage::LogWrite, 1_000).map(|delay| delay.ms);
        let (first, second) = (timer.begin(), timer.begin());
        timer.0.lock().pending = [100, 400].into();
        assert_eq!(oldest(), Some(900));
        drop(first);
        assert_eq!(oldest(), Some(600));
        drop(second);
        assert_eq!(oldest(), None);
    }

    #[test]
    fn a_peak_expires() {
        let mut peak = Peak::default();
        peak.record(0, 700);
        peak.record(PEAK_WINDOW_MS - 1, 5);
        assert_eq!(peak.ms(), 700);
        peak.record(PEAK_WINDOW_MS, 0);
        assert_eq!(peak.ms(), 5);
    }
}
