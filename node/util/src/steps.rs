//! Keeps long work, such as a costly log entry, from blocking heartbeats, votes and leases, which share its runtime.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::env::{self, Instant};

/// Well below the election timeout, but above a usual preemption: a hand-off costs a thread and its caches.
const HAND_OFF_AFTER: Duration = Duration::from_millis(40);

/// Repeats `step` on this thread until it breaks. Once the work that `began` then has taken too long, another thread takes
/// over the runtime's other tasks. A simulation has none.
pub fn run_steps<T>(began: Instant, mut step: impl FnMut() -> ControlFlow<T>) -> T {
    let mut run_until = |is_over: &dyn Fn() -> bool| loop {
        let result = step().break_value();
        if result.is_some() || is_over() {
            break result;
        }
    };
    let has_threads =
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    run_until(&|| env::now() >= began + HAND_OFF_AFTER && has_threads())
        .or_else(|| tokio::task::block_in_place(|| run_until(&|| false)))
        .expect("only a result ends the second run")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_of_the_only_worker_run_during_long_work() {
        let apply = tokio::spawn(async {
            let (began, heartbeat) = (env::now(), tokio::spawn(tokio::task::yield_now()));
            run_steps(began, || {
                assert!(began.elapsed() < Duration::from_secs(30), "the heartbeat is blocked");
                if heartbeat.is_finished() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            assert!(began.elapsed() >= HAND_OFF_AFTER, "short work needs no other thread");
        });
        apply.await.expect("no panic");
    }
}
