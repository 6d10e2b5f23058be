//! One worker: its subscriptions, how well it is doing, and how many jobs it may get.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Ended, Reason};
use state::{JobResult, Lease, WORKER_PREFIX, WorkQueueConfig};
use util::env::Instant;

use super::WorkerInfo;
use super::held::Held;
use crate::topics::answer::Verb;

/// Overdue jobs that a worker may hold besides its prefetch.
const OVERDUE_MAX: usize = 64;
/// A worker is suspect after this many failures in a row.
const FAILURES_MAX: u32 = 3;
/// The pause after a suspect worker's first failed probe. It doubles with each further one.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerSubscription {
    pub qos: QoS,
    /// Its Subscription Identifier.
    pub id: u32,
}

/// A worker has missed a deadline, and has not answered since.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    /// Another job has timed out behind the first.
    is_blocking: bool,
}

/// Connections in a row that crashed with a job before they had completed one. A worker in a crash loop may have a new
/// client ID each time, so new connections start as suspect until one of them completes a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct CrashLoop {
    crashes: u32,
    last_at: Instant,
}

impl CrashLoop {
    pub(super) fn after_crash(before: Option<Self>, now: Instant) -> Self {
        Self { crashes: before.map_or(1, |before| before.crashes.saturating_add(1)), last_at: now }
    }
}

fn probe_pause(failed_probes: u32) -> Duration {
    let doublings = failed_probes.checked_sub(1);
    doublings
        .map_or(Duration::ZERO, |n| PROBE_PAUSE.saturating_mul(2_u32.saturating_pow(n)).min(PROBE_PAUSE_MAX))
}

pub(super) struct Worker {
    pub conn: Arc<Conn>,
    /// Without any, it only finishes its jobs.
    pub subscriptions: BTreeMap<Box<str>, WorkerSubscription>,
    pub held: Held,
    /// Its share of the pool's room.
    pub free: u64,
    /// Whether the pool has it among its turns, and among its healthy workers.
    pub is_listed: bool,
    pub is_counted: bool,
    /// It has completed a job.
    pub is_proven: bool,
    silence: Option<Silence>,
    /// Since when it has had neither a live job nor room for one, and has not answered.
    full_since: Option<Instant>,
    /// That has lasted for an ack timeout, so no retry may wait for it.
    is_stalled: bool,
    /// Since its last completed job.
    failures: u32,
    failed_probes: u32,
    /// The serial of the last delivery, if the worker was suspect then.
    probe: Option<u64>,
    next_probe_at: Option<Instant>,
}

impl Worker {
    pub(super) fn new(conn: &Arc<Conn>, crash_loop: Option<CrashLoop>) -> Self {
        let failed_probes = crash_loop.map_or(0, |crash_loop| crash_loop.crashes - 1);
        Self {
            conn: conn.clone(),
            subscriptions: BTreeMap::new(),
            held: Held::default(),
            free: 0,
            is_listed: false,
            is_counted: false,
            is_proven: false,
            silence: None,
            full_since: None,
            is_stalled: false,
            failures: crash_loop.map_or(0, |_| FAILURES_MAX),
            failed_probes,
            probe: None,
            next_probe_at: crash_loop.map(|crash_loop| crash_loop.last_at + probe_pause(failed_probes)),
        }
    }

    /// The subscription that gets its jobs, and whether that is a `$worker` one, which sorts last.
    pub(super) fn subscription(&self) -> Option<(WorkerSubscription, bool)> {
        self.subscriptions.last_key_value().map(|(filter, sub)| (*sub, filter.starts_with(WORKER_PREFIX)))
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.silence.is_some() || self.failures >= FAILURES_MAX
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.is_suspect() && self.is_responsive()
    }

    pub(super) fn is_responsive(&self) -> bool {
        self.silence.is_none() && !self.is_stalled && !self.subscriptions.is_empty()
    }

    pub(super) fn note_chosen(&mut self, serial: u64) {
        self.probe = self.is_suspect().then_some(serial);
    }

    fn is_probing(&self) -> bool {
        self.probe
            .and_then(|serial| self.held.index_of(serial))
            .is_some_and(|index| self.held.get(index).is_live())
    }

