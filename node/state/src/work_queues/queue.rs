//! One work queue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::dead::{DeadLetters, FailureReason};
use super::flows::FlowState;
use super::ids::IdRanges;
use super::{Assignment, JobId, JobResult, Lease, WorkQueueConfig};
use crate::backlog::feeds::Feeds;
use crate::limits::{HANDED_OUT_MAX, JOB_BACKOFF_MAX_MS, JOB_DEADLINE_SLACK_MS, JOBS_UNDER_WAY_MAX};
use crate::{Cluster, Effect, Epoch, FeedId, FeedRange, Gap, Holes, NodeId, Size};

/// One epoch of a node.
pub(super) type Holder = (NodeId, Epoch);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Stage {
    /// Waits for its next attempt.
    Backoff,
    /// Waits to become a dead letter.
    Exhausted,
    Leased(Holder),
}

/// A job that has been leased at least once.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Job {
    stage: Stage,
    /// When its lease or its backoff ends, by the replicated clock.
    until_ms: u64,
    attempts: u32,
    /// Of the last attempt that failed.
    reason: Option<FailureReason>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Credit {
    assigned: u64,
    limit: u64,
}

/// Since the queue was declared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTotals {
    pub acknowledged: u64,
    pub failed_attempts: u64,
    pub dead_lettered: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkQueue {
    pub config: Arc<WorkQueueConfig>,
    /// Differs from that of any earlier queue with the same name.
    pub feed: FeedId,
    pub dead: DeadLetters,
    pub totals: JobTotals,
    /// A snapshot has it as an item of its own.
    #[serde(skip)]
    pub flow: FlowState,
    /// Also an item of its own.
    #[serde(skip)]
    pub ids: IdRanges,
    /// All are after `next`. Also an item of its own.
    #[serde(skip)]
    pub holes: Holes,
    tail: Size,
    /// The first job that was never leased.
    next: JobId,
    /// Of all unfinished jobs.
    bytes: u64,
    jobs: BTreeMap<JobId, Job>,
    /// The same by stage and time.
    #[serde(skip)]
    order: BTreeSet<(Stage, u64, JobId)>,
    /// An entry stays while its holder is up or has leases.
    credits: BTreeMap<Holder, Credit>,
    /// Nodes take turns.
    last_served: Holder,
}

impl WorkQueue {
    pub(super) fn new(config: Arc<WorkQueueConfig>, feeds: &mut Feeds) -> Self {
        Self {
            config,
            feed: feeds.next_id(),
            dead: DeadLetters::new(feeds.next_id()),
            totals: JobTotals::default(),
            flow: FlowState::default(),
            ids: IdRanges::default(),
            holes: Holes::default(),
            tail: Size::default(),
            next: 0,
            bytes: 0,
            jobs: BTreeMap::new(),
            order: BTreeSet::new(),
            credits: BTreeMap::new(),
            last_served: Holder::default(),
        }
    }

    /// Rebuilds what a snapshot leaves out.
    pub(crate) fn restore(&mut self) {
        self.order = self.jobs.iter().map(|(id, job)| (job.stage, job.until_ms, *id)).collect();
    }

    /// The unfinished jobs.
    pub fn size(&self) -> Size {
        let unleased = (self.tail.messages - self.next).saturating_sub(self.holes.count());
        Size { messages: unleased + self.jobs.len() as u64, bytes: self.bytes }
    }

    /// Jobs ever appended, redriven ones included.
    pub fn enqueued(&self) -> u64 {
        self.tail.messages
    }

    /// Jobs that a worker has.
    pub fn in_flight(&self) -> usize {
        self.order.range((Stage::Leased(Holder::default()), 0, 0)..).count()
    }

    /// Jobs that have failed, and wait for their next attempt or to become dead letters.
    pub fn retrying(&self) -> usize {
        self.jobs.len() - self.in_flight()
    }

    /// The oldest unfinished job.
    pub fn oldest(&self) -> Option<JobId> {
        self.jobs.keys().next().copied().or((self.next < self.tail.messages).then_some(self.next))
    }

    /// Jobs without attempts left.
    pub fn exhausted(&self) -> impl Iterator<Item = JobId> {
        self.at(Stage::Exhausted).map(|(_, id)| id)
    }

    /// Whether a job waits only for a worker with room.
    pub fn has_ready(&self, clock_ms: u64) -> bool {
        self.ready(clock_ms).is_some()
    }

    pub(crate) fn is_full(&self, size_bytes: usize) -> bool {
        self.is_full_with(size_bytes, self.dead.size().bytes)
    }

    pub(super) fn is_full_with(&self, size_bytes: usize, dead_bytes: u64) -> bool {
        let Size { messages, bytes } = self.size() + Size::of(size_bytes);
        self.config.max_messages.is_some_and(|max| messages > max)
            || self.config.max_bytes.is_some_and(|max| bytes + dead_bytes > max)
    }

