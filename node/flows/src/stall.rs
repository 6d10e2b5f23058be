//! Detects that a flow makes no progress at its target or its source.

use std::time::Duration;

use connectors::{Outage, Outcome, Report};
use parking_lot::Mutex;
use util::env::{self, Instant};

/// Time without progress after which a flow counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A flow that has work, and makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub duration: Duration,
    pub cause: StallCause,
}

/// The result of the last request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StallCause {
    /// No request has failed yet: one is slow, or hangs.
    #[default]
    Unanswered,
    /// The target has asked for a pause.
    Throttled,
    /// An outage of the target, or any error of the source.
    Unavailable,
    /// An error that may be the fault of the row, the target or this node.
    Failed,
}

/// Watches the requests to one remote system.
#[derive(Default)]
pub(crate) struct StallMonitor(Mutex<Activity>);

#[derive(Default)]
struct Activity {
    in_flight: usize,
    /// The start of the time with work and without progress.
    since: Option<Instant>,
    cause: StallCause,
}

/// A request in flight. Dropping it without a result cancels it.
pub(crate) struct Request<'a>(&'a StallMonitor);

impl StallMonitor {
    pub fn begin(&self) -> Request<'_> {
        let mut activity = self.0.lock();
        activity.in_flight += 1;
        activity.since.get_or_insert_with(env::now);
        Request(self)
    }

    /// Forgets the failures so far.
    pub fn reset(&self) {
        let mut activity = self.0.lock();
        activity.cause = StallCause::Unanswered;
        activity.since = (activity.in_flight > 0).then(env::now);
    }

    pub fn stall(&self) -> Option<Stall> {
        let activity = self.0.lock();
        let duration = env::now().saturating_duration_since(activity.since?);
        (duration >= STALL_TIMEOUT).then_some(Stall { duration, cause: activity.cause })
    }
}

impl Request<'_> {
    pub fn succeed(self) {
        self.0.reset();
    }

    pub fn fail(self, cause: StallCause) {
        self.0.0.lock().cause = cause;
    }

    pub fn finish(self, report: &Report) {
        let is_settled = |outcome: &Outcome| matches!(outcome, Outcome::Delivered | Outcome::Rejected(_));
        if report.error().is_none() || report.outcomes.iter().any(is_settled) {
            return self.succeed();
        }
        self.fail(match &report.outage {
            Some(Outage { retry_after: Some(_), .. }) => StallCause::Throttled,
            Some(_) => StallCause::Unavailable,
            None => StallCause::Failed,
        });
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let mut activity = self.0.0.lock();
        activity.in_flight -= 1;
        if activity.in_flight == 0 && activity.cause == StallCause::Unanswered {
            activity.since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    async fn cause_after_timeout(monitor: &StallMonitor) -> Option<StallCause> {
        sleep(STALL_TIMEOUT).await;
        monitor.stall().map(|stall| stall.cause)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_lasts_from_the_first_failure_until_a_row_is_delivered() {
        let monitor = StallMonitor::default();
        let mut failed = Report::new(2);
        failed.fail([1], "403");
        let mut partial = failed.clone();
        partial.deliver(0..1);
        for (report, expected) in [
            (Report::new(1).unavailable("refused", None), Some(StallCause::Unavailable)),
            (Report::new(1).unavailable("429", Some(STALL_TIMEOUT)), Some(StallCause::Throttled)),
            (failed, Some(StallCause::Failed)),
            (partial, None),
        ] {
            monitor.begin().finish(&report);
            assert_eq!(cause_after_timeout(&monitor).await, expected, "{report:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_request_is_a_stall_only_while_no_other_succeeds() {
        let monitor = StallMonitor::default();
        let hanging = monitor.begin();
        assert_eq!(cause_after_timeout(&monitor).await, Some(StallCause::Unanswered));
        monitor.begin().succeed();
        assert_eq!(monitor.stall(), None);
        assert_eq!(cause_after_timeout(&monitor).await, Some(StallCause::Unanswered));
        drop(hanging);
        assert_eq!(cause_after_timeout(&monitor).await, None);
    }
}
