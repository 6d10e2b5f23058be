//! The workers of one queue on this node, and the credit that the node gives for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, JobTicket, Reason};
use state::{Epoch, FailureReason, FeedId, JobResult, Lease, WorkCommand, WorkQueueConfig};
use util::env::{self, Instant};

use super::WorkerInfo;

/// Overdue jobs that a worker may hold besides its prefetch.
const OVERDUE_MAX: usize = 64;

pub(super) struct Worker {
    pub conn: Arc<Conn>,
    /// Its subscriptions to the queue, with their identifiers. Without any, it only finishes its jobs.
    pub filters: BTreeMap<Box<str>, u32>,
    /// Unacknowledged jobs with their deadlines.
    jobs: BTreeMap<Lease, Instant>,
    /// Its share of [`Pool::free`].
    free: u64,
    /// Its last acknowledgement.
    answered_at: Instant,
    is_listed: bool,
}

pub(super) struct Pool {
    pub name: Arc<str>,
    pub config: Arc<WorkQueueConfig>,
    pub epoch: Epoch,
    feed: FeedId,
    /// By connection.
    workers: BTreeMap<u64, Worker>,
    /// Workers that may have room, in the order of their turns.
    turns: VecDeque<u64>,
    /// Jobs that the workers have room for.
    free: u64,
    /// Whether jobs are ready that no node has credit for.
    pub has_unclaimed: bool,
    /// No credit is given until then.
    pub paused_until: Option<Instant>,
    /// See [`state::Assignment::total`].
    pub assigned: u64,
    /// As last proposed.
    credit: u64,
    results: Vec<(Lease, JobResult)>,
    /// Workers whose room has to be computed again.
    changed: BTreeSet<u64>,
}

impl Pool {
    pub(super) fn new(name: Arc<str>, feed: FeedId, config: Arc<WorkQueueConfig>, epoch: Epoch) -> Self {
        Self {
            name,
            config,
            epoch,
            feed,
            workers: BTreeMap::new(),
            turns: VecDeque::new(),
            free: 0,
            has_unclaimed: false,
            paused_until: None,
            assigned: 0,
            credit: 0,
            results: Vec::new(),
            changed: BTreeSet::new(),
        }
    }

    pub(super) fn has_workers(&self) -> bool {
        !self.workers.is_empty()
    }

    pub(super) fn attach(&mut self, conn: &Arc<Conn>, filter: Box<str>, id: u32) {
        let new = || Worker {
            conn: conn.clone(),
            filters: BTreeMap::new(),
            jobs: BTreeMap::new(),
            free: 0,
            answered_at: env::now(),
            is_listed: false,
        };
        self.workers.entry(conn.id()).or_insert_with(new).filters.insert(filter, id);
        self.changed.insert(conn.id());
    }

    /// The worker can still acknowledge the jobs that it has.
    pub(super) fn unsubscribe(&mut self, conn: u64, filter: &str) {
        if self.workers.get_mut(&conn).is_some_and(|worker| worker.filters.remove(filter).is_some()) {
            self.changed.insert(conn);
        }
    }

    /// The connection has ended, so its jobs have failed.
    pub(super) fn remove(&mut self, conn: u64) {
        let Some(worker) = self.workers.remove(&conn) else { return };
        self.free -= worker.free;
        let failed = JobResult::Failed(FailureReason::Disconnected);
        self.results.extend(worker.jobs.into_keys().map(|lease| (lease, failed.clone())));
    }

    pub(super) fn acknowledged(&mut self, conn: u64, ticket: JobTicket, code: ReasonCode) {
        if let Some(worker) = self.workers.get_mut(&conn) {
            worker.jobs.remove(&ticket.lease);
            worker.answered_at = env::now();
            self.changed.insert(conn);
        }
        let result = match code.is_error() {
            true => JobResult::Failed(FailureReason::Rejected(code.as_u8())),
            false => JobResult::Done { size_bytes: ticket.size_bytes },
        };
        self.settle(ticket.lease, result);
    }

    pub(super) fn settle(&mut self, lease: Lease, result: JobResult) {
        self.results.push((lease, result));
    }