    /// The records that the store has to keep.
    pub(crate) fn needed(&self) -> impl Iterator<Item = FeedRange> {
        let jobs =
            self.jobs.keys().map(|id| *id..id + 1).chain(self.holes.runs(self.next..self.tail.messages));
        let of = |feed| move |positions: Range<u64>| FeedRange { feed, positions };
        jobs.map(of(self.feed)).chain(self.dead.ranges().map(of(self.dead.feed)))
    }

    /// Appends the message being published.
    pub(crate) fn append(&mut self, size_bytes: usize, feeds: &mut Feeds) {
        let position = self.tail.messages;
        self.ids.append(position, self.oldest().unwrap_or(position), self.feed, feeds.id_seed);
        feeds.append_dated(self.feed, &mut self.tail, size_bytes);
        self.bytes += size_bytes as u64;
    }

    /// Finishes the jobs before a place, for a reader that takes them in order and without leases. False if the place
    /// is not ahead.
    pub(super) fn advance(&mut self, to: Size) -> bool {
        let is_ahead = to.messages > self.next && !to.exceeds(self.tail);
        if is_ahead {
            let before = self.size();
            self.move_next(to.messages);
            self.bytes = self.tail.bytes;
            self.release(to.bytes);
            self.totals.acknowledged += (before - self.size()).messages;
        }
        is_ahead
    }

    fn move_next(&mut self, to: JobId) {
        self.next = self.holes.pass(Size { messages: to, bytes: 0 }).messages;
    }

    /// The size of a discarded job may be an estimate, whose error ends when the queue is empty.
    fn release(&mut self, bytes: u64) {
        self.bytes = if self.size().messages == 0 { 0 } else { self.bytes.saturating_sub(bytes) };
    }

    /// Removes the jobs and dead letters in these gaps, and returns how many.
    pub(crate) fn discard(&mut self, gaps: &[Gap]) -> u64 {
        let mut total = 0;
        for gap in gaps.iter().filter(|gap| !gap.positions.is_empty()) {
            if gap.feed == self.dead.feed {
                total += self.dead.discard(gap);
            } else if gap.feed == self.feed {
                let before = self.size();
                for id in self.jobs.range(gap.positions.clone()).map(|(id, _)| *id).collect::<Vec<_>>() {
                    self.take(id);
                }
                self.holes.add(gap, self.next..self.tail.messages);
                self.move_next(self.next);
                let count = (before - self.size()).messages;
                self.release(gap.bytes_of(count, before));
                total += count;
            }
        }
        total
    }

    /// The jobs in a stage with their times, the earliest first.
    fn at(&self, stage: Stage) -> impl Iterator<Item = (u64, JobId)> {
        self.order
            .range((stage, 0, 0)..=(stage, u64::MAX, JobId::MAX))
            .map(|(_, until_ms, id)| (*until_ms, *id))
    }

    fn put(&mut self, id: JobId, job: Job) {
        self.take(id);
        self.order.insert((job.stage, job.until_ms, id));
        self.jobs.insert(id, job);
    }

    fn take(&mut self, id: JobId) -> Option<Job> {
        let job = self.jobs.remove(&id)?;
        self.order.remove(&(job.stage, job.until_ms, id));
        Some(job)
    }

    /// Retries go first, so that a long queue does not stretch their backoff.
    fn ready(&self, clock_ms: u64) -> Option<JobId> {
        let retry = self.at(Stage::Backoff).next().filter(|(until_ms, _)| *until_ms <= clock_ms);
        let has_new = self.next < self.tail.messages && self.jobs.len() < JOBS_UNDER_WAY_MAX;
        retry.map(|(_, id)| id).or(has_new.then_some(self.next))
    }

    fn next_holder(&self, cluster: &Cluster) -> Option<Holder> {
        let with_room = self.credits.iter().filter(|(_, credit)| credit.assigned < credit.limit);
        let live =
            with_room.map(|(holder, _)| *holder).filter(|(node, epoch)| cluster.is_live(*node, *epoch));
        live.min_by_key(|holder| (*holder <= self.last_served, *holder))
    }

    /// Leases ready jobs to nodes with credit, and returns how many. The next tick continues after [`HANDED_OUT_MAX`].
    pub(crate) fn assign(&mut self, name: &Arc<str>, cluster: &Cluster, effects: &mut Vec<Effect>) -> usize {
        let (clock_ms, mut leases, mut count) =
            (cluster.clock_ms(), BTreeMap::<Holder, Vec<Lease>>::new(), 0);
        while count < HANDED_OUT_MAX
            && let Some(id) = self.ready(clock_ms)
            && let Some(holder) = self.next_holder(cluster)
        {
            let (attempts, reason) =
                self.jobs.get(&id).map_or((1, None), |job| (job.attempts + 1, job.reason));
            let until_ms = clock_ms + self.config.ack_timeout_ms + JOB_DEADLINE_SLACK_MS;
            self.put(id, Job { stage: Stage::Leased(holder), until_ms, attempts, reason });
            self.move_next(self.next.max(id + 1));
            self.credits.entry(holder).or_default().assigned += 1;
            leases.entry(holder).or_default().push(Lease { job: id, attempt: attempts });
            (self.last_served, count) = (holder, count + 1);
        }
        for ((node, epoch), leases) in leases {
            let (name, total) = (Arc::clone(name), self.credits[&(node, epoch)].assigned);
            let (feed, ids) = (self.feed, self.ids.clone());
            effects.push(Effect::Jobs(Assignment { node, epoch, name, feed, leases, ids, total }));
        }
        count
    }

