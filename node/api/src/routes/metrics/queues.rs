//! Metrics of work queues.

use std::sync::Arc;
use std::time::Duration;

use server::Node;

use super::family::{Family, Series, Value};
use crate::queues::QueueInfo;
use crate::routes::queues::{all, usage_ratio};

/// A scrape does not wait longer for a busy dispatcher; it omits the worker counts.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of this node's workers, by queue.
pub(super) type WorkerCounts = Vec<(Arc<str>, usize)>;

pub(super) async fn count_workers(node: &Node) -> WorkerCounts {
    let Some(member) = node.member() else { return Vec::new() };
    let all = member.broker.state().work_queues().clone();
    let declared = all.iter().filter(|(name, _)| state::flow_of_queue(name).is_none());
    let feeds: Vec<_> = declared.map(|(name, queue)| (name.clone(), queue.feed)).collect();
    let queues = &member.broker.work_queues;
    let counts =
        feeds.into_iter().map(|(name, feed)| async move { (name, queues.local_workers(feed).await.len()) });
    tokio::time::timeout(WORKERS_TIMEOUT, futures::future::join_all(counts)).await.unwrap_or_default()
}

pub(super) struct Queues {
    queues: Vec<QueueInfo>,
    workers: WorkerCounts,
}

impl Queues {
    pub fn of(node: &Node, workers: WorkerCounts) -> Self {
        Self { queues: node.member().map(|member| all(&member)).unwrap_or_default(), workers }
    }

    fn each<V: Value>(&self, to: &mut Series, value: fn(&QueueInfo) -> V) {
        self.queues.iter().for_each(|queue| to.set_of([&queue.name], value(queue)));
    }
}

type Entry = Family<Queues>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge(
        "rookery_queue_jobs",
        "Unfinished jobs, cluster-wide. waiting: not delivered yet; in_flight: delivered but not \
         acknowledged; retrying: waiting for another attempt",
        |all, to| {
            for queue in &all.queues {
                to.set_of([&queue.name, "waiting"], queue.waiting);
                to.set_of([&queue.name, "in_flight"], queue.in_flight);
                to.set_of([&queue.name, "retrying"], queue.retrying);
            }
        },
    )
    .by(&["queue", "state"]),
    Entry::gauge(
        "rookery_queue_bytes",
        "Size of the unfinished jobs and dead letters, cluster-wide",
        |all, to| all.each(to, |queue| queue.bytes),
    )
    .by(&["queue"]),
    Entry::gauge(
        "rookery_queue_usage_ratio",
        "Utilization of the queue's message or size limit, whichever is higher, cluster-wide; a full queue \
         refuses publishes",
        |all, to| all.each(to, usage_ratio),
    )
    .by(&["queue"]),
    Entry::gauge(
        "rookery_queue_oldest_age_seconds",
        "Age of the oldest unfinished job, cluster-wide; 0 if there is none",
        |all, to| all.each(to, |queue| Duration::from_millis(queue.oldest_age_ms.unwrap_or(0))),
    )
    .by(&["queue"]),
    Entry::gauge("rookery_queue_dead_letters", "Dead letters in the queue, cluster-wide", |all, to| {
        all.each(to, |queue| queue.dead_letters);
    })
    .by(&["queue"]),
    Entry::counter(
        "rookery_queue_enqueued_total",
        "Jobs enqueued cluster-wide, including redriven dead letters",
        |all, to| all.each(to, |queue| queue.enqueued),
    )
    .by(&["queue"]),
    Entry::counter("rookery_queue_acknowledged_total", "Jobs acknowledged, cluster-wide", |all, to| {
        all.each(to, |queue| queue.acknowledged);
    })
    .by(&["queue"]),
    Entry::counter("rookery_queue_failed_attempts_total", "Failed attempts, cluster-wide", |all, to| {
        all.each(to, |queue| queue.failed_attempts);
    })
    .by(&["queue"]),
    Entry::counter(
        "rookery_queue_dead_lettered_total",
        "Jobs that became dead letters, cluster-wide",
        |all, to| all.each(to, |queue| queue.dead_lettered),
    )
    .by(&["queue"]),
    Entry::counter(
        "rookery_queue_duplicates_total",
        "Messages ignored because their msg-id was seen within the deduplication window, cluster-wide",
        |all, to| all.each(to, |queue| queue.duplicates),
    )
    .by(&["queue"]),
    Entry::counter(
        "rookery_queue_dedup_evictions_total",
        "Message IDs evicted before the end of the deduplication window for lack of memory, cluster-wide",
        |all, to| all.each(to, |queue| queue.dedup_evictions),
    )
    .by(&["queue"]),
    Entry::gauge("rookery_queue_workers", "Workers connected to this node", |all, to| {
        all.workers.iter().for_each(|(name, count)| to.set_of([name], *count));
    })
    .by(&["queue"]),
];
