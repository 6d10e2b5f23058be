//! Decides whether a row that keeps failing is to blame, or the target.
//!
//! An unknown error counts as the target's, so the row waits. Only once a later request succeeds is each further failure a
//! *strike* against the row. Each delivered row vouches for one dead letter of a key, so the last success before an outage
//! does not condemn a whole backlog. If no other key has rows, the row's successors are *probed* instead.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use util::env::Instant;

use super::scheduler::Row;
use crate::backoff;

/// Strikes that make a row a dead letter. Their backoff adds up to about ten seconds.
const STRIKES_MAX: u32 = 8;
/// Strikes of a row that directly follows a dead letter of its key. A device that sends nothing but bad rows must not
/// build up a backlog.
const STRIKES_OF_SUCCESSOR: u32 = 2;
/// A flaky target keeps resetting the strikes. This bounds the attempts of a bad row nevertheless.
const ISOLATED_FAILURES_MAX: u32 = 64;
/// If this many keys were parked since the last success, an outage may have begun, and nobody gets a strike.
const OUTAGE_KEYS: u32 = 3;
/// The backoff of a strike while other messages wait for room in the window.
const HURRIED_PAUSE: Duration = Duration::from_millis(250);
/// Consecutive failures before the first probe.
const FAILURES_BEFORE_PROBE: u32 = 8;
/// Successors that the first probe tries, and each later one.
const FIRST_PROBE_ROWS: usize = 4;
const PROBE_ROWS: usize = 16;

/// What the requests of all lanes say about the target. Requests are numbered by their start.
#[derive(Default)]
pub(super) struct Evidence {
    pub last_started: u64,
    pub last_success: u64,
    pub delivered_rows: i64,
    pub parked_since_success: u32,
    /// The first request after the target was last seen to be at fault: it was unavailable, or it took a row that had
    /// failed.
    pub target_at_fault_until: u64,
    /// `delivered_rows` at that time.
    pub delivered_rows_at_fault: i64,
    /// Messages wait because the window is full, so other keys cannot add evidence.
    pub is_hurried: bool,
}

impl Evidence {
    pub fn next_serial(&self) -> u64 {
        self.last_started + 1
    }

    pub fn suggests_outage(&self) -> bool {
        self.parked_since_success >= OUTAGE_KEYS
    }

    pub fn blame_target(&mut self) {
        (self.target_at_fault_until, self.delivered_rows_at_fault) =
            (self.next_serial(), self.delivered_rows);
    }
}

/// An ordering key whose first row has failed.
pub(super) struct Parked {
    pub rows: VecDeque<Row>,
    /// The place of the row to try next; 0 unless the key is being probed.
    pub probe: usize,
    /// The places that the last probe has covered.
    probed: Range<usize>,
    pub failed_at: Instant,
    pause: Duration,
    /// The success of this request or a later one shows that the target works.
    since: u64,
    /// Delivered rows up to this count vouch for no further dead letter.
    spent: i64,
    /// The first request after the last failure.
    failed_before: u64,
    failures: u32,
    strikes: u32,
    /// The row before the first one became a dead letter.
    follows_dead_letter: bool,
}

impl Parked {
    pub fn new(row: Row, since: u64, evidence: &Evidence, now: Instant) -> Self {
        Self {
            rows: VecDeque::from([row]),
            probe: 0,
            probed: 0..0,
            failed_at: now,
            pause: backoff::pause(0, None),
            since,
            spent: evidence.delivered_rows,
            failed_before: since,
            failures: 1,
            strikes: 0,
            follows_dead_letter: false,
        }
    }

    fn has_evidence(&self, evidence: &Evidence) -> bool {
        let credit = evidence.delivered_rows - self.spent - i64::from(evidence.parked_since_success);
        evidence.last_success >= self.since
            && !evidence.suggests_outage()
            && (credit > 0 || evidence.is_hurried)
    }

