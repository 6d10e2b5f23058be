//! The jobs of one queue that are under way, and the credit of the nodes that they are leased to.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use serde::{Deserialize, Serialize};

use super::{JobResult, WorkQueueConfig};
use crate::jobs::{JobId, Lease};
use crate::limits::{JOB_DEADLINE_SLACK_MS, JOB_INTERRUPTIONS_MAX, JOB_LEASE_MS};
use crate::record::FailureReason;
use crate::{Cluster, Epoch, NodeId};

/// Crashes after which a job runs alone. Most single crashes have another cause, and isolation costs throughput.
const ISOLATED_FROM: u8 = 2;

/// One epoch of a node.
pub(super) type Holder = (NodeId, Epoch);

/// New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Stage {
    /// Waits for its next attempt.
    Backoff,
    /// Waits to become a dead letter.
    Exhausted,
    Leased(Holder),
    /// As `Backoff`, after a worker on this node has failed or released it.
    Avoiding(Holder),
}

/// A job that has been leased at least once, or has expired.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub stage: Stage,
    /// When its lease or its backoff ends, by the replicated clock.
    until_ms: u64,
    pub attempts: u32,
    /// Of the last attempt that failed.
    pub reason: Option<FailureReason>,
    #[serde(skip)]
    marks: Marks,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Marks {
    /// Workers that have vanished while they had it.
    crashes: u8,
    /// Workers that have left in order while it was their oldest job.
    interruptions: u8,
    /// Its size, if an earlier delivery has completed it while this lease blocks its key.
    done_bytes: Option<u32>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Credit {
    assigned: u64,
    limit: u64,
    /// See [`Report::healthy_workers`](super::Report::healthy_workers).
    #[serde(skip)]
    healthy_workers: u32,
}

/// The fields of jobs and credits that are not in the body of a queue's snapshot item.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScheduleItem {
    marks: Vec<(JobId, Marks)>,
    healthy_workers: Vec<(Holder, u32)>,
}

/// What a result has done to its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settled {
    Unfinished,
    AttemptFailed,
    /// The caller has to remove it.
    Done {
        size_bytes: u32,
    },
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Schedule {
    jobs: BTreeMap<JobId, Job>,
    /// The same by stage and time.
    #[serde(skip)]
    order: BTreeSet<(Stage, u64, JobId)>,
    /// An entry stays while its holder is up or has leases.
    credits: BTreeMap<Holder, Credit>,
    /// Nodes take turns.
    last_served: Holder,
}

impl Schedule {
    pub(super) fn item(&self) -> ScheduleItem {
        let marks = self.jobs.iter().map(|(id, job)| (*id, job.marks));
        let workers = self.credits.iter().map(|(holder, credit)| (*holder, credit.healthy_workers));
        ScheduleItem {
            marks: marks.filter(|(_, marks)| *marks != Marks::default()).collect(),
            healthy_workers: workers.filter(|(_, count)| *count > 0).collect(),
        }
    }

