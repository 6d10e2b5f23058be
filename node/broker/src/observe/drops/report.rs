//! Turns the drop counters into rate-limited log lines and alarms. A background task polls them, because a message may
//! be dropped under a connection's lock, where nothing may be written.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use state::DropReason;

use super::Discarded;
use super::history::truncated;

/// Each reason gets at most one log line in this time, milliseconds.
const LOG_INTERVAL_MS: u64 = 10_000;
/// A burst ends after this time without a drop, milliseconds.
const BURST_TIMEOUT_MS: u64 = 300_000;

/// The drops of one reason since its last log line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LogLine {
    count: u64,
    /// The client and the topic of one of them.
    client: Option<String>,
    topic: Option<String>,
}

impl LogLine {
    pub(super) fn write(&self, reason: DropReason) {
        let (count, why) = (self.count, reason.description());
        let client = self.client.as_ref().map(tracing::field::debug);
        let topic = self.topic.as_ref().map(tracing::field::debug);
        if reason.is_expected() {
            tracing::info!(reason = reason.name(), count, client, topic, "messages dropped: {why}");
        } else {
            tracing::warn!(reason = reason.name(), count, client, topic, "messages dropped: {why}");
        }
    }
}

#[derive(Default)]
struct Progress {
    /// The counter at the last poll.
    total: u64,
    pending: LogLine,
    next_line_ms: u64,
    burst: u64,
    burst_ends_ms: u64,
}

#[derive(Default)]
struct PerReason {
    /// Keeps all drops but the first of each log line away from the lock.
    has_sample: AtomicBool,
    progress: Mutex<Progress>,
}

#[derive(Default)]
pub(super) struct Reporter([PerReason; DropReason::ALL.len()]);

impl Reporter {
    /// Offers a drop as the example in the next log line.
    pub(super) fn sample(&self, discarded: &Discarded<'_>) {
        let PerReason { has_sample, progress } = &self.0[discarded.reason as usize];
        if has_sample.load(Ordering::Relaxed) {
            return;
        }
        let owned = |name| truncated(name).to_owned();
        let mut progress = progress.lock();
        progress.pending.client = Some(discarded.client).filter(|client| !client.is_empty()).map(owned);
        progress.pending.topic = discarded.topic.map(owned);
        has_sample.store(true, Ordering::Relaxed);
    }

    /// Takes the current value of a counter. Returns the log line, if one is due.
    pub(super) fn poll(&self, reason: DropReason, total: u64, now_ms: u64) -> Option<LogLine> {
        let PerReason { has_sample, progress } = &self.0[reason as usize];
        let mut progress = progress.lock();
        let new = total.saturating_sub(progress.total);
        if new > 0 {
            progress.total = total;
            progress.pending.count += new;
            progress.burst = new + if now_ms < progress.burst_ends_ms { progress.burst } else { 0 };
            progress.burst_ends_ms = now_ms + BURST_TIMEOUT_MS;
        }
        if progress.pending.count == 0 || now_ms < progress.next_line_ms {
            return None;
        }
        progress.next_line_ms = now_ms + LOG_INTERVAL_MS;
        has_sample.store(false, Ordering::Relaxed);
        Some(std::mem::take(&mut progress.pending))
    }

    pub(super) fn burst(&self, reason: DropReason, now_ms: u64) -> u64 {
        let progress = self.0[reason as usize].progress.lock();
        if now_ms < progress.burst_ends_ms { progress.burst } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::super::DropStage;
    use super::*;

    const DENIED: DropReason = DropReason::Denied;

    #[test]
    fn log_lines_are_rate_limited_and_add_up_to_the_counter() {
        let reporter = Reporter::default();
        let sample = |client| reporter.sample(&Discarded::new(client, DropStage::Publish, DENIED, None));
        let line = |count, client: &str| Some(LogLine { count, client: Some(client.into()), topic: None });
        assert_eq!(reporter.poll(DENIED, 0, 0), None);
        sample("a");
        assert_eq!(reporter.poll(DENIED, 1, 50), line(1, "a"));
        sample("b");
        sample("c");
        assert_eq!(reporter.poll(DENIED, 3, 100), None);
        assert_eq!(reporter.poll(DENIED, 3, 50 + LOG_INTERVAL_MS), line(2, "b"), "the tail of a burst");
        assert_eq!(reporter.poll(DENIED, 3, 10 * LOG_INTERVAL_MS), None);
    }

    #[test]
    fn a_burst_ends_after_a_quiet_period() {
        let reporter = Reporter::default();
        reporter.poll(DENIED, 2, 0);
        reporter.poll(DENIED, 5, 1_000);
        assert_eq!(reporter.burst(DENIED, 999 + BURST_TIMEOUT_MS), 5);
        assert_eq!(reporter.burst(DropReason::QueueFull, 1_000), 0);
        assert_eq!(reporter.burst(DENIED, 1_000 + BURST_TIMEOUT_MS), 0);
        reporter.poll(DENIED, 6, 2 * BURST_TIMEOUT_MS);
        assert_eq!(reporter.burst(DENIED, 2 * BURST_TIMEOUT_MS), 1);
    }
}