    /// The worker whose turn it is. It uses up one unit of its room.
    pub(super) fn next_worker(&mut self) -> Option<&mut Worker> {
        self.update_room();
        while let Some(conn) = self.turns.pop_front() {
            let Some(worker) = self.workers.get_mut(&conn) else { continue };
            worker.is_listed = worker.free > 1;
            if worker.free > 0 {
                (worker.free, self.free) = (worker.free - 1, self.free - 1);
                self.turns.extend(worker.is_listed.then_some(conn));
                return self.workers.get_mut(&conn);
            }
        }
        None
    }

    /// Deadlines pass, and connections get room, without an event.
    pub(super) fn review(&mut self) {
        self.changed.extend(self.workers.keys());
    }

    fn update_room(&mut self) {
        let (now, timeout) = (env::now(), Duration::from_millis(self.config.ack_timeout_ms));
        for conn in std::mem::take(&mut self.changed) {
            let Some(worker) = self.workers.get_mut(&conn) else { continue };
            let free = worker.room(self.config.prefetch, self.has_unclaimed, now, timeout);
            (self.free, worker.free) = (self.free - worker.free + free, free);
            if free > 0 && !std::mem::replace(&mut worker.is_listed, true) {
                self.turns.push_back(conn);
            }
            if worker.filters.is_empty() && worker.jobs.is_empty() {
                self.remove(conn);
            }
        }
        // A queue without jobs never comes to the entries of workers that have left.
        if self.turns.len() > 2 * self.workers.len() {
            self.turns.retain(|conn| self.workers.contains_key(conn));
        }
    }

    /// What the cluster has to learn.
    pub(super) fn take_command(&mut self) -> Option<WorkCommand> {
        self.update_room();
        self.paused_until = self.paused_until.filter(|until| env::now() < *until);
        let credit = self.assigned + if self.paused_until.is_some() { 0 } else { self.free };
        if self.results.is_empty() && credit == self.credit {
            return None;
        }
        self.credit = credit;
        let (name, results) = (self.name.clone(), std::mem::take(&mut self.results));
        Some(WorkCommand::Settle { name, feed: self.feed, results, credit })
    }

    pub(super) fn close_all(&self, why: &str) {
        for worker in self.workers.values() {
            worker.conn.close(Cause::Server, Reason::new(ReasonCode::AdministrativeAction, why));
        }
    }

    pub(super) fn info(&self) -> Vec<WorkerInfo> {
        let now = env::now();
        let info = |worker: &Worker| WorkerInfo {
            client: worker.conn.client().into(),
            in_flight: worker.jobs.len(),
            overdue: worker.overdue(now),
            is_suspect: false,
        };
        self.workers.values().map(info).collect()
    }
}

impl Worker {
    pub(super) fn sent(&mut self, lease: Lease, ack_timeout_ms: u64) {
        self.jobs.insert(lease, env::now() + Duration::from_millis(ack_timeout_ms));
    }

    fn overdue(&self, now: Instant) -> usize {
        self.jobs.values().filter(|deadline| **deadline <= now).count()
    }

    /// Overdue jobs do not count for the prefetch, so a job that is never acknowledged blocks no other. They do keep their
    /// packet ids, and only a new connection frees these.
    fn room(&mut self, prefetch: u32, has_unclaimed: bool, now: Instant, timeout: Duration) -> u64 {
        if self.filters.is_empty() {
            return 0;
        }
        let overdue = self.overdue(now);
        let window = if overdue >= OVERDUE_MAX { 0 } else { self.conn.paced().room(QoS::AtLeastOnce) };
        let newest = self.jobs.values().max().filter(|deadline| **deadline <= now);
        if window == 0 && newest.is_some_and(|deadline| *deadline + timeout <= now) {
            let why =
                Reason::new(ReasonCode::QuotaExceeded, "all jobs in flight have exceeded the ack timeout");
            self.conn.close(Cause::Server, why);
        }
        // It has missed a deadline and may hang, so it gets only jobs that nobody else takes.
        let is_silent = self.jobs.values().any(|deadline| (self.answered_at..=now).contains(deadline));
        if is_silent && !has_unclaimed {
            return 0;
        }
        u64::from(prefetch).saturating_sub((self.jobs.len() - overdue) as u64).min(window.into())
    }
}
