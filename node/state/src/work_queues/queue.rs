//! One work queue.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use super::dead::DeadLetters;
use super::flows::{FlowPlacement, FlowState};
use super::keys::{KeyHash, Keys};
use super::schedule::{Holder, Job, Schedule, ScheduleItem, Settled, Stage};
use super::{JobResult, QueueOptions, WorkQueueConfig};
use crate::backlog::feeds::Feeds;
use crate::jobs::ids::IdRanges;
use crate::jobs::{Assignment, JobId, Lease};
use crate::limits::{EXPIRED_RUNS_MAX, HANDED_OUT_MAX, JOBS_UNDER_WAY_MAX};
use crate::record::FailureReason;
use crate::{Cluster, Effect, Epoch, FeedId, FeedRange, Gap, Holes, NodeId, Size};

/// Where an unfinished job is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// It was never leased, and waits for a worker with room.
    Waiting,
    /// It waits for an older job with the same key.
    Blocked,
    InFlight,
    /// It was leased before, and waits for its backoff or for a worker.
    Retrying,
    /// It is about to become a dead letter.
    Exhausted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobStatus {
    pub state: JobState,
    /// Including the one in flight.
    pub attempts: u32,
    /// Of the last attempt that failed.
    pub reason: Option<FailureReason>,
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
    #[serde(skip)]
    pub flow: FlowState,
    /// Only for a flow's queue.
    #[serde(skip)]
    pub placement: Option<Box<FlowPlacement>>,
    /// The latest messages that a bridge's inbound flow has published.
    #[serde(skip)]
    pub(crate) received: Option<Arc<crate::sites::positions::Positions>>,
    #[serde(skip)]
    pub ids: IdRanges,
    /// All are after `next`.
    #[serde(skip)]
    pub holes: Holes,
    #[serde(skip)]
    pub options: QueueOptions,
    /// Empty unless the queue is ordered. A snapshot stores them in pages.
    #[serde(skip)]
    pub(crate) keys: Keys,
    tail: Size,
    /// The first job that was never leased. In an ordered queue it is the tail, and `keys` has the jobs.
    next: JobId,
    /// Of all unfinished jobs.
    bytes: u64,
    schedule: Schedule,
}

impl WorkQueue {
    pub(crate) fn new(config: Arc<WorkQueueConfig>, feeds: &mut Feeds) -> Self {
        Self {
            config,
            feed: feeds.next_id(),
            dead: DeadLetters::new(feeds.next_id()),
            totals: JobTotals::default(),
            flow: FlowState::default(),
            placement: None,
            received: None,
            ids: IdRanges::default(),
            holes: Holes::default(),
            tail: Size::default(),
            next: 0,
            bytes: 0,
            options: QueueOptions::default(),
            keys: Keys::default(),
            schedule: Schedule::default(),
        }
    }

    pub(crate) fn schedule_item(&self) -> ScheduleItem {
        self.schedule.item()
    }

    /// Completes a queue that was decoded from a snapshot.
    pub(crate) fn restore(&mut self, schedule: ScheduleItem) {
        self.schedule.restore(schedule);
    }

    pub(crate) fn restore_key(&mut self, job: JobId, key: KeyHash) {
        self.keys.push(job, key, self.schedule.get(job).is_some());
    }

    fn is_ordered(&self) -> bool {
        self.options.order_by.is_some()
    }

    /// The unfinished jobs.
    pub fn size(&self) -> Size {
        let unleased = (self.tail.messages - self.next).saturating_sub(self.holes.count());
        let others = if self.is_ordered() { self.keys.len() } else { self.schedule.len() };
        Size { messages: unleased + others as u64, bytes: self.bytes }
    }

    /// Jobs ever appended, redriven ones included.
    pub fn enqueued(&self) -> u64 {
        self.tail.messages
    }

    /// Jobs that a worker has.
    pub fn in_flight(&self) -> usize {
        self.schedule.leased()
    }

    /// Jobs that have failed, and wait for their next attempt or to become dead letters.
    pub fn retrying(&self) -> usize {
        self.schedule.len() - self.in_flight()
    }

    /// The oldest unfinished job.
    pub fn oldest(&self) -> Option<JobId> {
        self.unfinished(0).next()
    }

