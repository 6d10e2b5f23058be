//! The results of one fault, their targets, and their tables in `docs/benchmarks/resilience.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Fault;
use super::requests::Request;
use crate::report::{Table, seconds, thousands};

/// The target for every request on a healthy node.
pub const WAIT_MAX: Duration = Duration::from_secs(5);

/// Some request is always in flight when the fault ends. It counts as unanswered if it is older than this.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(2);

/// The cell for something that is not measured with a fault.
const NOT_APPLICABLE: &str = "–";

/// The longest wait for one kind of request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wait {
    time: Duration,
    /// A request was still unanswered when the fault ended.
    is_lower_bound: bool,
}

impl Wait {
    /// `times` are when each request was sent and answered. An answer after the fault does not count, since healing
    /// may have caused it.
    pub(super) fn longest(times: &[(Instant, Instant)], fault: &Range<Instant>, scheduled: Duration) -> Self {
        let mut longest = Wait::default();
        for &(asked, answered) in times {
            if answered < fault.start || asked > fault.end {
                continue;
            }
            let time = (answered.min(fault.end) - asked).saturating_sub(scheduled);
            longest.time = longest.time.max(time);
            longest.is_lower_bound |= answered > fault.end && time > IN_FLIGHT_MAX;
        }
        longest
    }

    fn misses_target(self) -> bool {
        self.is_lower_bound || self.time > WAIT_MAX
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relation = if self.is_lower_bound { "≥ " } else { "" };
        let emphasis = if self.misses_target() { "**" } else { "" };
        write!(f, "{emphasis}{relation}{:.2}{emphasis}", self.time.as_secs_f64())
    }
}

/// The verdict of the checked load.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Deliveries {
    acknowledged: u64,
    /// Includes the messages whose delivery could not be verified.
    lost: u64,
    other_violations: u64,
}

impl Deliveries {
    /// # Panics
    /// When the report lacks a counter, which must not pass for zero.
    pub(super) fn from_report(report: &Value) -> Self {
        let count =
            |value: &Value| value.as_u64().unwrap_or_else(|| panic!("a counter is missing: {report}"));
        let lost = count(&report["violations"]["lost"]);
        let violations: u64 =
            report["violations"].as_object().into_iter().flatten().map(|(_, n)| count(n)).sum();
        Deliveries {
            acknowledged: count(&report["acknowledged"]),
            lost: lost + count(&report["undecided"]),
            other_violations: violations - lost,
        }
    }
}

/// All measurements for one fault. Times count from its injection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub(super) fault: Fault,
    pub(super) duration: Duration,
    pub(super) waits: BTreeMap<Request, Wait>,
    /// Attempts that were refused, timed out or lost their connection.
    pub(super) retries: u64,
    /// Only measured for a hung disk.
    pub(super) apply_stalled: Option<Duration>,
    /// `None` if the sick node was ready when the fault ended.
    pub(super) unready: Option<Duration>,
    /// Whether a healthy node was the leader when the fault ended.
    pub(super) is_replaced: bool,
    /// Whether all nodes became ready after the fault.
    pub(super) has_recovered: bool,
    pub(super) deliveries: Deliveries,
}

impl Outcome {
    /// The targets that were missed.
    pub fn failures(&self) -> Vec<String> {
        let slow = self.waits.iter().filter(|(_, wait)| wait.misses_target());
        let slow: Vec<String> = slow.map(|(request, _)| request.to_string()).collect();
        let Deliveries { acknowledged, lost, other_violations } = self.deliveries;
        let checks = [
            (!slow.is_empty(), format!("unanswered or slower than {WAIT_MAX:?}: {}", slow.join(", "))),
            (self.unready.is_none(), "the sick node stayed ready".to_owned()),
            (!self.has_recovered, "a node stayed unready after the fault".to_owned()),
            (acknowledged == 0, "the checked load had no acknowledgement".to_owned()),
            (lost > 0, format!("{lost} acknowledged messages were lost")),
            (other_violations > 0, format!("{other_violations} other violations")),
            (
                self.fault == Fault::HungDisk && self.apply_stalled.is_none(),
                "`apply` did not stall, so the row does not show this fault".to_owned(),
            ),
        ];
        let failed = checks.into_iter().filter(|(has_failed, _)| *has_failed);
        failed.map(|(_, failure)| format!("{}: {failure}", self.fault)).collect()
    }
}

