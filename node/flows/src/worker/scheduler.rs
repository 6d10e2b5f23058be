//! The error policy of all targets: which rows go out next, and when a row becomes a dead letter. No I/O, and no clock.
//!
//! A failed batch is halved until one row fails alone. That row's ordering key is [parked](super::parked), and other keys
//! go on.
//!
//! Keys are hashed to lanes, and a lane's rows are in at most one batch at a time, which keeps them in order. With a
//! [linger time](super::linger), a lane fills its batch from idle lanes, or light traffic would be split between all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connectors::{Batching, Item, Outage, Outcome, Release, Report, Scope};
use util::env::Instant;

use super::holds::Holds;
use super::known_failures::KnownFailures;
use super::linger::{Hold, Linger};
use super::parked::{Evidence, Parked};
use super::tenant_lanes::{Deferred, TenantLanes};
use super::window::ROW_BYTES_ESTIMATE;
use crate::backoff::Backoff;

/// The size limit of a batch, unless it has so many rows that small ones would exceed it.
const BATCH_BYTES: usize = 8 << 20;
/// Consecutive failed requests after which a lane backs off, unless halving a batch down to one row takes more.
const BURST: u32 = 16;
/// A slower failure may be a timeout, and a request that has timed out may still be executed, out of order.
const PROBE_FAILURE_WITHIN: Duration = Duration::from_secs(1);

/// What a row is besides its content.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ticket {
    /// The number of its message in the window.
    pub message: u64,
    /// Its place among the rows of that message.
    pub index: u32,
    pub bytes: usize,
    lane: usize,
    hold: Option<Hold>,
    /// It may be in a batch of at most so many rows, because larger ones with it have failed. 0: any.
    batch_max: usize,
    failures: u32,
    /// Failures that had a success of another row between them.
    pub(super) isolated_failures: u32,
    error: Option<String>,
}

impl Ticket {
    pub fn new(message: u64, index: u32, bytes: usize) -> Self {
        Self { message, index, bytes, ..Self::default() }
    }
}

pub(super) type Row = (Item, Ticket);

/// Why a row, or a message without rows, is a dead letter.
#[derive(Debug)]
pub(crate) struct Failure {
    pub row: Option<sql::Row>,
    pub why: String,
    pub attempts: u32,
}

/// A row that needs no further attempt.
pub(crate) type Settled = (Ticket, Result<(), Failure>);

/// One call of an action.
pub(crate) struct Batch {
    pub items: Vec<Item>,
    pub tickets: Vec<Ticket>,
    /// The tenants that earlier rows are waiting for.
    pub blocked_tenants: BTreeSet<Arc<str>>,
    /// The lanes that have rows in it.
    lanes: Vec<usize>,
    serial: u64,
    began: Instant,
    /// For the retry of a parked key: the row's place among those of the key.
    retry: Option<usize>,
}

pub(crate) enum Next {
    Send(Batch),
    /// Nothing is due before this time, unless something else changes.
    Wait(Option<Instant>),
}

/// A batch of new rows that is being filled.
struct Filling {
    rows: (Vec<Item>, Vec<Ticket>),
    rows_max: usize,
    bytes_left: usize,
}

#[derive(Default)]
struct Lane {
    /// Some of its rows are in flight, perhaps in the batch of another lane.
    is_busy: bool,
    /// Rows of a parked key move on to it when they get to the front.
    ready: VecDeque<Row>,
    parked: BTreeMap<Arc<str>, Parked>,
    /// The parked keys, which take turns.
    turns: VecDeque<Arc<str>>,
    failed_requests: u32,
    backoff: Backoff,
    paused_until: Option<Instant>,
    /// The last request failed.
    prefers_new_rows: bool,
}

impl Lane {
    /// The next row whose key is not parked.
    fn front(&mut self) -> Option<&Row> {
        while let Some(parked) = self.ready.front().and_then(|(item, _)| self.parked.get_mut(&item.key)) {
            parked.rows.extend(self.ready.pop_front());
        }
        self.ready.front()
    }

    /// Moves new rows to a batch while they fit. Returns whether it got any.
    fn fill(&mut self, batch: &mut Filling) -> bool {
        let before = batch.rows.0.len();
        while let Some((_, ticket)) = self.front() {
            if ticket.batch_max > 0 {
                batch.rows_max = batch.rows_max.min(ticket.batch_max);
            }
            let is_too_large = ticket.bytes > batch.bytes_left && !batch.rows.0.is_empty();
            if batch.rows.0.len() >= batch.rows_max || is_too_large {
                break;
            }
            batch.bytes_left = batch.bytes_left.saturating_sub(ticket.bytes);
            batch.rows.extend(self.ready.pop_front());
        }
        batch.rows.0.len() > before
    }