    /// Applies an answer to the delivery at `index`, and returns what the cluster has to record.
    pub(super) fn answer(
        &mut self,
        index: usize,
        verb: Verb,
        timeout: Duration,
        now: Instant,
    ) -> Option<(Lease, JobResult)> {
        let delivery = *self.held.get(index);
        let (is_live, size_bytes) = (delivery.is_live(), delivery.size_bytes);
        (self.silence, self.full_since, self.is_stalled) = (None, None, false);
        if let Verb::Extend(by) = verb {
            let deadline = now + by.unwrap_or(timeout);
            self.held.note_progress(index, deadline.max(now + timeout));
            self.held.extend(index, deadline);
            return None;
        }
        self.held.note_progress(index, now + timeout);
        self.held.remove(index);
        let result = match verb {
            Verb::Done => {
                (self.failures, self.failed_probes, self.next_probe_at) = (0, 0, None);
                self.is_proven = true;
                if is_live { JobResult::Done { size_bytes } } else { JobResult::DoneLate { size_bytes } }
            }
            Verb::Fail(reason) if is_live => {
                self.note_failure(now);
                JobResult::Failed(reason)
            }
            Verb::Release { delay_ms } if is_live => JobResult::Released { delay_ms },
            _ => return None,
        };
        Some((delivery.job.lease, result))
    }

    fn note_failure(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        if !self.is_probing() && self.probe.take().is_some() {
            self.failed_probes = self.failed_probes.saturating_add(1);
            self.next_probe_at = Some(now + probe_pause(self.failed_probes));
        }
    }

    /// Enforces deadlines, and renews leases.
    pub(super) fn review(
        &mut self,
        config: &WorkQueueConfig,
        now: Instant,
        mut settle: impl FnMut(Lease, JobResult),
    ) {
        let (live, mut is_blocking) = (self.held.live(), false);
        self.held.review(now, |lease, result| {
            is_blocking |= matches!(result, JobResult::Released { .. });
            settle(lease, result);
        });
        if self.held.live() < live {
            self.silence.get_or_insert(Silence { since: now, is_blocking }).is_blocking |= is_blocking;
            self.note_failure(now);
        }
        let is_full = self.held.live() == 0 && !self.subscriptions.is_empty() && self.window() == 0;
        self.full_since = is_full.then_some(self.full_since.unwrap_or(now));
        self.is_stalled =
            self.full_since.is_some_and(|since| since + Duration::from_millis(config.ack_timeout_ms) <= now);
        if self.is_hopeless(config, now) {
            let why =
                Reason::new(ReasonCode::QuotaExceeded, "all jobs in flight have exceeded the ack timeout");
            self.conn.close(Cause::Server, why);
        }
    }

    /// Only a new connection frees the packet ids of overdue jobs, and the PUBACKs that a library holds back behind them.
    /// It also cuts off a late PUBACK, so a blocked worker has as long as its job could have lasted.
    fn is_hopeless(&self, config: &WorkQueueConfig, now: Instant) -> bool {
        if self.is_stalled && (self.silence.is_some() || self.held.overdue() > 0) {
            return true;
        }
        let Some(Silence { since, is_blocking: true }) = self.silence else { return false };
        let retries_ms = || -> u64 {
            (1..config.max_attempts).map(|n| config.backoff_after(n) + config.ack_timeout_ms).sum()
        };
        since + Duration::from_millis(config.ack_timeout_ms + retries_ms()) <= now
            && !self.held.has_extended()
    }

    fn window(&self) -> u64 {
        let subscription = self.subscription().filter(|_| self.held.overdue() < OVERDUE_MAX);
        subscription.map_or(0, |(subscription, _)| self.conn.paced().room(subscription.qos).into())
    }

    /// Overdue jobs do not count for the prefetch, so a job that is never acknowledged blocks no other.
    pub(super) fn room(&self, prefetch: u32, has_healthy_peers: bool, now: Instant) -> u64 {
        let limit = match self.is_suspect() {
            true if has_healthy_peers && self.next_probe_at.is_some_and(|at| now < at) => 0,
            true => u64::from(!self.is_probing()),
            false => u64::MAX,
        };
        let prefetch = if self.held.has_isolated() { 1 } else { prefetch };
        match u64::from(prefetch).saturating_sub(self.held.live() as u64).min(limit) {
            0 => 0,
            room => room.min(self.window()),
        }
    }

    /// What the end of the connection means for the jobs that it held.
    pub(super) fn ended(&self, why: Ended) -> impl Iterator<Item = (Lease, JobResult)> {
        let was_alone = self.held.has_one_running();
        let is_orderly = why != Ended::Closed(Cause::Lost) || self.subscriptions.is_empty();
        self.held.leases().enumerate().map(move |(index, lease)| {
            let is_blameless = why == Ended::Closed(Cause::Server) || (is_orderly && index > 0);
            match is_blameless {
                true => (lease, JobResult::Returned { delay_ms: 0 }),
                false => (lease, JobResult::Interrupted { is_orderly, was_alone }),
            }
        })
    }

    pub(super) fn info(&self) -> WorkerInfo {
        WorkerInfo {
            client: self.conn.client().into(),
            in_flight: self.held.len(),
            overdue: self.held.overdue(),
            deadlines: self.held.deadlines(),
            is_suspect: self.is_suspect(),
        }
    }
}
