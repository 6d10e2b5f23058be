//! Work queues: feeds whose messages are jobs. Each goes to one worker at a time, until one acknowledges it or it becomes
//! a dead letter.
//!
//! Positions in a feed are dense, so `apply` leases jobs by their id without knowing anything else about them. The state
//! does not know workers either: it leases jobs to nodes, up to the credit that each has given.
//!
//! ```text
//! queue    one queue: its cursor, the jobs that are under way, and the nodes' credit
//! dead     dead letters
//! ids      the ids by which consumers deduplicate
//! flows    the queues of flows
//! handler  applies a `WorkCommand`
//! ```

pub(crate) mod dead;
pub(crate) mod flows;
pub(crate) mod handler;
pub(crate) mod ids;
pub(crate) mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use self::dead::FailureReason;
use self::ids::IdRanges;
use self::queue::WorkQueue;
use crate::limits::{JOB_ATTEMPTS_MAX, JOB_DELAY_MAX_MS, JOB_PREFETCH_MAX};
use crate::streams::syntax::{QUEUE_PREFIX, SyntaxError, check_filters};
use crate::{Cluster, Effect, Epoch, FeedId, NodeId};

/// The position of a job in the feed of its queue. Workers see [`IdRanges::job_id`] instead.
pub type JobId = u64;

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

/// Commands that name a `feed` are void if the queue was removed and declared again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkCommand {
    /// Creates a queue. With `replace`, an existing one gets this configuration and keeps its jobs.
    Declare { name: Arc<str>, config: Arc<WorkQueueConfig>, replace: bool },
    /// Without `force`, only if it has neither jobs nor dead letters.
    Remove { name: Arc<str>, force: bool },
    /// Discards all jobs. Dead letters stay.
    Purge { name: Arc<str> },
    /// What became of jobs that the origin had. It takes jobs until [`Assignment::total`] reaches `credit`, which is
    /// cumulative so that it stays right while assignments are under way.
    Settle { name: Arc<str>, feed: FeedId, results: Vec<(Lease, JobResult)>, credit: u64 },
    /// Turns jobs without attempts left into dead letters. It has their messages and timestamps, since `apply` reads
    /// nothing.
    Bury { name: Arc<str>, feed: FeedId, jobs: Vec<(JobId, Arc<Message>, u64)> },
    /// Turns dead letters into new jobs.
    Redrive { name: Arc<str>, feed: FeedId, letters: Vec<(u64, Arc<Message>)> },
    /// Discards one dead letter, given with its size, or else all.
    PurgeDead { name: Arc<str>, feed: FeedId, only: Option<(u64, u32)> },
}

/// One attempt at a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease {
    pub job: JobId,
    /// Counts from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobResult {
    /// A worker has acknowledged it. This counts even after the lease has ended.
    Done {
        size_bytes: u32,
    },
    Failed(FailureReason),
    /// No worker has seen it, so the attempt does not count.
    Returned {
        delay_ms: u32,
    },
}

/// Jobs that are leased to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub node: NodeId,
    pub epoch: Epoch,
    pub name: Arc<str>,
    pub feed: FeedId,
    pub leases: Vec<Lease>,
    pub ids: IdRanges,
    /// Leases of this queue to this epoch so far, these included.
    pub total: u64,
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

    /// The queue that `$queue/NAME` names. EMQX's `$queue/NAME/FILTER` does too, if the queue has that filter.
    pub fn named_by(&self, filter: &str) -> Option<(&Arc<str>, &WorkQueue)> {
        let rest = filter.strip_prefix(QUEUE_PREFIX)?;
        let (name, own) = rest.split_once('/').map_or((rest, None), |(name, own)| (name, Some(own)));
        let (name, queue) = self.0.get_key_value(name).filter(|_| flows::flow_of_queue(name).is_none())?;
        own.is_none_or(|own| queue.config.filters.iter().any(|filter| **filter == *own))
            .then_some((name, queue))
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

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut WorkQueue> {
        Arc::make_mut(&mut self.0).get_mut(name).map(Arc::make_mut)
    }

    pub(crate) fn insert(&mut self, name: Arc<str>, queue: WorkQueue) {
        Arc::make_mut(&mut self.0).insert(name, Arc::new(queue));
    }

    fn remove(&mut self, name: &str) {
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