    /// Forgets the failures that the target turned out to have caused.
    pub fn acquit(&mut self, evidence: &Evidence) {
        if self.since < evidence.target_at_fault_until {
            (self.since, self.failures, self.strikes) = (evidence.target_at_fault_until, 0, 0);
            (self.pause, self.probe, self.follows_dead_letter) = (backoff::pause(0, None), 0, false);
            self.spent = self.spent.max(evidence.delivered_rows_at_fault);
        }
    }

    pub fn due(&self, evidence: &Evidence) -> Instant {
        // Without a strike, a long pause was meant for an outage, and the evidence says that there is none.
        let is_short = self.has_evidence(evidence) && (evidence.is_hurried || self.strikes == 0);
        match self.probe {
            0 if is_short => self.failed_at + self.pause.min(HURRIED_PAUSE),
            0 => self.failed_at + self.pause,
            _ => self.failed_at,
        }
    }

    /// The first row has failed again. Returns whether that is a strike.
    pub fn count_failure(&mut self, evidence: &Evidence) -> bool {
        self.acquit(evidence);
        if let Some((_, ticket)) =
            self.rows.front_mut().filter(|_| evidence.last_success >= self.failed_before)
        {
            ticket.isolated_failures += 1;
        }
        self.failed_before = evidence.next_serial();
        let is_strike = self.has_evidence(evidence);
        self.pause = match (is_strike, self.follows_dead_letter) {
            (true, true) => Duration::ZERO,
            (true, false) => backoff::pause(self.strikes, None),
            (false, _) => backoff::pause(self.failures, None),
        };
        self.failures = self.failures.saturating_add(1);
        self.strikes += u32::from(is_strike);
        is_strike
    }

    /// Removes the first row if it has had all its attempts.
    pub fn take_exhausted(&mut self, evidence: &Evidence) -> Option<Row> {
        let strikes_max = if self.follows_dead_letter { STRIKES_OF_SUCCESSOR } else { STRIKES_MAX };
        let is_out = self.strikes >= strikes_max;
        self.rows
            .front()
            .filter(|(_, ticket)| is_out || ticket.isolated_failures >= ISOLATED_FAILURES_MAX)?;
        self.take_first(evidence)
    }

    pub fn skip_backoff(&mut self) {
        self.pause = Duration::ZERO;
    }

    /// Removes the first row, which becomes a dead letter.
    pub fn take_first(&mut self, evidence: &Evidence) -> Option<Row> {
        let row = self.rows.pop_front()?;
        (self.failures, self.strikes, self.pause, self.follows_dead_letter) = (0, 0, Duration::ZERO, true);
        self.spent = evidence.delivered_rows.min(self.spent + 1);
        Some(row)
    }

    /// The row at `place` has failed. Returns whether a successor is tried at once.
    pub fn probe_after(&mut self, place: usize, evidence: &Evidence) -> bool {
        if place == 0 {
            let rest = self.probed.end..self.rows.len();
            self.probed = match self.failures.checked_sub(FAILURES_BEFORE_PROBE) {
                None => 0..0,
                Some(0) => 1..1 + FIRST_PROBE_ROWS,
                // Probes move on, so that they get past a run of bad rows of any length.
                Some(_) if rest.start > PROBE_ROWS && !rest.is_empty() => rest.start..rest.start + PROBE_ROWS,
                Some(_) => 1..1 + PROBE_ROWS,
            };
        }
        let next = self.probed.start.max(place + 1);
        let is_probed = !self.has_evidence(evidence) && next < self.probed.end.min(self.rows.len());
        self.probe = if is_probed { next } else { 0 };
        is_probed
    }

    /// The row at `place` was delivered. Returns the rows that it condemns; `None`: the key stays parked.
    pub fn take_overtaken(&mut self, place: usize) -> Option<Vec<Row>> {
        if place <= PROBE_ROWS {
            // They have all just failed, and sending them now would break the order.
            return Some(self.rows.drain(..place).collect());
        }
        // Most of them failed long ago, and the target may have recovered since. Each has to fail again.
        self.spent -= place as i64;
        None
    }
}