    /// The hold of its first row, if its rows may share a batch with those of other lanes. A lane that is isolating or
    /// retrying a row stays apart: it needs its turns, and a row that hangs must not block other lanes.
    fn shareable(&self, now: Instant) -> Option<Hold> {
        let (_, ticket) = self.ready.front()?;
        let is_idle = !self.is_busy && self.paused_until.is_none_or(|until| until <= now);
        ticket.hold.filter(|_| is_idle && self.parked.is_empty() && ticket.batch_max == 0)
    }

    /// A row of a parked key that is due, with its place; or else when the first one will be.
    fn retry(&mut self, evidence: &Evidence, now: Instant) -> Result<(Row, usize), Option<Instant>> {
        let mut earliest: Option<Instant> = None;
        for _ in 0..self.turns.len() {
            self.turns.rotate_left(1);
            let Some(parked) = self.turns.back().and_then(|key| self.parked.get_mut(key)) else { continue };
            parked.acquit(evidence);
            let due = parked.due(evidence);
            if due <= now
                && let Some(row) = parked.rows.remove(parked.probe)
            {
                return Ok((row, parked.probe));
            }
            earliest = Some(earliest.map_or(due, |earliest| earliest.min(due)));
        }
        Err(earliest)
    }

    fn unpark(&mut self, key: &str) {
        let Some(parked) = self.parked.remove(key) else { return };
        // The key that was retried last is at the back.
        if let Some(at) = self.turns.iter().rposition(|other| **other == *key) {
            self.turns.remove(at);
        }
        parked.rows.into_iter().rev().for_each(|row| self.ready.push_front(row));
    }

    fn pause(&mut self, now: Instant, retry_after: Option<Duration>) {
        self.failed_requests = 0;
        self.paused_until = Some(now + self.backoff.next(retry_after));
    }
}

/// The rows of one flow that are not settled. Rows with the same key share a lane, and keep their order.
pub(crate) struct Scheduler {
    lanes: Vec<Lane>,
    batch_rows: usize,
    is_sticky: bool,
    linger: Linger,
    /// See [`Self::expect_more`].
    filling_until: Option<Instant>,
    evidence: Evidence,
    known: KnownFailures,
    /// Only for topic targets, which have a single lane.
    tenants: TenantLanes,
    /// Only for site bridges, which have a single lane too.
    holds: Holds,
    /// The last batch had held rows, so other rows go next.
    has_retried_holds: bool,
}

impl Scheduler {
    pub fn new(Batching { rows, lanes, linger, is_sticky }: Batching) -> Self {
        let lanes = std::iter::repeat_with(Lane::default).take(lanes).collect();
        Self {
            lanes,
            batch_rows: rows,
            is_sticky,
            linger: Linger::new(linger),
            filling_until: None,
            evidence: Evidence::default(),
            known: KnownFailures::default(),
            tenants: TenantLanes::default(),
            holds: Holds::default(),
            has_retried_holds: false,
        }
    }

    /// Says whether messages wait because the window is full. Returns whether that is news.
    pub fn set_hurried(&mut self, is_hurried: bool) -> bool {
        // No batch can grow any further.
        let has_flushed = is_hurried && self.linger.flush();
        std::mem::replace(&mut self.evidence.is_hurried, is_hurried) != is_hurried || has_flushed
    }

    /// A backlog is being read, so a batch that is not full should wait for the next read, until this time.
    pub fn expect_more(&mut self, until: Instant) {
        self.filling_until = Some(until);
    }

    /// Ends the linger time of all rows so far.
    pub fn flush(&mut self) {
        self.linger.flush();
    }

    pub fn push(&mut self, item: Item, ticket: Ticket, now: Instant) {
        let lane = crc32c::crc32c(item.key.as_bytes()) as usize % self.lanes.len();
        let row = (item, Ticket { lane, hold: self.linger.hold(now), ..ticket });
        self.lanes[lane].ready.extend(self.holds.intercept(row));
    }

    pub fn has_parked_keys(&self) -> bool {
        self.has_holds() || self.lanes.iter().any(|lane| !lane.parked.is_empty())
    }

    pub fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether all its rows are held.
    pub fn is_stalled_by_holds(&self) -> bool {
        self.has_holds() && self.lanes.iter().all(|lane| lane.ready.is_empty() && !lane.is_busy)
    }

    pub fn held_scopes(&self) -> BTreeSet<Scope> {
        self.holds.scopes()
    }

    /// What the action must be told before its next batch.
    pub fn take_release(&mut self) -> Option<Release> {
        self.holds.take_release()
    }

