//! The workers of one queue on this node: which one gets a job, and the credit that the node gives for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mqtt::ReasonCode;
use session::{Cause, Conn, Ended, JobTicket, Reason};
use state::limits::JOBS_UNDER_WAY_MAX;
use state::{
    Assignment, Epoch, FailureReason, FeedId, JobId, JobResult, Lease, QUEUE_PREFIX, Report, WorkQueue,
    WorkQueueConfig,
};
use util::env::{self, Instant};

use super::WorkerInfo;
use super::held::{Leased, RENEWAL_INTERVAL};
use super::receipt::Receipt;
use super::worker::{CrashLoop, Worker, WorkerSubscription};
use crate::lease::NO_QUORUM;
use crate::node::LocalNode;
use crate::topics::answer::{Answer, Verb};

/// How long a job waits here for a suitable worker before other nodes get a chance.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A report, and the answers that are acknowledged once it is committed.
pub(super) struct PendingReport {
    pub report: Report,
    pub receipts: Vec<Receipt>,
    /// It is a `done` for a job that its worker no longer holds, and succeeds only if it completes the job.
    pub is_late: bool,
}

/// A job that has a worker, and has yet to be read and sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placed {
    pub conn: u64,
    pub serial: u64,
    pub job: Leased,
}

pub(super) struct Pool {
    pub name: Arc<str>,
    pub config: Arc<WorkQueueConfig>,
    pub epoch: Epoch,
    pub feed: FeedId,
    /// Whether another node has a healthy worker.
    pub has_healthy_elsewhere: bool,
    /// No credit is given until then.
    pub paused_until: Option<Instant>,
    /// By connection.
    workers: BTreeMap<u64, Worker>,
    /// Workers that may have room, in the order of their turns.
    turns: VecDeque<u64>,
    /// Workers whose room has to be computed again.
    changed: BTreeSet<u64>,
    /// Jobs that the workers have room for.
    free: u64,
    healthy: u32,
    /// Jobs without a worker, the oldest first.
    waiting: VecDeque<Leased>,
    /// The worker that gets no other jobs, so that it becomes idle for an isolated one.
    draining: Option<u64>,
    /// The connection that last failed or released a job, and until when the job avoids it.
    avoided: BTreeMap<JobId, (u64, Instant)>,
    crash_loop: Option<CrashLoop>,
    next_serial: u64,
    /// See [`Assignment::total`].
    assigned: u64,
    /// The credit and the healthy workers as last proposed.
    reported: (u64, u32),
    results: Vec<(Lease, JobResult)>,
    /// Of the answers among the results.
    receipts: Vec<Receipt>,
    /// Late completions, which fail if the job has become a dead letter meanwhile.
    late: Vec<((Lease, JobResult), Receipt)>,
}

impl Pool {
    pub(super) fn new(name: Arc<str>, feed: FeedId, config: Arc<WorkQueueConfig>, epoch: Epoch) -> Self {
        Self {
            name,
            config,
            epoch,
            feed,
            has_healthy_elsewhere: false,
            paused_until: None,
            workers: BTreeMap::new(),
            turns: VecDeque::new(),
            changed: BTreeSet::new(),
            free: 0,
            healthy: 0,
            waiting: VecDeque::new(),
            draining: None,
            avoided: BTreeMap::new(),
            crash_loop: None,
            next_serial: 0,
            assigned: 0,
            reported: (0, 0),
            results: Vec::new(),
            receipts: Vec::new(),
            late: Vec::new(),
        }
    }

    /// Jobs can outlast the last worker: a node without a lease does not place or return them.
    pub(super) fn needs_review(&self) -> bool {
        !self.workers.is_empty() || !self.waiting.is_empty()
    }

    fn ack_timeout(&self) -> Duration {
        Duration::from_millis(self.config.ack_timeout_ms)
    }

    pub(super) fn attach(&mut self, conn: &Arc<Conn>, filter: Box<str>, subscription: WorkerSubscription) {
        let worker = self.workers.entry(conn.id()).or_insert_with(|| Worker::new(conn, self.crash_loop));
        worker.subscriptions.insert(filter, subscription);
        self.changed.insert(conn.id());
    }

