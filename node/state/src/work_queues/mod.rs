//! Work queues: feeds whose messages are jobs. Each goes to one worker at a time, until one acknowledges it or it becomes
//! a dead letter.
//!
//! Positions in a feed are dense, so `apply` leases jobs by their id without knowing anything else about them. The state
//! does not know workers either: it leases jobs to nodes, up to the credit that each has given.
//!
//! ```text
//! queue    one queue: which jobs are unfinished
//! schedule the jobs that are under way, and the nodes' credit
//! keys     order per key
//! dead     dead letters
//! flows    the queues of flows
//! ```

pub(crate) mod dead;
pub(crate) mod flows;
pub(crate) mod keys;
pub(crate) mod queue;
pub(crate) mod schedule;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use self::keys::OrderKey;
use self::queue::WorkQueue;
use crate::jobs::{JobId, Lease};
use crate::limits::{
    JOB_ATTEMPTS_MAX, JOB_AVOIDANCE_MAX_MS, JOB_BACKOFF_MAX_MS, JOB_DELAY_MAX_MS, JOB_PREFETCH_MAX,
    ORDERED_JOB_BYTES, ORDERED_JOBS_MAX,
};
use crate::record::FailureReason;
use crate::syntax::{
    QUEUE_PREFIX, SyntaxError, check_dedup_window, check_filters, local_to_sink, split_sink, worker_queue,
};
use crate::{Cluster, Effect, FeedId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkQueueConfig {
    pub filters: Vec<Box<str>>,
    /// Deliveries of a job before it becomes a dead letter.
    pub max_attempts: u32,
    /// How long a worker has to acknowledge a job.
    pub ack_timeout_ms: u64,
    /// The delay before the second attempt. It doubles with each further one.
    pub backoff_ms: u64,
    /// Unacknowledged jobs per worker. A lower Receive Maximum applies too.
    pub prefetch: u32,
    /// Unfinished jobs. `None`: no limit.
    pub max_messages: Option<u64>,
    /// Of unfinished jobs and dead letters. `None`: only the disk budget limits it.
    pub max_bytes: Option<u64>,
}

impl WorkQueueConfig {
    /// With the defaults.
    pub fn new(filters: Vec<Box<str>>) -> Self {
        Self {
            filters,
            max_attempts: 5,
            ack_timeout_ms: 30_000,
            backoff_ms: 1_000,
            prefetch: 1,
            max_messages: None,
            max_bytes: Some(1 << 30),
        }
    }

    /// How long a retry waits for another worker than the one that failed it. A job that is not extended ends within the
    /// ack timeout, and a worker that fails everything is soon suspect.
    pub fn avoidance_ms(&self) -> u64 {
        self.ack_timeout_ms.min(JOB_AVOIDANCE_MAX_MS)
    }

    /// The delay after this many failed attempts.
    pub fn backoff_after(&self, attempts: u32) -> u64 {
        let doubled = self.backoff_ms.saturating_mul(2u64.saturating_pow(attempts.saturating_sub(1)));
        doubled.min(JOB_BACKOFF_MAX_MS.max(self.backoff_ms))
    }

    /// # Errors
    /// The first mistake.
    pub fn check(&self) -> Result<(), SyntaxError> {
        check_filters(&self.filters)?;
        for (what, value, max) in [
            ("the number of attempts", Some(self.max_attempts.into()), JOB_ATTEMPTS_MAX),
            ("the ack timeout in milliseconds", Some(self.ack_timeout_ms), JOB_DELAY_MAX_MS),
            ("the backoff in milliseconds", Some(self.backoff_ms).filter(|ms| *ms > 0), JOB_DELAY_MAX_MS),
            ("the prefetch", Some(self.prefetch.into()), JOB_PREFETCH_MAX),
            ("the maximum number of messages", self.max_messages, u64::MAX),
            ("the maximum size", self.max_bytes, u64::MAX),
        ] {
            match value {
                Some(0) => return Err(SyntaxError::Zero(what)),
                Some(value) if value > max => return Err(SyntaxError::TooLarge(what, max)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The settings that 0.2 added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOptions {
    /// One job per key is in flight, in the order of their publication.
    pub order_by: Option<OrderKey>,
    /// Refuses workers whose PUBACK would complete a job.
    pub explicit_ack: bool,
    /// How long a `msg-id` makes another message with it a duplicate.
    pub dedup_window_ms: Option<u64>,
}

impl QueueOptions {
    /// # Errors
    /// The first mistake.
    pub fn check(&self) -> Result<(), SyntaxError> {
        check_dedup_window(self.dedup_window_ms)
    }
}

/// Commands that name a `feed` are void if the queue was removed and declared again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkCommand {
    /// Creates a queue. With `replace`, an existing one gets this configuration and keeps its jobs. The ordering key of a
    /// queue with jobs cannot change.
    Declare { name: Arc<str>, config: Arc<WorkQueueConfig>, options: QueueOptions, replace: bool },
    /// Without `force`, only if it has neither jobs nor dead letters.
    Remove { name: Arc<str>, force: bool },
    /// Discards all jobs. Dead letters stay.
    Purge { name: Arc<str> },
    /// Settles jobs, and asks for more.
    Report(Report),
    /// Turns jobs without attempts left into dead letters. It has their messages and timestamps, since `apply` reads
    /// nothing.
    Bury { name: Arc<str>, feed: FeedId, jobs: Vec<(JobId, Arc<Message>, u64)> },
    /// Turns dead letters into new jobs.
    Redrive { name: Arc<str>, feed: FeedId, letters: Vec<(u64, Arc<Message>)> },
    /// Discards one dead letter, given with its size, or else all.
    PurgeDead { name: Arc<str>, feed: FeedId, only: Option<(u64, u32)> },
    /// Exhausts waiting jobs whose Message Expiry Interval has passed, so that they become dead letters.
    Expire { name: Arc<str>, feed: FeedId, jobs: Vec<JobId> },
    /// Discards expired jobs that no worker has, and runs of dead letters that are expired jobs. Each comes with its size.
    DiscardExpired { name: Arc<str>, feed: FeedId, jobs: Vec<(JobId, u32)>, letters: Vec<(Range<u64>, u64)> },
}

/// What became of the jobs that the origin had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub name: Arc<str>,
    pub feed: FeedId,
    pub results: Vec<(Lease, JobResult)>,
    /// The origin takes jobs until [`Assignment::total`] reaches this. It is cumulative so that it stays right while
    /// assignments are in flight.
    pub credit: u64,
    /// The origin's workers that are neither stuck nor failing, counted up to two. `None`: unknown.
    pub healthy_workers: Option<u32>,
}

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobResult {
    /// A worker has acknowledged it. This counts even after the lease has ended.
    Done {
        size_bytes: u32,
    },
    Failed(FailureReason),
    /// The attempt does not count.
    Returned {
        delay_ms: u32,
    },
    /// As `Returned`, and another worker should get it next.
    Released {
        delay_ms: u32,
    },
    /// Its worker left while it may have been running it. That counts only if it had no other job. An orderly leave
    /// does not count at all, [up to a limit](crate::limits::JOB_INTERRUPTIONS_MAX).
    Interrupted {
        is_orderly: bool,
        was_alone: bool,
    },
    /// The node still has it.
    Renewed,
    /// As `Done`, from a worker that no longer holds the lease.
    DoneLate {
        size_bytes: u32,
    },
}

/// All work queues, by name.
#[derive(Clone, Debug, Default)]
pub struct WorkQueues(Arc<BTreeMap<Arc<str>, Arc<WorkQueue>>>);

impl WorkQueues {
    pub fn get(&self, name: &str) -> Option<&WorkQueue> {
        self.0.get(name).map(|queue| &**queue)
    }

    /// The queue as it is now. Its next change copies it while this exists.
    pub fn freeze(&self, name: &str) -> Option<Arc<WorkQueue>> {
        self.0.get(name).cloned()
    }

    /// The queue that `$worker/NAME/#` or `$queue/NAME` names. EMQX's `$queue/NAME/FILTER` does too, if the queue has that filter.
    pub fn named_by(&self, filter: &str) -> Option<(&Arc<str>, &WorkQueue)> {
        let rest = worker_queue(filter).or_else(|| filter.strip_prefix(QUEUE_PREFIX))?;
        let (name, own) = split_sink(rest);
        let (name, queue) = self.0.get_key_value(name).filter(|_| flows::flow_of_queue(name).is_none())?;
        own.is_none_or(|own| queue.config.filters.iter().any(|filter| local_to_sink(name, filter) == own))
            .then_some((name, queue))
    }

    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &WorkQueue> {
        let from = self.0.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.take_while(move |(name, _)| name.starts_with(prefix)).map(|(_, queue)| &**queue)
    }

    /// Sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &WorkQueue)> {
        self.0.iter().map(|(name, queue)| (name, &**queue))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an ordered queue has its share of the memory for keys. All such queues get a quarter of the smallest state
    /// budget, and each as much as it leaves free.
    pub(crate) fn is_out_of_keys(&self, queue: &WorkQueue, cluster: &Cluster) -> bool {
        let own = queue.keys.len() as u64;
        let all = || self.iter().map(|(_, queue)| queue.keys.len() as u64).sum::<u64>();
        own > 0
            && (own >= ORDERED_JOBS_MAX
                || own + all() >= cluster.smallest_state_budget() / 4 / ORDERED_JOB_BYTES)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let positions =
            |queue: &WorkQueue| queue.received.as_ref().map_or(0, |received| received.heap_bytes());
        self.iter().map(|(_, queue)| queue.keys.heap_bytes() + positions(queue)).sum()
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut WorkQueue> {
        Arc::make_mut(&mut self.0).get_mut(name).map(Arc::make_mut)
    }

    pub(crate) fn insert(&mut self, name: Arc<str>, queue: WorkQueue) {
        Arc::make_mut(&mut self.0).insert(name, Arc::new(queue));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.0).remove(name);
    }

    /// Ends up to `budget` leases that are overdue or whose node is down, and leases the jobs whose backoff is over.
    pub(crate) fn tick(&mut self, cluster: &Cluster, mut budget: usize, effects: &mut Vec<Effect>) {
        // Changing a queue copies it if it is frozen.
        let due = self.iter().filter(|(_, queue)| queue.is_due(cluster));
        for name in due.map(|(name, _)| Arc::clone(name)).collect::<Vec<_>>() {
            let Some(queue) = self.get_mut(&name).filter(|_| budget > 0) else { return };
            budget -= queue.end_leases(cluster, budget);
            budget = budget.saturating_sub(queue.assign(&name, cluster, effects));
        }
    }
}