    /// What a lane sends next. It has one batch at a time.
    pub fn next(&mut self, index: usize, now: Instant) -> Next {
        let lane = &mut self.lanes[index];
        if lane.is_busy {
            return Next::Wait(None);
        }
        if let Some(until) = lane.paused_until.filter(|until| *until > now) {
            return Next::Wait(Some(until));
        }
        self.tenants.take_due(now).into_iter().rev().for_each(|row| lane.ready.push_front(row));
        let first = lane.front().map(|(_, ticket)| ticket.hold);
        let donors = self.donors(index, now);
        let ready: usize = donors.iter().chain([&index]).map(|lane| self.lanes[*lane].ready.len()).sum();
        let filling_until = self.filling_until.filter(|until| *until > now && !self.evidence.is_hurried);
        // A retry may have to wait for these rows.
        let is_hold_due = self.holds.due().is_some_and(|due| due <= now);
        let lingers_until = first
            .filter(|_| ready < self.batch_rows && !is_hold_due)
            .and_then(|hold| hold.and_then(|hold| self.linger.deadline(hold, now)).or(filling_until));
        let has_new_rows = first.is_some() && lingers_until.is_none();
        let (lane, evidence) = (&mut self.lanes[index], &self.evidence);
        // After a failure, only another row can tell whether the target works.
        let retry = if has_new_rows && lane.prefers_new_rows { Err(None) } else { lane.retry(evidence, now) };
        let yields_turn = retry.is_ok() || (has_new_rows && self.has_retried_holds);
        let held = if yields_turn {
            Vec::new()
        } else {
            self.holds.take_due(self.batch_rows, lane.ready.front(), now)
        };
        self.has_retried_holds = !held.is_empty();
        let mut lanes = vec![index];
        let ((items, tickets), retry) = match retry {
            Ok((row, place)) => ((vec![row.0], vec![row.1]), Some(place)),
            Err(_) if !held.is_empty() => (
                held.into_iter().map(|(item, ticket)| (Item { is_held: true, ..item }, ticket)).unzip(),
                None,
            ),
            Err(_) if has_new_rows => {
                let bytes_left = BATCH_BYTES.max(self.batch_rows * ROW_BYTES_ESTIMATE);
                let count = ready.min(self.batch_rows);
                let rows = (Vec::with_capacity(count), Vec::with_capacity(count));
                let mut batch = Filling { rows, rows_max: self.batch_rows, bytes_left };
                self.lanes[index].fill(&mut batch);
                lanes.extend(donors.into_iter().filter(|donor| self.lanes[*donor].fill(&mut batch)));
                (batch.rows, None)
            }
            Err(due) => {
                return Next::Wait(
                    due.into_iter()
                        .chain(lingers_until)
                        .chain(self.tenants.next_retry())
                        .chain(self.holds.due())
                        .min(),
                );
            }
        };
        lanes.iter().for_each(|lane| self.lanes[*lane].is_busy = true);
        self.evidence.last_started += 1;
        Next::Send(Batch {
            items,
            tickets,
            blocked_tenants: self.tenants.blocked(),
            lanes,
            serial: self.evidence.last_started,
            began: now,
            retry,
        })
    }

    /// The other lanes whose rows may join a batch of this one, the one with the oldest row first.
    fn donors(&self, index: usize, now: Instant) -> Vec<usize> {
        if self.is_sticky || self.lanes[index].shareable(now).is_none() {
            return Vec::new();
        }
        let others = self.lanes.iter().enumerate().filter(|(other, _)| *other != index);
        let mut donors: Vec<_> =
            others.filter_map(|(other, lane)| Some((lane.shareable(now)?.sequence, other))).collect();
        donors.sort_unstable();
        donors.into_iter().map(|(_, other)| other).collect()
    }

    /// Moves rows from a batch and its report to the lanes of their tenants. `deferred` is sorted by row.
    pub fn defer(&mut self, batch: &mut Batch, report: &mut Report, deferred: Vec<Deferred>, now: Instant) {
        let mut take = |row: usize| {
            report.outcomes.remove(row);
            (batch.items.remove(row), batch.tickets.remove(row))
        };
        let taken: Vec<Row> = deferred.iter().rev().map(|deferred| take(deferred.row)).collect();
        for (deferred, row) in deferred.into_iter().zip(taken.into_iter().rev()) {
            self.tenants.push(deferred, row, now);
        }
    }

    /// Gives up the deferred rows that keep other tenants' messages out of the window.
    pub fn take_overdue(&mut self) -> Vec<Settled> {
        if !self.evidence.is_hurried {
            return Vec::new();
        }
        self.tenants.take_overdue().map(|((item, ticket), why)| dead((item, failed(ticket, why)))).collect()
    }

