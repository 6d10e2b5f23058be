//! Messages that flows have lost because there was no room: they are counted, and dead letters tell of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use util::env;
use util::rate_limit::RateLimit;

use super::{Consumer, Flows, Remote, Running};
use crate::publish::letter_of_loss;

/// A flow that drops messages tells of it this often.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// The log hears of dropped messages less often, since many flows may drop some.
const LOG_EVERY_MS: u64 = 10_000;
/// How often to check what queues in the cluster have lost.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const QUEUE_FULL: &str = "the queue in the cluster is full";

impl Flows {
    /// Counts what queues in the cluster lose. Their workers cannot: they wait while a target is away, and that is when
    /// queues become full.
    pub(super) async fn count_losses(self: Arc<Self>) {
        let waits_in_cluster =
            |running: &&Running| matches!(running.consumer, Some(Consumer { remote: Remote::Queue(_), .. }));
        loop {
            sleep(LOSS_CHECK_INTERVAL).await;
            let running = self.running.read();
            let flows: Vec<_> =
                running.values().filter(waits_in_cluster).map(|running| running.flow.clone()).collect();
            drop(running);
            for flow in flows {
                let dropped = self.cluster.dropped(&flow.name);
                if dropped > 0 {
                    flow.counters.dropped(dropped, QUEUE_FULL);
                }
            }
        }
    }

    /// Posts a dead letter a second for each flow that drops messages.
    pub(super) async fn tell_of_drops(self: Arc<Self>) {
        let lines = RateLimit::new(LOG_EVERY_MS);
        loop {
            self.drops.notified().await;
            let untold = |running: &Running| {
                let (dropped, why) = running.flow.counters.take_untold()?;
                Some((running.flow.clone(), running.plan.borrow().dead_letters(), dropped, why))
            };
            let all: Vec<_> = self.running.read().values().filter_map(untold).collect();
            for (flow, topic, dropped, why) in all {
                if let Some(suppressed) = lines.permit() {
                    tracing::warn!(flow = %flow.name, dropped, %why, suppressed, "a flow has dropped messages");
                }
                let letter = letter_of_loss(&flow.name, &flow.client_id, &topic, why, dropped);
                // Not awaited: other flows have dropped messages too.
                drop(env::spawn(self.publish.publish(letter)));
            }
            sleep(TELL_EVERY).await;
        }
    }
}