/// A table of the waits and one of the other results, each with a row per fault.
pub fn tables(all: &[Outcome]) -> String {
    let mut waits = Table::new("longest wait (s)", Request::ALL);
    let mut effects = Table::new(
        "",
        [
            "fault lasted",
            "`apply` stalled after",
            "unready after",
            "leader replaced",
            "retries",
            "acknowledged",
            "**lost**",
            "**other violations**",
        ],
    );
    for outcome in all {
        let wait = |request| outcome.waits.get(&request).map_or(NOT_APPLICABLE.to_owned(), Wait::to_string);
        waits.row(outcome.fault, Request::ALL.map(wait));
        effects.row(
            outcome.fault,
            [
                seconds(outcome.duration),
                outcome.apply_stalled.map_or(NOT_APPLICABLE.to_owned(), seconds),
                outcome.unready.map_or_else(|| format!("**≥ {}**", seconds(outcome.duration)), seconds),
                if outcome.is_replaced { "yes" } else { "no" }.to_owned(),
                thousands(outcome.retries),
                thousands(outcome.deliveries.acknowledged),
                thousands(outcome.deliveries.lost),
                thousands(outcome.deliveries.other_violations),
            ],
        );
    }
    format!("{waits}\n{effects}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::report::unpadded;

    /// The longest wait during a fault from 10 s to 20 s.
    fn longest(times_s: &[(u64, u64)], scheduled_s: u64) -> Wait {
        let origin = Instant::now();
        let at = |seconds| origin + Duration::from_secs(seconds);
        let times: Vec<_> = times_s.iter().map(|&(asked, answered)| (at(asked), at(answered))).collect();
        Wait::longest(&times, &(at(10)..at(20)), Duration::from_secs(scheduled_s))
    }

    #[test]
    fn only_waits_during_the_fault_count_and_exclude_the_scheduled_delay() {
        let times = [(0, 9), (9, 13), (19, 29), (21, 40)];
        assert_eq!(longest(&times, 0).to_string(), "4.00");
        assert_eq!(longest(&times, 1).to_string(), "3.00");
        assert_eq!(longest(&[(10, 16)], 0).to_string(), "**6.00**");
    }

    #[test]
    fn a_request_that_outlasts_the_fault_makes_a_lower_bound() {
        assert_eq!(longest(&[(10, 11), (11, 25)], 0).to_string(), "**≥ 9.00**");
        assert_eq!(longest(&[(10, 14), (17, 25)], 0).to_string(), "**≥ 4.00**");
    }

    #[test]
    fn unanswered_requests_losses_and_a_ready_node_are_shown_and_fail() {
        let report =
            json!({ "acknowledged": 9, "undecided": 1, "violations": { "lost": 2, "reordered": 4 } });
        let outcome = Outcome {
            fault: Fault::BlockedPort,
            duration: Duration::from_secs(10),
            waits: [
                (Request::Connect, longest(&[(11, 25)], 0)),
                (Request::Subscribe, longest(&[(11, 12)], 0)),
            ]
            .into(),
            retries: 7,
            apply_stalled: None,
            unready: None,
            is_replaced: false,
            has_recovered: true,
            deliveries: Deliveries::from_report(&report),
        };
        assert_eq!(outcome.failures().len(), 4, "{:?}", outcome.failures());
        let saved = serde_json::from_str(&json!(outcome).to_string()).expect("it round-trips");
        let page = unpadded(&tables(&[saved]));
        assert!(page.contains("| blocked port | **≥ 9.00** | 1.00 | – |"), "{page}");
        assert!(page.contains("| 10.00 s | – | **≥ 10.00 s** | no | 7 | 9 | 3 | 4 |"), "{page}");
    }
}