    /// Takes the result of a batch, and returns the rows that it settles.
    pub fn report(&mut self, mut batch: Batch, mut report: Report, now: Instant) -> Vec<Settled> {
        let (lanes, rows) = (std::mem::take(&mut batch.lanes), batch.items.len());
        report.outcomes.resize(batch.items.len(), Outcome::Pending);
        if rows > 0 && report.outcomes.iter().all(|outcome| *outcome == Outcome::Pending) {
            // Otherwise a connector that reports nothing would be called in a busy loop.
            report.outage.get_or_insert_default();
        }
        if report.outage.is_some() {
            let blamed =
                |outcome: &&mut Outcome| matches!(outcome, Outcome::Failed(_) | Outcome::FailedWithOthers(_));
            report.outcomes.iter_mut().filter(blamed).for_each(|outcome| *outcome = Outcome::Pending);
        }
        let has_failed = report.error().is_some();
        let is_retry = batch.items.first().is_some_and(|item| item.is_held);
        if is_retry {
            self.holds.retried(&batch.items, &report.outcomes, now);
            batch.items.iter_mut().for_each(|item| item.is_held = false);
        }
        let has_held = report.outcomes.iter().any(|outcome| matches!(outcome, Outcome::Held { .. }));
        let Report { outcomes, outage, is_temporary } = report;
        let Retried { settled, is_strike, is_probing } = match batch.retry {
            None => Retried { settled: self.settle_new_rows(batch, outcomes, now), ..Retried::default() },
            Some(place) => {
                self.settle_retry(batch, place, Report { outcomes, outage: None, is_temporary }, now)
            }
        };
        if is_retry || has_held {
            self.holds.settle(&mut self.lanes[0].ready);
        }
        // A hold has its own backoff, and must not pause the lane.
        let is_progress = !settled.is_empty() || rows == 0 || has_held;
        if has_failed || settled.len() < rows {
            // Neither retries nor the rows that can show whether the target works may linger.
            self.filling_until = None;
            self.linger.flush();
        }
        if outage.is_some() {
            self.evidence.blame_target();
        }
        let burst = BURST.max(self.batch_rows.ilog2() + 3);
        for lane in lanes {
            let lane = &mut self.lanes[lane];
            (lane.is_busy, lane.prefers_new_rows) = (false, has_failed && !is_probing);
            if is_progress {
                (lane.failed_requests, lane.backoff) = (0, Backoff::default());
            }
            if let Some(Outage { retry_after, .. }) = &outage {
                lane.pause(now, *retry_after);
            } else if !is_progress && !is_strike {
                lane.failed_requests += 1;
                // A pause within a probe would make it likely that the target recovers between two of its rows.
                if lane.failed_requests >= burst && !is_probing {
                    lane.pause(now, None);
                }
            }
        }
        settled
    }

    fn delivered(&mut self, serial: u64, ticket: Ticket) -> Settled {
        let evidence = &mut self.evidence;
        (evidence.last_success, evidence.parked_since_success) = (evidence.last_success.max(serial), 0);
        evidence.delivered_rows += 1;
        if ticket.failures > 0 {
            evidence.blame_target();
        }
        (ticket, Ok(()))
    }

    fn settle_new_rows(&mut self, batch: Batch, outcomes: Vec<Outcome>, now: Instant) -> Vec<Settled> {
        let Batch { items, tickets, serial, .. } = batch;
        let suspects =
            outcomes.iter().filter(|outcome| matches!(outcome, Outcome::FailedWithOthers(_))).count();
        let last_delivered = outcomes.iter().rposition(|outcome| *outcome == Outcome::Delivered);
        let (mut settled, mut again, mut unsettled_keys) =
            (Vec::with_capacity(items.len()), Vec::new(), BTreeSet::new());
        for (at, ((item, mut ticket), outcome)) in items.into_iter().zip(tickets).zip(outcomes).enumerate() {
            match outcome {
                Outcome::Delivered => settled.push(self.delivered(serial, ticket)),
                Outcome::Skipped | Outcome::Expired => settled.push((ticket, Ok(()))),
                Outcome::Held { scopes, cause, .. } => self.holds.hold((item, ticket), &scopes, cause, now),
                Outcome::Rejected(why) => settled.push(dead((item, failed(ticket, why)))),
                Outcome::Failed(why) if unsettled_keys.insert(item.key.clone()) => {
                    // Rows before it in the batch were taken before the failure, and prove nothing.
                    let is_overtaken = last_delivered.is_some_and(|last| last > at);
                    let (key, lane) = (item.key.clone(), ticket.lane);
                    let since = if is_overtaken { serial } else { self.evidence.next_serial() };
                    let is_known = self.known.contains(&key, &why, &self.evidence, now);
                    let mut parked = Parked::new((item, failed(ticket, why)), since, &self.evidence, now);
                    if is_known {
                        parked.skip_backoff();
                    }
                    self.evidence.parked_since_success += 1;
                    self.lanes[lane].parked.insert(key.clone(), parked);
                    self.lanes[lane].turns.push_back(key);
                }
                outcome => {
                    if let Outcome::FailedWithOthers(_) = outcome {
                        ticket.batch_max = suspects.div_ceil(2);
                    }
                    unsettled_keys.insert(item.key.clone());
                    again.push((item, ticket));
                }
            }
        }
        for (item, ticket) in again.into_iter().rev() {
            self.lanes[ticket.lane].ready.push_front((item, ticket));
        }
        settled
    }

