//! Drops the oldest messages of the flows with `drop-oldest`. `apply` cannot: only the store knows their sizes.
//!
//! Trimming lags behind publishers, so these queues have no limit in the state, and the disk budget does not refuse them.

mod allowance;
mod latest;
mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqtt::tenant;
use state::{FeedId, flow_queue};
use tracing::warn;
use util::rate_limit::RateLimit;

use self::allowance::DiskAllowances;
use self::queue::{Limit, QueueTrimmer};
use super::queues::Queues;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval while no flow drops its oldest messages.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
const WARNING_INTERVAL_MS: u64 = 60_000;
/// A queue keeps this fraction of `flows.buffer_bytes` free for what arrives while it is being trimmed.
const HEADROOM_DIVISOR: u64 = 4;
/// Nodes other than the reader allow this fraction more, so they trim only if their disk is smaller.
const FOLLOWER_MARGIN_DIVISOR: u64 = 4;

/// Never returns.
pub(super) async fn run(queues: &Queues, buffer_bytes: u64) {
    let broker = &queues.0.broker;
    let warnings = RateLimit::new(WARNING_INTERVAL_MS);
    let mut trimmers = BTreeMap::<FeedId, QueueTrimmer>::new();
    loop {
        let flows = queues.dropping_flows();
        let allowances = if flows.is_empty() {
            DiskAllowances::default()
        } else {
            DiskAllowances::measure(broker, |flow| flows.contains_key(flow))
        };
        let mut previous = std::mem::take(&mut trimmers);
        let mut exempt = BTreeSet::new();
        let mut has_advanced = false;
        for (flow, (flow_id, policy)) in &flows {
            let Some(queue) = broker.state().work_queues().freeze(&flow_queue(flow)) else { continue };
            let disk_bytes = allowances.of_flow(flow);
            let limit = if queues.is_reader(flow) {
                Limit { message_bytes: buffer_bytes - buffer_bytes / HEADROOM_DIVISOR, disk_bytes }
            } else {
                Limit {
                    message_bytes: u64::MAX,
                    disk_bytes: disk_bytes.saturating_add(disk_bytes / FOLLOWER_MARGIN_DIVISOR),
                }
            };
            let create = || QueueTrimmer::new(broker.clone(), flow.clone(), *flow_id, buffer_bytes);
            let mut trimmer = previous.remove(&queue.feed).unwrap_or_else(create);
            match trimmer.trim(&queue, limit, *policy).await {
                Ok(removed) => {
                    has_advanced |= removed > 0;
                    // A tenant's burst must not take the store to its hard limit, which refuses everybody.
                    if tenant::split_name(flow).is_none() {
                        exempt.insert(queue.feed);
                    }
                }
                Err(error) => {
                    if warnings.permit().is_some() {
                        warn!(%flow, %error, "cannot drop a flow's oldest messages; retrying");
                    }
                }
            }
            trimmers.insert(queue.feed, trimmer);
            tokio::task::coop::consume_budget().await;
        }
        drop(previous);
        broker.backlogs.set_self_trimming(exempt);
        if !has_advanced {
            tokio::time::sleep(if flows.is_empty() { IDLE_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }
}
