//! Compares this node's wall clock with those of the other members.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use cluster::raft;
use tokio::sync::watch;
use tracing::{info, warn};

use super::member::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Far more than any working time synchronization leaves, milliseconds.
const MAX_SKEW_MS: u64 = 2_000;

/// How far this node's wall clock is from the cluster's median.
#[derive(Debug, Default)]
pub struct ClockSkew(AtomicI64);

impl ClockSkew {
    /// Milliseconds; positive if this node is ahead. Round-trip time can make it smaller, but never larger.
    pub fn ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// The problem to report to operators, if there is one.
    pub fn trouble(&self) -> Option<String> {
        describe(self.ms())
    }
}

fn describe(skew_ms: i64) -> Option<String> {
    let seconds = skew_ms.unsigned_abs() as f64 / 1e3;
    let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
    (skew_ms.unsigned_abs() > MAX_SKEW_MS)
        .then(|| format!("its clock is {seconds:.1} s {direction} the other nodes"))
}

/// The median of this node's offsets from all clocks, its own included. `bounds_ms` has the bounds for each peer. In a
/// tie, such as between two nodes, nothing shows which side is right, so both report the difference.
fn median_offset_ms(bounds_ms: &[RangeInclusive<i64>]) -> i64 {
    let least = bounds_ms.iter().map(|bounds| 0.max(*bounds.start()).min(*bounds.end()));
    let mut offsets: Vec<i64> = least.chain([0]).collect();
    offsets.sort_unstable();
    let lower = offsets[(offsets.len() - 1) / 2];
    let upper = offsets[offsets.len() / 2];
    if lower.unsigned_abs() > upper.unsigned_abs() { lower } else { upper }
}

/// Measures the skew until `stop`.
pub(super) async fn watch(skew: Arc<ClockSkew>, member: Arc<Member>, mut stop: watch::Receiver<bool>) {
    loop {
        let skew_ms = median_offset_ms(&raft::clock_offsets_ms(&member.channels).await);
        let before_ms = skew.0.swap(skew_ms, Ordering::Relaxed);
        match (describe(before_ms), describe(skew_ms)) {
            (None, Some(trouble)) => warn!("check this node's time synchronization: {trouble}"),
            (Some(_), None) => info!("this node's clock agrees with the other nodes again"),
            _ => {}
        }
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_disagrees_with_the_majority_is_skewed() {
        for (offsets_ms, expected_ms) in [
            (&[][..], 0),
            (&[-9_000], -9_000),
            (&[9_000, 9_010], 9_000),
            (&[-9_000, 3], 0),
            (&[-9_000, 9_000], 0),
            (&[0, 0, 9_000], 0),
            (&[0, 0, 9_000, 9_000], 0),
            (&[0, -9_000, -9_000, -9_000], -9_000),
        ] {
            let bounds: Vec<_> = offsets_ms.iter().map(|ms| *ms..=*ms).collect();
            assert_eq!(median_offset_ms(&bounds), expected_ms, "{offsets_ms:?}");
        }
    }

    #[test]
    fn round_trip_time_is_not_mistaken_for_skew() {
        assert_eq!(median_offset_ms(&[-10..=5_000, -5_000..=10]), 0);
        assert_eq!(median_offset_ms(&[1_900..=2_800, 1_900..=2_800]), 1_900);
        assert_eq!(median_offset_ms(&[-2_800..=-2_100, -2_800..=-2_100]), -2_100);
        assert!(describe(1_900).is_none() && describe(-2_100).is_some());
    }
}