    /// The worker can still answer the jobs that it has.
    pub(super) fn unsubscribe(&mut self, conn: u64, filter: &str) {
        if self.workers.get_mut(&conn).is_some_and(|worker| worker.subscriptions.remove(filter).is_some()) {
            self.changed.insert(conn);
        }
    }

    pub(super) fn ended(&mut self, conn: u64, why: Ended) {
        let Some(worker) = self.remove(conn) else { return };
        let is_crash = |(_, result)| matches!(result, JobResult::Interrupted { is_orderly: false, .. });
        if !worker.is_proven && worker.ended(why).any(is_crash) {
            self.crash_loop = Some(CrashLoop::after_crash(self.crash_loop, env::now()));
        }
        self.results.extend(worker.ended(why));
    }

    fn remove(&mut self, conn: u64) -> Option<Worker> {
        let worker = self.workers.remove(&conn)?;
        self.free -= worker.free;
        self.healthy -= u32::from(worker.is_counted);
        if self.workers.is_empty() {
            self.avoided.clear();
        }
        Some(worker)
    }

    pub(super) fn acknowledged(&mut self, conn: u64, ticket: JobTicket, code: ReasonCode) {
        let Some(worker) = self.workers.get(&conn) else { return };
        self.changed.insert(conn);
        let index = worker.held.index_of(ticket.serial).filter(|index| !worker.held.get(*index).is_explicit);
        if let Some(index) = index {
            let verb =
                if code.is_error() { Verb::Fail(FailureReason::Rejected(code.as_u8())) } else { Verb::Done };
            self.answer_at(conn, index, verb, None);
        }
    }

    /// Returns the receipt if the connection does not hold that job.
    pub(super) fn answer(
        &mut self,
        node: &LocalNode,
        answer: &Answer,
        receipt: Receipt,
    ) -> Result<(), Receipt> {
        let (conn, prefers_live) = (receipt.conn.id(), matches!(answer.verb, Verb::Extend(_)));
        let held = self.workers.get(&conn).map(|worker| &worker.held);
        let find = |only_live| held?.find(answer.job_id, answer.attempt, only_live);
        let Some(index) = find(prefers_live).or_else(|| find(false)) else { return Err(receipt) };
        // An extension does not pass through the log, which may have purged the job or taken an earlier worker's `done`.
        let is_lost = prefers_live
            && held.is_some_and(|held| {
                let lease = held.get(index).job.lease;
                !self.queue_matches(node, |queue| queue.is_leased_to(lease, node.me, self.epoch))
            });
        if is_lost {
            receipt.send(ReasonCode::NoMatchingSubscribers);
        }
        self.answer_at(conn, index, answer.verb.clone(), (!is_lost).then_some(receipt));
        Ok(())
    }

    /// Whether the job may be sent. The state may have changed since it was assigned.
    pub(super) fn is_runnable(&self, node: &LocalNode, lease: Lease) -> bool {
        self.queue_matches(node, |queue| {
            queue.is_leased_to(lease, node.me, self.epoch) && !queue.is_completed(lease.job)
        })
    }

    fn queue_matches(&self, node: &LocalNode, predicate: impl FnOnce(&WorkQueue) -> bool) -> bool {
        let state = node.state();
        state.work_queues().get(&self.name).is_some_and(|queue| queue.feed == self.feed && predicate(queue))
    }

    fn answer_at(&mut self, conn: u64, index: usize, verb: Verb, receipt: Option<Receipt>) {
        let timeout = self.ack_timeout();
        let Some(worker) = self.workers.get_mut(&conn) else { return };
        let is_live = worker.held.get(index).is_live();
        if verb == Verb::Done && !worker.is_proven {
            self.crash_loop = None;
        }
        self.changed.insert(conn);
        match (worker.answer(index, verb, timeout, env::now()), receipt) {
            (Some((lease, result)), receipt) => self.settle_answered(conn, lease, result, receipt),
            (None, Some(receipt)) if is_live => receipt.send(ReasonCode::Success),
            (None, Some(receipt)) => receipt.send(ReasonCode::NoMatchingSubscribers),
            (None, None) => {}
        }
    }

