//! **Only a job's own failures use up its attempts.**
//!
//! No job has more attempts than the queue allows. A dead letter has used all of them, unless a worker said `fail`, and
//! if its reason is a worker's answer, a worker has sent that answer.
//!
//! An attempt counts only if a worker failed it, let its deadline pass, or vanished; a release, a DISCONNECT or an
//! extended deadline costs none. Clients cannot tell that from a delivery or an answer that was lost or late, so this part
//! exempts the attempts that overlap a fault or its aftermath. [`released`](super::released) needs no such exemption.
//! Seen to fail when workers send `retry` in place of `release`: seed 22.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state::FailureReason;

use super::Invariant;
use super::queue_copy::{DeadLetter, QueueCopy};
use crate::actors::cast::{self, ACK_TIMEOUT_MS, JOB_ATTEMPTS};
use crate::history::{Answer, Attempt, ConnId, End, Entry, Event};
use crate::node::Machine;
use crate::now_ms;
use crate::scenario::Scenario;
use crate::world::World;

/// Without faults, a delivery and the commit of its answer together take less than this.
const TRANSIT_MS: u64 = 300;
/// After a fault, clients and nodes have replaced their broken connections within this time.
const RECOVERY_MS: u64 = 6_000;

pub struct Attempts {
    copy: QueueCopy,
    /// The dead letters that have been checked.
    checked: usize,
    /// The attempts that workers hold, with their deadlines.
    held: BTreeMap<(Attempt, ConnId), u64>,
    /// When each attempt was first received.
    received_ms: BTreeMap<Attempt, u64>,
    /// Attempts that a worker has failed, or held until their deadline.
    failed: BTreeSet<Attempt>,
    /// By job id.
    answers: BTreeSet<(u64, Answer)>,
    has_faults: bool,
    /// An attempt that was under way before this time may have failed unobserved.
    exempt_until_ms: u64,
}

impl Attempts {
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            copy: QueueCopy::default(),
            checked: 0,
            held: BTreeMap::new(),
            received_ms: BTreeMap::new(),
            failed: BTreeSet::new(),
            answers: BTreeSet::new(),
            has_faults: false,
            // Greedy clients are a load that lasts for the whole run.
            exempt_until_ms: if scenario.greedy.is_some() { u64::MAX } else { 0 },
        }
    }

    fn exempt_for(&mut self, duration_ms: u64) {
        self.exempt_until_ms = self.exempt_until_ms.max(now_ms() + duration_ms);
    }

    /// Records that a worker no longer holds an attempt. True if it has given it up in time.
    fn let_go(&mut self, attempt: Attempt, conn: ConnId) -> bool {
        let Some(deadline_ms) = self.held.remove(&(attempt, conn)) else { return false };
        let is_overdue = is_overdue(deadline_ms);
        self.failed.extend(is_overdue.then_some(attempt));
        !is_overdue
    }

    fn answer(&mut self, attempt: Attempt, answer: Answer, conn: ConnId) {
        self.answers.insert((attempt.job, answer));
        let is_in_time = self.let_go(attempt, conn);
        match answer {
            Answer::Retry | Answer::Reject | Answer::Fail => _ = self.failed.insert(attempt),
            Answer::Extend { by_ms } if is_in_time => _ = self.held.insert((attempt, conn), now_ms() + by_ms),
            _ => {}
        }
    }

    fn close(&mut self, conn: ConnId, end: &End) {
        let held: Vec<_> = self.held.keys().filter(|(_, holder)| *holder == conn).copied().collect();
        held.into_iter().for_each(|(attempt, conn)| _ = self.let_go(attempt, conn));
        match end {
            End::Left => {}
            // Any job may have been on its way to this worker.
            End::Dropped => self.exempt_for(TRANSIT_MS),
            _ => self.exempt_for(RECOVERY_MS),
        }
    }

    /// Checks an attempt that the queue has counted as failed.
    fn check_counted(&self, attempt: Attempt) -> Result<(), String> {
        let enqueued_ms = self.copy.position(attempt.job).map(|position| self.copy.jobs[position].since_ms);
        let since_ms = self.received_ms.get(&attempt).copied().or(enqueued_ms).unwrap_or(0);
        let mut holders = self.held.range((attempt, 0)..=(attempt, ConnId::MAX));
        let is_justified = since_ms <= self.exempt_until_ms
            || self.failed.contains(&attempt)
            || holders.any(|(_, deadline_ms)| is_overdue(*deadline_ms));
        if is_justified { Ok(()) } else { Err(format!("but no worker failed {attempt}")) }
    }

    fn check_delivery(&self, Attempt { job, number }: Attempt) -> Result<(), String> {
        match number {
            1 => Ok(()),
            2.. if number <= JOB_ATTEMPTS.into() => self.check_counted(Attempt { job, number: number - 1 }),
            _ => Err(format!("but the queue allows {JOB_ATTEMPTS}")),
        }
    }

    fn check_dead_letter(&self, DeadLetter { failure, .. }: &DeadLetter) -> Result<(), String> {
        let has_said = |answer| self.answers.contains(&(failure.job, answer));
        let is_exhausted = failure.attempts == JOB_ATTEMPTS;
        let is_explained = match &failure.reason {
            FailureReason::Worker { text, .. } => {
                **text == *cast::failure_text(failure.job)
                    && (has_said(Answer::Fail) || (is_exhausted && has_said(Answer::Retry)))
            }
            FailureReason::Rejected(cast::REJECTION_CODE) => is_exhausted && has_said(Answer::Reject),
            FailureReason::Timeout | FailureReason::Disconnected => is_exhausted,
            _ => false,
        };
        if !is_explained {
            return Err("which no worker's answer explains".into());
        }
        self.check_counted(Attempt { job: failure.job, number: failure.attempts.into() })
    }
}