    pub(super) fn set_credit(&mut self, holder: Holder, limit: u64) {
        self.credits.entry(holder).or_default().limit = limit;
    }

    /// Returns whether the job is finished.
    pub(super) fn settle(&mut self, holder: Holder, lease: Lease, result: JobResult, clock_ms: u64) -> bool {
        let Some(job) = self.jobs.get(&lease.job).copied() else { return false };
        match result {
            JobResult::Done { size_bytes } => {
                self.finish(lease.job, size_bytes as usize);
                self.totals.acknowledged += 1;
                return true;
            }
            _ if job.stage != Stage::Leased(holder) || job.attempts != lease.attempt => {}
            JobResult::Failed(reason) => self.fail(lease.job, reason, clock_ms),
            JobResult::Returned { delay_ms } => {
                let until_ms = if delay_ms == 0 { 0 } else { clock_ms + u64::from(delay_ms) };
                self.put(
                    lease.job,
                    Job { stage: Stage::Backoff, until_ms, attempts: job.attempts - 1, ..job },
                );
            }
        }
        false
    }

    fn finish(&mut self, id: JobId, size_bytes: usize) {
        self.take(id);
        self.release(size_bytes as u64);
    }

    fn fail(&mut self, id: JobId, reason: FailureReason, clock_ms: u64) {
        let Some(job) = self.jobs.get(&id).copied() else { return };
        let WorkQueueConfig { max_attempts, backoff_ms, .. } = *self.config;
        let is_last = job.attempts >= max_attempts || reason == FailureReason::Expired;
        let doubled = backoff_ms.saturating_mul(2u64.saturating_pow(job.attempts.saturating_sub(1)));
        let (stage, until_ms) = match doubled.min(JOB_BACKOFF_MAX_MS.max(backoff_ms)) {
            _ if is_last => (Stage::Exhausted, 0),
            0 => (Stage::Backoff, clock_ms),
            delay_ms => (Stage::Backoff, clock_ms + delay_ms + JOB_DEADLINE_SLACK_MS),
        };
        self.put(id, Job { stage, until_ms, reason: Some(reason), ..job });
        self.totals.failed_attempts += 1;
    }

    /// Whether a tick has anything to do.
    pub(super) fn is_due(&self, cluster: &Cluster) -> bool {
        let clock_ms = cluster.clock_ms();
        let has_ended = |holder: &Holder| {
            !cluster.is_live(holder.0, holder.1)
                || self.at(Stage::Leased(*holder)).next().is_some_and(|(until_ms, _)| until_ms <= clock_ms)
        };
        self.credits.keys().any(has_ended)
            || (self.has_ready(clock_ms) && self.next_holder(cluster).is_some())
    }

    /// Fails up to `max` leases that are overdue or whose node is down, and returns how many.
    pub(super) fn end_leases(&mut self, cluster: &Cluster, max: usize) -> usize {
        let (clock_ms, mut count) = (cluster.clock_ms(), 0);
        for holder in self.credits.keys().copied().collect::<Vec<_>>() {
            let is_up = cluster.is_live(holder.0, holder.1);
            let ended =
                self.at(Stage::Leased(holder)).take_while(|(until_ms, _)| !is_up || *until_ms <= clock_ms);
            for (_, id) in ended.take(max - count).collect::<Vec<_>>() {
                self.fail(
                    id,
                    if is_up { FailureReason::Timeout } else { FailureReason::Disconnected },
                    clock_ms,
                );
                count += 1;
            }
            if !is_up && self.at(Stage::Leased(holder)).next().is_none() {
                self.credits.remove(&holder);
            }
        }
        count
    }

    /// Removes a job without attempts left. Returns how many it had, and why the last one failed.
    pub(super) fn take_exhausted(&mut self, id: JobId, size_bytes: usize) -> Option<(u32, FailureReason)> {
        let job = self.jobs.get(&id).copied().filter(|job| job.stage == Stage::Exhausted)?;
        self.finish(id, size_bytes);
        self.totals.dead_lettered += 1;
        Some((job.attempts, job.reason?))
    }

    /// Discards all jobs, and returns how many.
    pub(super) fn purge(&mut self) -> u64 {
        let count = self.size().messages;
        (self.next, self.bytes) = (self.tail.messages, 0);
        self.holes = Holes::default();
        self.jobs.clear();
        self.order.clear();
        count
    }
}