    pub(super) fn settle_answered(
        &mut self,
        conn: u64,
        lease: Lease,
        result: JobResult,
        receipt: Option<Receipt>,
    ) {
        match receipt.filter(|receipt| receipt.ticket.is_some()) {
            Some(receipt) if matches!(result, JobResult::DoneLate { .. }) => {
                self.late.push(((lease, result), receipt))
            }
            receipt => {
                self.receipts.extend(receipt);
                self.settle_for(conn, lease, result);
            }
        }
    }

    fn settle(&mut self, lease: Lease, result: JobResult) {
        self.results.push((lease, result));
    }

    fn settle_for(&mut self, conn: u64, lease: Lease, result: JobResult) {
        let delay_ms = match result {
            JobResult::Failed(_) => Some(self.config.backoff_after(lease.attempt)),
            JobResult::Released { delay_ms } => Some(delay_ms.into()),
            _ => None,
        };
        if let Some(delay_ms) = delay_ms {
            let until = env::now() + Duration::from_millis(delay_ms + self.config.avoidance_ms());
            self.avoided.insert(lease.job, (conn, until));
            // Most entries are of jobs that were finished on another node.
            if self.avoided.len() > JOBS_UNDER_WAY_MAX {
                self.avoided.pop_first();
            }
        }
        self.settle(lease, result);
    }

    pub(super) fn assigned(
        &mut self,
        Assignment { leases, mut isolated, ids, total, first_token, .. }: Assignment,
    ) {
        let renewed_at = env::now();
        isolated.sort_unstable();
        self.assigned = total;
        self.waiting.extend((0..).zip(leases).map(|(index, lease)| Leased {
            lease,
            job_id: ids.job_id(lease.job),
            fencing_token: first_token.map(|first| first.saturating_add(index)),
            is_isolated: isolated.binary_search(&lease.job).is_ok(),
            renewed_at,
        }));
    }

    /// Gives waiting jobs to workers, and returns those to the cluster that are not worth keeping.
    pub(super) fn place(&mut self) -> Vec<Placed> {
        self.update_room();
        let (mut placed, mut lacks_idle_worker, mut lacks_retry_room) = (Vec::new(), false, false);
        let isolated = self.waiting.iter().find(|job| job.is_isolated);
        self.draining = isolated.and_then(|job| {
            let suitable = self.workers.iter().filter(|(conn, worker)| self.suits(job, **conn, worker));
            let ranked = suitable.filter_map(|(conn, worker)| {
                Some((worker.held.before_isolated(self.config.prefetch)?, worker.free == 0, *conn))
            });
            ranked.min().map(|(.., conn)| conn)
        });
        let has_subscribers =
            !self.waiting.is_empty() && self.workers.values().any(|worker| worker.subscription().is_some());
        for job in std::mem::take(&mut self.waiting) {
            // After an outage, thousands of retries may wait beside many suspect workers.
            let is_futile = (job.is_isolated && lacks_idle_worker) || (job.is_retry() && lacks_retry_room);
            match (!is_futile).then(|| self.choose(job)).flatten() {
                Some(chosen) => placed.push(chosen),
                // With room that does not suit it, a job that was returned would come back at once.
                None if has_subscribers && (job.is_isolated || self.room() > 0) => {
                    lacks_idle_worker |= job.is_isolated;
                    lacks_retry_room |= !is_futile && !self.may_have_retry_room();
                    self.waiting.push_back(job);
                }
                None => self.settle(job.lease, JobResult::Returned { delay_ms: 0 }),
            }
        }
        self.draining = self.draining.filter(|_| lacks_idle_worker);
        placed
    }

    fn has_healthy(&self) -> bool {
        self.healthy > 0 || self.has_healthy_elsewhere
    }