/// Whether an answer that is sent now may miss the deadline.
fn is_overdue(deadline_ms: u64) -> bool {
    now_ms() + TRANSIT_MS > deadline_ms
}

impl Invariant for Attempts {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Job { message, attempt, .. } => {
                self.received_ms.entry(attempt).or_insert(entry.at_ms);
                self.let_go(attempt, entry.conn);
                self.held.insert((attempt, entry.conn), entry.at_ms + ACK_TIMEOUT_MS);
                let why = self.check_delivery(attempt).err()?;
                return Some(format!("attempts: {} got {message} as {attempt}, {why}", entry.client));
            }
            Event::Answering { attempt, answer } => self.answer(attempt, answer, entry.conn),
            Event::Closed { ref end, .. } if cast::is_worker(entry.client) => {
                self.close(entry.conn, end);
            }
            Event::Faults { active } => {
                self.has_faults = active > 0;
                self.exempt_for(RECOVERY_MS);
            }
            // The first leader is elected before there is a job.
            Event::Leads { .. } if self.copy.jobs.is_empty() => {}
            Event::Leads { .. }
            | Event::Crashed { .. }
            | Event::ClockFault
            | Event::EpochEnded { .. }
            | Event::EpochGivenUp { .. } => self.exempt_for(RECOVERY_MS),
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let is_impaired = |machine: &Arc<Machine>| {
            machine.is_damaged() || machine.volume().is_full() || !machine.has_lease()
        };
        if self.has_faults || (!self.copy.jobs.is_empty() && world.members().any(is_impaired)) {
            self.exempt_for(RECOVERY_MS);
        }
        if let Err(wrong) = self.copy.update(world) {
            return Some(format!("attempts: {wrong}"));
        }
        let new = &self.copy.dead[std::mem::replace(&mut self.checked, self.copy.dead.len())..];
        new.iter().find_map(|it| Some(format!("attempts: {it:?}, {}", self.check_dead_letter(it).err()?)))
    }
}
