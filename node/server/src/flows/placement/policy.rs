//! Decides whether a stalled flow moves, and where to.
//!
//! A move resends the rows in flight, so a flow moves only to a node that passes a connection check. If the reader fails
//! the same check, it moves at once. Otherwise the target may still be refusing this node only, which nothing but a *trial*
//! on another node can show. Trials back off exponentially, so that a target that fails for all causes few moves.

use std::time::Duration;

use flows::{Stall, StallCause};
use state::{Epoch, FlowPlacement, NodeId};
use tokio::time::sleep;

const CHECK_BACKOFF_MIN: Duration = Duration::from_secs(2);
const CHECK_BACKOFF_MAX: Duration = Duration::from_secs(15);
/// Leaves the error policy time to isolate a bad row first.
const FAILED_TRIAL_DELAY: Duration = Duration::from_secs(20);
/// A target that accepts connections and reports an outage is rarely reporting it to one node only.
const UNAVAILABLE_TRIAL_DELAY: Duration = Duration::from_secs(120);
const TRIAL_DELAY_MAX: Duration = Duration::from_secs(1_800);
/// The backoff of trials starts over once a flow has not moved for this long.
const TRIAL_RESET_INTERVAL_MS: u64 = 3_600_000;

/// One flow, as its reader sees it.
pub(super) trait Reader {
    /// `None`: the flow makes progress, or this node is no longer its reader.
    fn stall(&self) -> Option<Stall>;

    /// The flow's last move.
    fn placement(&self) -> Option<FlowPlacement>;

    fn clock_ms(&self) -> u64;

    fn can_connect(&self) -> impl Future<Output = bool> + Send;

    /// Another node that can connect.
    fn find_candidate(&self) -> impl Future<Output = Option<(NodeId, Epoch)>> + Send;
}

/// Waits until the flow should move. `None`: the stall has ended first.
pub(super) async fn next_placement(reader: &impl Reader) -> Option<FlowPlacement> {
    let mut backoff = CHECK_BACKOFF_MIN;
    loop {
        let trials = recent_trials(reader);
        let is_trial = until_trial(reader.stall()?, trials) == Some(Duration::ZERO);
        if (is_trial || !reader.can_connect().await)
            && let Some((node, epoch)) = reader.find_candidate().await
            // The target may have recovered for all nodes between the two checks.
            && (is_trial || !reader.can_connect().await)
        {
            reader.stall()?;
            let trials = trials.saturating_add(u32::from(is_trial));
            return Some(FlowPlacement { node, epoch, trials, moved_ms: reader.clock_ms() });
        }
        let pause = match until_trial(reader.stall()?, trials) {
            Some(remaining) if !is_trial => remaining.min(backoff),
            _ => backoff,
        };
        sleep(pause).await;
        backoff = CHECK_BACKOFF_MAX.min(2 * backoff);
    }
}

fn recent_trials(reader: &impl Reader) -> u32 {
    match reader.placement() {
        Some(last) if reader.clock_ms().saturating_sub(last.moved_ms) < TRIAL_RESET_INTERVAL_MS => {
            last.trials
        }
        _ => 0,
    }
}

/// The time until the next trial. `None`: this kind of stall gets none.
fn until_trial(stall: Stall, trials: u32) -> Option<Duration> {
    let first = match stall.cause {
        StallCause::Failed => FAILED_TRIAL_DELAY,
        StallCause::Unavailable => UNAVAILABLE_TRIAL_DELAY,
        StallCause::Unanswered | StallCause::Throttled => return None,
    };
    let delay = first.saturating_mul(2u32.saturating_pow(trials)).min(TRIAL_DELAY_MAX);
    Some(delay.saturating_sub(stall.duration))
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;
    use util::env::{self, Instant};

    use super::*;

    const NEVER: u64 = u64::MAX;
    const CHECK_TIME: Duration = Duration::from_secs(1);

    /// A flow that stalls on every node that it gets to.
    struct Stalled {
        began: Instant,
        cause: StallCause,
        /// The second from which the reader passes its checks.
        reader_connects_s: u64,
        peer_connects_s: u64,
        placement: Option<FlowPlacement>,
    }

    impl Stalled {
        async fn check(&self, passes_from_s: u64) -> bool {
            sleep(CHECK_TIME).await;
            self.began.elapsed().as_secs() >= passes_from_s
        }
    }

    impl Reader for Stalled {
        fn stall(&self) -> Option<Stall> {
            let duration =
                Duration::from_millis(self.clock_ms() - self.placement.map_or(0, |last| last.moved_ms));
            Some(Stall { duration, cause: self.cause })
        }

        fn placement(&self) -> Option<FlowPlacement> {
            self.placement
        }

        fn clock_ms(&self) -> u64 {
            self.began.elapsed().as_millis() as u64
        }

        async fn can_connect(&self) -> bool {
            self.check(self.reader_connects_s).await
        }

        async fn find_candidate(&self) -> Option<(NodeId, Epoch)> {
            self.check(self.peer_connects_s).await.then_some((2, 1))
        }
    }

    /// The seconds at which the flow moves within the first `within_s`.
    async fn moves(
        cause: StallCause,
        reader_connects_s: u64,
        peer_connects_s: u64,
        within_s: u64,
    ) -> Vec<u64> {
        let mut flow =
            Stalled { began: env::now(), cause, reader_connects_s, peer_connects_s, placement: None };
        let mut moves = Vec::new();
        let moving = async {
            while let Some(placement) = next_placement(&flow).await {
                moves.push(placement.moved_ms / 1_000);
                flow.placement = Some(placement);
            }
        };
        timeout(Duration::from_secs(within_s), moving).await.expect_err("the stall never ends");
        moves
    }

    #[tokio::test(start_paused = true)]
    async fn a_flow_leaves_a_node_that_cannot_connect_once_another_can() {
        assert_eq!(moves(StallCause::Unanswered, NEVER, 0, 4).await, [3]);
        let later = moves(StallCause::Unanswered, NEVER, 600, 700).await;
        assert!((600..=620).contains(&later[0]), "{later:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flow_stays_while_no_node_can_connect() {
        for cause in [StallCause::Unanswered, StallCause::Unavailable, StallCause::Failed] {
            assert!(moves(cause, NEVER, NEVER, 7_200).await.is_empty(), "{cause:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flow_stays_when_the_target_recovers_for_all() {
        for recovers_s in 0..60 {
            assert!(
                moves(StallCause::Unavailable, recovers_s, recovers_s, 100).await.is_empty(),
                "{recovers_s}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_or_throttling_target_causes_no_trial() {
        for cause in [StallCause::Unanswered, StallCause::Throttled] {
            assert!(moves(cause, 0, 0, 7_200).await.is_empty(), "{cause:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn trials_back_off_and_never_end() {
        let moves = moves(StallCause::Failed, 0, 0, 4 * 3_600).await;
        assert!((20..=22).contains(&moves[0]) && (60..=65).contains(&moves[1]), "{moves:?}");
        assert!((12..=14).contains(&moves.len()), "{moves:?}");
    }
}