    /// `place`: that of the row among those of its parked key.
    fn settle_retry(&mut self, mut batch: Batch, place: usize, mut report: Report, now: Instant) -> Retried {
        let Some((item, ticket)) = batch.items.pop().zip(batch.tickets.pop()) else {
            return Retried::default();
        };
        let (key, lane) = (item.key.clone(), ticket.lane);
        let outcome = report.outcomes.pop().unwrap_or_default();
        let is_definite = !report.is_temporary && now.duration_since(batch.began) < PROBE_FAILURE_WITHIN;
        // One probe at a time, for the key that holds up the window.
        let may_probe = is_definite
            && (place > 0 || self.oldest_parked_message().is_none_or(|oldest| ticket.message <= oldest));
        let mut retried = Retried::default();
        let Some(parked) = self.lanes[lane].parked.get_mut(&key) else { return retried };
        (parked.failed_at, parked.probe) = (now, 0);
        match outcome {
            Outcome::Pending => parked.rows.insert(place, (item, ticket)),
            Outcome::Delivered => {
                if let Some(overtaken) = parked.take_overtaken(place) {
                    for why in overtaken.iter().filter_map(|(_, ticket)| ticket.error.as_deref()) {
                        self.known.learn(&key, why, &self.evidence, now);
                    }
                    retried.settled.extend(overtaken.into_iter().map(dead));
                    self.lanes[lane].unpark(&key);
                }
                retried.settled.push(self.delivered(batch.serial, ticket));
            }
            Outcome::Held { scopes, cause, .. } => {
                self.holds.hold((item, ticket), &scopes, cause, now);
                self.lanes[lane].unpark(&key);
            }
            Outcome::Skipped | Outcome::Expired | Outcome::Rejected(_) => {
                retried.settled.push(match outcome {
                    Outcome::Rejected(why) => dead((item, failed(ticket, why))),
                    _ => (ticket, Ok(())),
                });
                if place == 0 {
                    self.lanes[lane].unpark(&key);
                }
            }
            Outcome::Failed(why) | Outcome::FailedWithOthers(why) => {
                parked.rows.insert(place, (item, failed(ticket, why.clone())));
                if place == 0 && is_definite && self.known.condemns(&key, &why, &self.evidence, now) {
                    retried.settled.extend(parked.take_first(&self.evidence).map(dead));
                } else if place == 0 {
                    retried.is_strike = parked.count_failure(&self.evidence);
                    if let Some(row) = parked.take_exhausted(&self.evidence) {
                        self.known.learn(&key, &why, &self.evidence, now);
                        retried.settled.push(dead(row));
                    }
                }
                retried.is_probing = may_probe && parked.probe_after(place, &self.evidence);
                if parked.rows.is_empty() {
                    self.lanes[lane].unpark(&key);
                }
            }
        }
        retried
    }

    fn oldest_parked_message(&self) -> Option<u64> {
        let parked = self.lanes.iter().flat_map(|lane| lane.parked.values());
        parked.filter_map(|parked| parked.rows.front()).map(|(_, ticket)| ticket.message).min()
    }
}

/// The result of a retry.
#[derive(Default)]
struct Retried {
    settled: Vec<Settled>,
    is_strike: bool,
    is_probing: bool,
}

fn failed(ticket: Ticket, why: String) -> Ticket {
    Ticket { failures: ticket.failures.saturating_add(1), error: Some(why), ..ticket }
}

fn dead((item, mut ticket): Row) -> Settled {
    let (why, attempts) = (ticket.error.take().unwrap_or_default(), ticket.failures);
    (ticket, Err(Failure { row: Some(item.row), why, attempts }))
}
