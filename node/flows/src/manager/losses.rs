//! Watches the flows' queues in the cluster, and reports the messages that flows have lost.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use util::env;
use util::rate_limit::RateLimit;

use super::{Flows, Running};
use crate::publish::letter_of_loss;

/// A flow that drops messages tells of it this often.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// The log hears of dropped messages less often, since many flows may drop some.
const LOG_EVERY_MS: u64 = 10_000;
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const QUEUE_FULL: &str = "the flow's replicated queue is full";

impl Flows {
    /// Starts a worker for each queue that has messages: redriven or handed over, or of an earlier guarantee. Also counts
    /// what queues lose. Their workers cannot: they wait while a target is down, which is when queues become full.
    pub(super) async fn watch_cluster(self: Arc<Self>) {
        loop {
            sleep(WATCH_INTERVAL).await;
            let of = |running: &Running| (running.flow.clone(), running.cluster_worker.is_some());
            let flows: Vec<_> = self.running.read().values().map(of).collect();
            let cluster = &self.services.cluster;
            for (flow, is_read) in flows {
                flow.queue.retire_tenants(|tenant| self.services.publish.tenant_retired_ms(tenant));
                if is_read {
                    let dropped = cluster.dropped(&flow.name);
                    if dropped > 0 {
                        flow.counters.dropped(dropped, QUEUE_FULL);
                    }
                } else if cluster.has_backlog(&flow.name)
                    && let Some(running) = self.running.write().get_mut(&flow.name)
                {
                    self.read_cluster_queue(running);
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
                let letter = letter_of_loss(&flow.name, &flow.client_id, &topic, &why, dropped);
                // Not awaited: other flows have dropped messages too.
                drop(env::spawn(self.services.publish.publish(letter)));
            }
            sleep(TELL_EVERY).await;
        }
    }
}