    /// The unfinished jobs from `start` on, in ascending order.
    pub fn unfinished(&self, start: JobId) -> impl Iterator<Item = JobId> {
        let mut runs = self.runs(start).peekable();
        // Only expired jobs are under way beyond `next`.
        let mut expired = self.schedule.ids(start.max(self.next)..).peekable();
        std::iter::from_fn(move || {
            while runs.next_if(|run| run.is_empty()).is_some() {}
            let before = runs.peek().map_or(JobId::MAX, |run| run.start);
            expired.next_if(|job| *job < before).or_else(|| runs.peek_mut()?.next())
        })
    }

    /// The unfinished jobs from `start` on, except those under way beyond `next`.
    fn runs(&self, start: JobId) -> impl Iterator<Item = Range<JobId>> {
        let end = if self.is_ordered() { start } else { self.next.max(start) };
        let single = self.keys.iter_from(start).map(|(job, _)| job).chain(self.schedule.ids(start..end));
        let unleased = self.next.max(start).min(self.tail.messages)..self.tail.messages;
        single.map(|job| job..job + 1).chain(self.holes.runs(unleased))
    }

    /// `None`: the job is finished.
    pub fn status(&self, job: JobId) -> Option<JobStatus> {
        let Some(under_way) = self.schedule.get(job) else {
            let is_unleased = (self.next..self.tail.messages).contains(&job) && !self.holes.contains(job);
            let is_blocked = self.keys.is_blocked(job).or(is_unleased.then_some(false))?;
            let state = if is_blocked { JobState::Blocked } else { JobState::Waiting };
            return Some(JobStatus { state, attempts: 0, reason: None });
        };
        let state = match under_way.stage {
            Stage::Backoff | Stage::Avoiding(_) => JobState::Retrying,
            Stage::Exhausted => JobState::Exhausted,
            Stage::Leased(_) => JobState::InFlight,
        };
        Some(JobStatus { state, attempts: under_way.attempts, reason: under_way.reason.clone() })
    }

    /// Whether this attempt is still leased to this epoch of the node.
    pub fn is_leased_to(&self, lease: Lease, node: NodeId, epoch: Epoch) -> bool {
        let job = self.schedule.get(lease.job);
        job.is_some_and(|job| job.stage == Stage::Leased((node, epoch)) && job.attempts == lease.attempt)
    }

    /// Whether an earlier attempt has completed the job, which only blocks its key until the current one ends.
    pub fn is_completed(&self, job: JobId) -> bool {
        self.schedule.get(job).is_some_and(Job::is_completed)
    }

    /// The unfinished job with this `job-id`.
    pub fn position_of(&self, job_id: u64) -> Option<JobId> {
        self.ids.positions_of(job_id).find(|job| self.status(*job).is_some())
    }

    /// Jobs without attempts left.
    pub fn exhausted(&self) -> impl Iterator<Item = JobId> {
        self.schedule.at(Stage::Exhausted).map(|(_, id)| id)
    }

    /// Whether another node has a worker that is neither stuck nor failing.
    pub fn has_healthy_workers_besides(&self, node: NodeId, epoch: Epoch, cluster: &Cluster) -> bool {
        self.schedule.has_healthy_besides((node, epoch), cluster)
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
        let expired = self.schedule.ids(self.next..).map(|job| job..job + 1);
        let mut runs = self.runs(0).chain(expired).peekable();
        // An ordered queue has a run for each job.
        let jobs = std::iter::from_fn(move || {
            let mut run = runs.next()?;
            while let Some(next) = runs.next_if(|next| next.start == run.end) {
                run.end = next.end;
            }
            Some(run)
        });
        let of = |feed| move |positions: Range<u64>| FeedRange { feed, positions };
        jobs.map(of(self.feed)).chain(self.dead.ranges().map(of(self.dead.feed)))
    }

    /// Appends the message being published. `name` is this queue's.
    pub(crate) fn append(&mut self, name: &str, message: &Message, feeds: &mut Feeds) {
        let (position, size_bytes) = (self.tail.messages, message.size_bytes());
        self.ids.append(position, self.oldest().unwrap_or(position), self.feed, feeds.id_seed);
        feeds.append_dated(self.feed, &mut self.tail, size_bytes);
        self.bytes += size_bytes as u64;
        if let Some(order) = self.options.order_by {
            self.keys.push(position, order.hash_of(name, message), false);
            self.next = self.tail.messages;
        }
    }