    fn may_have_retry_room(&self) -> bool {
        let mut listed = self.turns.iter().filter_map(|conn| self.workers.get(conn));
        !self.has_healthy() || listed.any(|worker| worker.free > 0 && !worker.is_suspect())
    }

    /// A suspect worker gets only first attempts while a healthy one exists, so it can cost a job one attempt at most.
    fn suits(&self, job: &Leased, conn: u64, worker: &Worker) -> bool {
        let is_avoided =
            self.avoided.get(&job.lease.job).is_some_and(|(of, until)| *of == conn && env::now() < *until);
        let has_alternative = || match self.healthy {
            0 => self.workers.iter().any(|(other, worker)| *other != conn && worker.is_responsive()),
            healthy => healthy > u32::from(worker.is_counted),
        };
        let is_unfit = (job.is_retry() && worker.is_suspect() && self.has_healthy())
            || (is_avoided && has_alternative());
        worker.subscription().is_some() && !is_unfit
    }

    /// Gives a job to the first suitable worker in turn.
    fn choose(&mut self, job: Leased) -> Option<Placed> {
        while self
            .turns
            .front()
            .is_some_and(|conn| self.workers.get(conn).is_none_or(|worker| worker.free == 0))
        {
            let conn = self.turns.pop_front()?;
            self.workers.entry(conn).and_modify(|worker| worker.is_listed = false);
        }
        let first = |is_available: &dyn Fn(u64, &Worker) -> bool| {
            self.turns.iter().position(|conn| {
                let worker = self.workers.get(conn).filter(|worker| worker.free > 0);
                worker.is_some_and(|worker| is_available(*conn, worker) && self.suits(&job, *conn, worker))
            })
        };
        let turn = match job.is_isolated {
            true => first(&|_, worker| worker.held.live() == 0)
                .or_else(|| first(&|_, worker| worker.held.before_isolated(self.config.prefetch) == Some(0))),
            false => first(&|conn, _| self.draining != Some(conn)),
        }?;
        let (conn, deadline) = (self.turns.remove(turn)?, env::now() + self.ack_timeout());
        let worker = self.workers.get_mut(&conn)?;
        let used = if job.is_isolated { worker.free } else { 1 };
        (worker.free, self.free) = (worker.free - used, self.free - used);
        worker.is_listed = worker.free > 0;
        self.turns.extend(worker.is_listed.then_some(conn));
        self.next_serial += 1;
        worker.note_chosen(self.next_serial);
        worker.held.push(self.next_serial, job, worker.subscription()?.1, deadline);
        self.avoided.remove(&job.lease.job);
        Some(Placed { conn, serial: self.next_serial, job })
    }

    pub(super) fn worker(&self, conn: u64) -> Option<&Worker> {
        self.workers.get(&conn)
    }

    pub(super) fn sent(&mut self, placed: Placed, size_bytes: u32) {
        let deadline = env::now() + self.ack_timeout();
        self.workers
            .entry(placed.conn)
            .and_modify(|worker| worker.held.sent(placed.serial, size_bytes, deadline));
    }

    pub(super) fn not_sent(&mut self, placed: Placed, result: JobResult) {
        if let Some(worker) = self.workers.get_mut(&placed.conn) {
            worker.held.index_of(placed.serial).and_then(|index| worker.held.remove(index));
            self.changed.insert(placed.conn);
        }
        self.settle_for(placed.conn, placed.job.lease, result);
    }

    /// Deadlines pass, and connections get room, without an event.
    pub(super) fn review(&mut self, now: Instant) {
        let mut results = Vec::new();
        for (conn, worker) in &mut self.workers {
            worker.review(&self.config, now, |lease, result| results.push((*conn, lease, result)));
        }
        results.into_iter().for_each(|(conn, lease, result)| self.settle_for(conn, lease, result));
        self.changed.extend(self.workers.keys());
        // A worker drains only while an isolated job waits, so one of them stays.
        let mut stays = self.draining.is_some();
        self.waiting.retain_mut(|job| {
            if job.is_isolated && std::mem::take(&mut stays) {
                if job.renewed_at + RENEWAL_INTERVAL <= now {
                    job.renewed_at = now;
                    self.results.push((job.lease, JobResult::Renewed));
                }
                return true;
            }
            let is_kept = now < job.renewed_at + WAIT_MAX;
            self.results.extend((!is_kept).then_some((job.lease, JobResult::Returned { delay_ms: 0 })));
            is_kept
        });
    }