    /// Completes a schedule that was decoded from a snapshot.
    pub(super) fn restore(&mut self, item: ScheduleItem) {
        self.order = self.jobs.iter().map(|(id, job)| (job.stage, job.until_ms, *id)).collect();
        for (id, marks) in item.marks {
            self.jobs.entry(id).and_modify(|job| job.marks = marks);
        }
        for (holder, count) in item.healthy_workers {
            self.credits.entry(holder).or_default().healthy_workers = count;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn get(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    pub(super) fn ids(&self, range: impl RangeBounds<JobId>) -> impl Iterator<Item = JobId> {
        self.jobs.range(range).map(|(id, _)| *id)
    }

    pub(super) fn leased(&self) -> usize {
        self.credits.keys().map(|holder| self.at(Stage::Leased(*holder)).count()).sum()
    }

    /// The jobs in a stage with their times, the earliest first.
    pub(super) fn at(&self, stage: Stage) -> impl Iterator<Item = (u64, JobId)> {
        self.order
            .range((stage, 0, 0)..=(stage, u64::MAX, JobId::MAX))
            .map(|(_, until_ms, id)| (*until_ms, *id))
    }

    fn put(&mut self, id: JobId, job: Job) {
        self.order.insert((job.stage, job.until_ms, id));
        self.jobs.insert(id, job);
    }

    pub(super) fn take(&mut self, id: JobId) -> Option<Job> {
        let job = self.jobs.remove(&id)?;
        self.order.remove(&(job.stage, job.until_ms, id));
        Some(job)
    }

    fn take_or_new(&mut self, id: JobId) -> Job {
        let new =
            Job { stage: Stage::Backoff, until_ms: 0, attempts: 0, reason: None, marks: Marks::default() };
        self.take(id).unwrap_or(new)
    }

    pub(super) fn clear(&mut self) {
        self.jobs.clear();
        self.order.clear();
    }

    pub(super) fn set_credit(&mut self, holder: Holder, limit: u64, healthy_workers: Option<u32>) {
        let credit = self.credits.entry(holder).or_default();
        credit.limit = limit;
        credit.healthy_workers = healthy_workers.unwrap_or(credit.healthy_workers);
    }

    /// Leases to this holder so far.
    pub(super) fn assigned(&self, holder: Holder) -> u64 {
        self.credits.get(&holder).map_or(0, |credit| credit.assigned)
    }

    pub(super) fn has_healthy_besides(&self, holder: Holder, cluster: &Cluster) -> bool {
        self.credits.iter().any(|(other, credit)| {
            *other != holder && credit.healthy_workers > 0 && cluster.is_live(other.0, other.1)
        })
    }

    /// The next lease to make: a retry if one is due, so that a long queue does not stretch its backoff, or else `fresh`.
    pub(super) fn next_lease(
        &self,
        fresh: Option<JobId>,
        config: &WorkQueueConfig,
        cluster: &Cluster,
    ) -> Option<(Holder, JobId)> {
        let later = self.credits.range((Bound::Excluded(self.last_served), Bound::Unbounded));
        let mut in_turn = later.chain(self.credits.range(..=self.last_served));
        in_turn.find_map(|(holder, credit)| {
            let has_room = credit.assigned < credit.limit && cluster.is_live(holder.0, holder.1);
            let job = has_room.then(|| self.retry_for(*holder, credit, config, cluster).or(fresh))??;
            Some((*holder, job))
        })
    }

    /// While another node has a healthy worker, a retry goes neither to a node without one, nor back to the node that
    /// failed it, unless that has a second one or the job has waited long enough.
    fn retry_for(
        &self,
        holder: Holder,
        credit: &Credit,
        config: &WorkQueueConfig,
        cluster: &Cluster,
    ) -> Option<JobId> {
        let takes =
            |workers: u32| credit.healthy_workers >= workers || !self.has_healthy_besides(holder, cluster);
        let first_after = |bound| self.order.range((bound, Bound::Unbounded)).next();
        let avoiding = std::iter::successors(
            first_after(Bound::Included((Stage::Avoiding(Holder::default()), 0, 0))),
            |(stage, ..)| first_after(Bound::Excluded((*stage, u64::MAX, JobId::MAX))),
        );
        let avoiding = avoiding.filter(|(stage, until_ms, _)| {
            *stage != Stage::Avoiding(holder)
                || until_ms + config.avoidance_ms() <= cluster.clock_ms()
                || takes(2)
        });
        let firsts = avoiding.map(|(_, until_ms, id)| (*until_ms, *id)).chain(self.at(Stage::Backoff).next());
        firsts.min().filter(|(until_ms, _)| *until_ms <= cluster.clock_ms() && takes(1)).map(|(_, id)| id)
    }

    /// Returns the lease, and whether the job must run alone.
    pub(super) fn lease(
        &mut self,
        id: JobId,
        holder: Holder,
        config: &WorkQueueConfig,
        cluster: &Cluster,
    ) -> (Lease, bool) {
        let job = self.take_or_new(id);
        let term_ms = if cluster.nodes_judge_attempts() {
            JOB_LEASE_MS
        } else {
            config.ack_timeout_ms + JOB_DEADLINE_SLACK_MS
        };
        let (attempts, is_isolated) = (job.attempts + 1, job.marks.crashes >= ISOLATED_FROM);
        self.put(
            id,
            Job { stage: Stage::Leased(holder), until_ms: cluster.clock_ms() + term_ms, attempts, ..job },
        );
        self.credits.entry(holder).or_default().assigned += 1;
        self.last_served = holder;
        (Lease { job: id, attempt: attempts }, is_isolated)
    }

    /// Exhausts a job that is not leased.
    pub(super) fn expire(&mut self, id: JobId) {
        let job = self.take_or_new(id);
        self.put(
            id,
            Job { stage: Stage::Exhausted, until_ms: 0, reason: Some(FailureReason::Expired), ..job },
        );
    }

    /// Postpones the end of a leased job to the end of its lease. False if it is not leased.
    pub(super) fn finish_after_lease(&mut self, id: JobId, size_bytes: u32) -> bool {
        let leased = self.jobs.get_mut(&id).filter(|job| matches!(job.stage, Stage::Leased(_)));
        leased.map(|job| job.marks.done_bytes = Some(size_bytes)).is_some()
    }

    pub(super) fn settle(
        &mut self,
        holder: Holder,
        lease: Lease,
        result: &JobResult,
        config: &WorkQueueConfig,
        cluster: &Cluster,
    ) -> Settled {
        let Some(job) = self.jobs.get(&lease.job) else { return Settled::Unfinished };
        if let JobResult::Done { size_bytes } | JobResult::DoneLate { size_bytes } = *result {
            // Its worker was told that it is a dead letter.
            let has_failed =
                job.stage == Stage::Exhausted && matches!(job.reason, Some(FailureReason::Worker { .. }));
            return if has_failed { Settled::Unfinished } else { Settled::Done { size_bytes } };
        }
        if job.stage != Stage::Leased(holder) || job.attempts != lease.attempt {
            return Settled::Unfinished;
        }
        if let Some(size_bytes) = job.marks.done_bytes.filter(|_| *result != JobResult::Renewed) {
            return Settled::Done { size_bytes };
        }
        let (mut job, clock_ms) = (self.take_or_new(lease.job), cluster.clock_ms());
        let avoiding = if cluster.nodes_judge_attempts() { Stage::Avoiding(holder) } else { Stage::Backoff };
        let settled = match *result {
            JobResult::Failed(ref reason) => job.fail(reason.clone(), avoiding, config, clock_ms),
            JobResult::Returned { delay_ms: 0 } => job.put_back(Stage::Backoff, 0),
            JobResult::Returned { delay_ms } => job.put_back(Stage::Backoff, clock_ms + u64::from(delay_ms)),
            JobResult::Released { delay_ms } => job.put_back(avoiding, after(clock_ms, delay_ms.into())),
            JobResult::Interrupted { is_orderly: true, .. }
                if job.marks.interruptions < JOB_INTERRUPTIONS_MAX =>
            {
                job.marks.interruptions += 1;
                job.put_back(Stage::Backoff, 0)
            }
            JobResult::Interrupted { was_alone, .. } => {
                job.marks.crashes = job.marks.crashes.saturating_add(1);
                match was_alone {
                    true => job.fail(FailureReason::Disconnected, avoiding, config, clock_ms),
                    false => job.put_back(Stage::Backoff, 0),
                }
            }
            JobResult::Renewed | JobResult::Done { .. } | JobResult::DoneLate { .. } => {
                job.until_ms = clock_ms + JOB_LEASE_MS;
                Settled::Unfinished
            }
        };
        self.put(lease.job, job);
        settled
    }

    /// The leases that are overdue or whose node is down, with the result that each ends in.
    pub(super) fn ended(&self, cluster: &Cluster) -> impl Iterator<Item = (Holder, Lease, JobResult)> {
        self.credits.keys().flat_map(move |&holder| {
            let is_up = cluster.is_live(holder.0, holder.1);
            let result = match is_up {
                _ if cluster.nodes_judge_attempts() => JobResult::Returned { delay_ms: 0 },
                true => JobResult::Failed(FailureReason::Timeout),
                false => JobResult::Failed(FailureReason::Disconnected),
            };
            let leases = self.at(Stage::Leased(holder));
            let ended = leases.take_while(move |(until_ms, _)| !is_up || *until_ms <= cluster.clock_ms());
            ended.map(move |(_, job)| {
                (holder, Lease { job, attempt: self.jobs[&job].attempts }, result.clone())
            })
        })
    }

    pub(super) fn has_dead_holders(&self, cluster: &Cluster) -> bool {
        self.credits.keys().any(|(node, epoch)| !cluster.is_live(*node, *epoch))
    }

    pub(super) fn forget_dead_holders(&mut self, cluster: &Cluster) {
        let is_gone = |holder: &Holder| {
            !cluster.is_live(holder.0, holder.1) && self.at(Stage::Leased(*holder)).next().is_none()
        };
        for holder in self.credits.keys().copied().filter(is_gone).collect::<Vec<_>>() {
            self.credits.remove(&holder);
        }
    }
}

/// When a delay ends. The clock lags by up to a tick, and a delay must not end early.
fn after(clock_ms: u64, delay_ms: u64) -> u64 {
    if delay_ms == 0 { clock_ms } else { clock_ms + delay_ms + JOB_DEADLINE_SLACK_MS }
}

impl Job {
    pub(super) fn is_completed(&self) -> bool {
        self.marks.done_bytes.is_some()
    }

    /// Ends the lease without counting its attempt.
    fn put_back(&mut self, stage: Stage, until_ms: u64) -> Settled {
        (self.stage, self.until_ms, self.attempts) = (stage, until_ms, self.attempts - 1);
        Settled::Unfinished
    }

    fn fail(
        &mut self,
        reason: FailureReason,
        retry: Stage,
        config: &WorkQueueConfig,
        clock_ms: u64,
    ) -> Settled {
        (self.stage, self.until_ms) = match self.attempts >= config.max_attempts || reason.is_final() {
            true => (Stage::Exhausted, 0),
            false => (retry, after(clock_ms, config.backoff_after(self.attempts))),
        };
        self.reason = Some(reason);
        Settled::AttemptFailed
    }
}