    /// Finishes the jobs before a place, for a reader that takes them in order and without leases. False if the place
    /// is not ahead.
    pub(crate) fn advance(&mut self, to: Size, cluster: &Cluster) -> bool {
        let is_ahead = to.messages > self.next && !to.exceeds(self.tail);
        if is_ahead {
            let before = self.size();
            let hole_bytes =
                if cluster.finishes_out_of_order() { self.holes.known_bytes_from(to) } else { 0 };
            self.move_next(to.messages);
            self.bytes = self.tail.bytes;
            self.release(to.bytes + hole_bytes);
            self.totals.acknowledged += (before - self.size()).messages;
        }
        is_ahead
    }

    /// As [`Self::advance`], for jobs behind an unfinished one. Beyond the limit on holes, they wait for it.
    pub(crate) fn finish_ahead(&mut self, Range { start, end }: Range<Size>) {
        let positions = start.messages..end.messages;
        let is_valid = positions.start > self.next && !positions.is_empty() && !end.exceeds(self.tail);
        if is_valid && self.holes.has_room_for(&positions, crate::limits::FLOW_HOLES_MAX) {
            let before = self.size();
            let gap = Gap {
                feed: self.feed,
                positions,
                start_bytes: Some(start.bytes),
                end_bytes: Some(end.bytes),
            };
            let bytes = self.holes.merge(gap);
            self.release(bytes);
            self.totals.acknowledged += (before - self.size()).messages;
        }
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
                let keyed = self.keys.iter_from(gap.positions.start).map(|(job, _)| job);
                let keyed = keyed.take_while(|job| *job < gap.positions.end);
                for job in keyed.chain(self.schedule.ids(gap.positions.clone())).collect::<Vec<_>>() {
                    self.remove(job);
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

    fn next_lease(&self, cluster: &Cluster) -> Option<(Holder, JobId)> {
        let fresh = self.keys.first_runnable().or((self.next < self.tail.messages).then_some(self.next));
        self.schedule.next_lease(
            fresh.filter(|_| self.schedule.len() < JOBS_UNDER_WAY_MAX),
            &self.config,
            cluster,
        )
    }

    /// Leases ready jobs to nodes with credit, and returns how many. The next tick continues after [`HANDED_OUT_MAX`].
    pub(crate) fn assign(&mut self, name: &Arc<str>, cluster: &Cluster, effects: &mut Vec<Effect>) -> usize {
        let (mut by_holder, mut count) = (BTreeMap::<Holder, (Vec<Lease>, Vec<JobId>)>::new(), 0);
        while count < HANDED_OUT_MAX
            && let Some((holder, job)) = self.next_lease(cluster)
        {
            let (lease, is_isolated) = self.schedule.lease(job, holder, &self.config, cluster);
            self.keys.note_under_way(job);
            self.move_next(self.next.max(job + 1));
            let (leases, isolated) = by_holder.entry(holder).or_default();
            leases.push(lease);
            isolated.extend(is_isolated.then_some(job));
            count += 1;
        }
        for ((node, epoch), (leases, isolated)) in by_holder {
            let (name, total) = (Arc::clone(name), self.schedule.assigned((node, epoch)));
            let (feed, ids) = (self.feed, self.ids.clone());
            effects.push(Effect::Jobs(Box::new(Assignment {
                node,
                epoch,
                name,
                feed,
                leases,
                isolated,
                ids,
                total,
                first_token: None,
            })));
        }
        count
    }

    pub(crate) fn set_credit(&mut self, holder: Holder, limit: u64, healthy_workers: Option<u32>) {
        self.schedule.set_credit(holder, limit, healthy_workers);
    }

    /// Returns whether the job is completed.
    pub(crate) fn settle(
        &mut self,
        holder: Holder,
        lease: Lease,
        result: &JobResult,
        cluster: &Cluster,
    ) -> bool {
        // The next job of its key must not start beside the copy that is still running.
        if let JobResult::DoneLate { size_bytes } = *result
            && self.is_ordered()
            && self.schedule.finish_after_lease(lease.job, size_bytes)
        {
            return true;
        }
        match self.schedule.settle(holder, lease, result, &self.config, cluster) {
            Settled::Unfinished => {}
            Settled::AttemptFailed => self.totals.failed_attempts += 1,
            Settled::Done { size_bytes } => {
                self.finish(lease.job, size_bytes as usize);
                self.totals.acknowledged += 1;
                return true;
            }
        }
        false
    }

    /// Exhausts those of these jobs that wait, and returns how many.
    pub(crate) fn expire(&mut self, jobs: &[JobId]) -> u64 {
        let waits = |job: &JobId| {
            self.status(*job)
                .is_some_and(|job| !matches!(job.state, JobState::InFlight | JobState::Exhausted))
        };
        // Jobs in backoff may fill the schedule, and must not keep expired ones from being buried.
        let room = (2 * JOBS_UNDER_WAY_MAX).saturating_sub(self.schedule.len());
        let jobs: Vec<JobId> = jobs.iter().copied().filter(waits).take(room).collect();
        let mut count = 0;
        for run in jobs.chunk_by(|a, b| a + 1 == *b) {
            let positions = run[0]..run[0] + run.len() as u64;
            if positions.start > self.next && !self.holes.has_room_for(&positions, EXPIRED_RUNS_MAX) {
                continue;
            }
            let gap = Gap { feed: self.feed, positions, start_bytes: None, end_bytes: None };
            self.holes.add(&gap, self.next..self.tail.messages);
            self.move_next(self.next);
            for job in run {
                self.schedule.expire(*job);
                self.keys.note_under_way(*job);
            }
            count += run.len() as u64;
        }
        count
    }

    /// Removes those of these jobs that wait, and returns how many. A job whose last attempt failed is still buried.
    pub(crate) fn discard_expired(&mut self, jobs: &[(JobId, u32)]) -> u64 {
        self.expire(&jobs.iter().map(|(job, _)| *job).collect::<Vec<_>>());
        let mut count = 0;
        for &(job, size_bytes) in jobs {
            let under_way = self.schedule.get(job).filter(|job| job.stage == Stage::Exhausted);
            if under_way.is_some_and(|job| job.reason == Some(FailureReason::Expired)) {
                self.finish(job, size_bytes as usize);
                count += 1;
            }
        }
        count
    }

    fn remove(&mut self, job: JobId) {
        self.schedule.take(job);
        self.keys.remove(job, |next| self.schedule.get(next).is_some());
    }

    fn finish(&mut self, job: JobId, size_bytes: usize) {
        self.remove(job);
        self.release(size_bytes as u64);
    }

    /// Whether a tick has anything to do.
    pub(crate) fn is_due(&self, cluster: &Cluster) -> bool {
        self.schedule.has_dead_holders(cluster)
            || self.schedule.ended(cluster).next().is_some()
            || self.next_lease(cluster).is_some()
    }

    /// Whether any job is leased or waits for a retry.
    pub(crate) fn has_deadlines(&self) -> bool {
        self.schedule.len() > 0
    }

    /// Ends up to `max` leases that are overdue or whose node is down, and returns how many.
    pub(super) fn end_leases(&mut self, cluster: &Cluster, max: usize) -> usize {
        let ended: Vec<_> = self.schedule.ended(cluster).take(max).collect();
        for (holder, lease, result) in &ended {
            self.settle(*holder, *lease, result, cluster);
        }
        self.schedule.forget_dead_holders(cluster);
        ended.len()
    }

    /// Removes a job without attempts left. Returns how many it had, and why the last one failed.
    pub(crate) fn take_exhausted(&mut self, id: JobId, size_bytes: usize) -> Option<(u32, FailureReason)> {
        let job = self.schedule.get(id).filter(|job| job.stage == Stage::Exhausted)?.clone();
        self.finish(id, size_bytes);
        self.totals.dead_lettered += 1;
        Some((job.attempts, job.reason?))
    }

    /// Discards all jobs, and returns how many.
    pub(crate) fn purge(&mut self) -> u64 {
        let count = self.size().messages;
        (self.next, self.bytes) = (self.tail.messages, 0);
        (self.holes, self.keys) = Default::default();
        self.schedule.clear();
        count
    }
}