    fn update_room(&mut self) {
        let now = env::now();
        for conn in std::mem::take(&mut self.changed) {
            let Some(worker) = self.workers.get_mut(&conn) else { continue };
            let is_healthy = worker.is_healthy();
            self.healthy = self.healthy + u32::from(is_healthy) - u32::from(worker.is_counted);
            worker.is_counted = is_healthy;
            let free = worker.room(self.config.prefetch, self.healthy > 0 || self.has_healthy_elsewhere, now);
            (self.free, worker.free) = (self.free - worker.free + free, free);
            if free > 0 && !std::mem::replace(&mut worker.is_listed, true) {
                self.turns.push_back(conn);
            }
            if worker.subscriptions.is_empty() && worker.held.len() == 0 {
                self.remove(conn);
            }
        }
        // A queue without jobs never comes to the entries of workers that have left.
        if self.turns.len() > 2 * self.workers.len() {
            self.turns.retain(|conn| self.workers.contains_key(conn));
        }
    }

    /// Room for jobs that need not run alone.
    fn room(&self) -> u64 {
        self.free - self.draining.and_then(|conn| self.workers.get(&conn)).map_or(0, |worker| worker.free)
    }

    /// What the cluster has to learn.
    pub(super) fn take_proposals(&mut self) -> Vec<PendingReport> {
        self.update_room();
        self.paused_until = self.paused_until.filter(|until| env::now() < *until);
        let (room, healthy_workers) =
            if self.paused_until.is_some() { (0, 0) } else { (self.room(), self.healthy.min(2)) };
        let credit = self.assigned + room;
        let proposal = |results, receipts, is_late| PendingReport {
            report: Report {
                name: self.name.clone(),
                feed: self.feed,
                results,
                credit,
                healthy_workers: Some(healthy_workers),
            },
            receipts,
            is_late,
        };
        // Each has a command of its own, whose outcome tells whether it was in time.
        let late = self.late.drain(..).map(|(result, receipt)| proposal(vec![result], vec![receipt], true));
        let mut proposals: Vec<PendingReport> = late.collect();
        if !self.results.is_empty() || (credit, healthy_workers) != self.reported {
            proposals.push(proposal(
                std::mem::take(&mut self.results),
                std::mem::take(&mut self.receipts),
                false,
            ));
        }
        self.reported = (credit, healthy_workers);
        proposals
    }

    /// Disconnects all workers, or with `only_implicit` those that use implicit acknowledgement (`$queue`).
    pub(super) fn close_workers(&self, only_implicit: bool, why: &str) {
        for worker in self.workers.values() {
            if !only_implicit || worker.subscriptions.keys().any(|filter| filter.starts_with(QUEUE_PREFIX)) {
                worker.conn.close(Cause::Server, Reason::new(ReasonCode::AdministrativeAction, why));
            }
        }
    }

    /// Disconnects the workers that have jobs, because this node is cut off and other workers may have them by now.
    pub(super) fn close_busy_workers(&self) {
        for worker in self.workers.values().filter(|worker| worker.held.live() > 0) {
            worker.conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, NO_QUORUM));
        }
    }

    /// The queue was removed.
    pub(super) fn close(&self) {
        let receipts = self.receipts.iter().chain(self.late.iter().map(|(_, receipt)| receipt));
        receipts.for_each(|receipt| receipt.send(ReasonCode::NoMatchingSubscribers));
        self.close_workers(false, "the work queue was removed");
    }

    pub(super) fn info(&self) -> Vec<WorkerInfo> {
        self.workers.values().map(Worker::info).collect()
    }
}
