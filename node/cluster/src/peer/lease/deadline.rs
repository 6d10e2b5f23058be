//! The deadline of a lease, by the machine's clock and by *witnesses*, which show that the clock was stopped.
//!
//! When a paused virtual machine continues, its clock may continue as if nothing had happened, although its leases
//! have expired. So the witnesses are checked together with the deadline, and not periodically: the first thing that
//! the node does after the pause may be an acknowledgement.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::warn;
use util::env::{self, PauseWitnesses};

/// A lease lasts longer by this according to the processor's counter, whose rate is known only to a few percent.
const SLACK_MS: u64 = 100;
/// Two readings must be this far apart to estimate the counter's rate.
const RATE_SPAN_MS: u64 = 100;
/// The rate is the least of this many estimates, because a pause between two readings makes it seem higher.
const RATES: usize = 16;

/// Signs of a pause within this time belong to the same pause.
const ONE_PAUSE_MS: u64 = 2_000;
/// A machine that was paused has a valid lease again by then. If not, the witness is wrong.
const RECOVERY_MS: u64 = 5_000;
/// With more pauses in an hour, the witness is considered wrong as well.
const PAUSES_MAX: usize = 10;
const HOUR_MS: u64 = 3_600_000;

/// A moment from which a lease may count, by the clock and by the witnesses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    /// By `env::boot_ms`.
    pub ms: u64,
    ticks: Option<u64>,
    marker: u64,
}

#[cfg(test)]
impl Moment {
    pub(super) fn at(ms: u64) -> Self {
        Self { ms, ..Self::default() }
    }
}

pub(super) struct Deadline {
    /// The lease ends at this moment of `env::boot_ms`.
    ms: AtomicU64,
    /// It also ends when the processor's counter reaches this value.
    ticks: AtomicU64,
    /// It also ends when the hypervisor's marker is not this any more.
    marker: AtomicU64,
    /// The marker as it was last read, and when.
    read: (AtomicU64, AtomicU64),
    witnesses: PauseWitnesses,
    /// There is no witness, or none that can be trusted.
    only_clock: AtomicBool,
    /// A witness has ended the lease before the clock did.
    was_paused: AtomicBool,
    course: Mutex<Course>,
}

impl Deadline {
    /// The deadline of a lease that has already ended.
    pub(super) fn new(witnesses: PauseWitnesses) -> Self {
        Self {
            ms: AtomicU64::new(0),
            ticks: AtomicU64::new(u64::MAX),
            marker: AtomicU64::new(0),
            read: Default::default(),
            only_clock: AtomicBool::new(witnesses.counter.is_none() && witnesses.marker.is_none()),
            witnesses,
            was_paused: AtomicBool::new(false),
            course: Mutex::default(),
        }
    }

    /// Whether the lease is valid. Takes no lock.
    pub(super) fn is_ahead(&self) -> bool {
        let now_ms = env::boot_ms();
        now_ms < self.ms.load(Ordering::Acquire)
            && (self.only_clock.load(Ordering::Relaxed) || self.is_confirmed(now_ms))
    }

    fn is_confirmed(&self, now_ms: u64) -> bool {
        let counter = self.witnesses.counter.as_ref();
        let is_confirmed = counter.is_none_or(|ticks| ticks() < self.ticks.load(Ordering::Acquire))
            && self.marker_at(now_ms) == self.marker.load(Ordering::Acquire);
        if !is_confirmed {
            self.was_paused.store(true, Ordering::Relaxed);
        }
        is_confirmed
    }

    /// The marker. Reading it takes a system call, so it is read at most once per millisecond.
    fn marker_at(&self, now_ms: u64) -> u64 {
        let (marker, read_ms) = &self.read;
        if let Some(read) = &self.witnesses.marker
            && read_ms.load(Ordering::Acquire) != now_ms
        {
            if let Some(now) = read() {
                marker.store(now, Ordering::Release);
            }
            read_ms.store(now_ms, Ordering::Release);
        }
        marker.load(Ordering::Acquire)
    }

    /// The current moment. Call this before a renewal is sent.
    pub(super) fn now(&self) -> Moment {
        let ms = env::boot_ms();
        if self.only_clock.load(Ordering::Relaxed) {
            return Moment { ms, ..Moment::default() };
        }
        let ticks = self.witnesses.counter.as_ref().map(|ticks| ticks());
        // If the thread was interrupted in between, the two readings do not belong together.
        let ticks = ticks.filter(|_| env::boot_ms() <= ms + 1);
        let moment = Moment { ms, ticks, marker: self.marker_at(ms) };
        self.course.lock().observe(moment);
        moment
    }

    /// Extends the lease, which was granted for `ms` from that moment on. Returns whether it had ended before.
    pub(super) fn extend(&self, from: Moment, ms: u64) -> bool {
        let was_over = !self.is_ahead();
        if self.was_paused.swap(false, Ordering::Relaxed) {
            self.doubt(env::boot_ms());
        }
        if self.ms.load(Ordering::Acquire) < from.ms + ms {
            let per_ms = self.course.lock().ticks_per_ms.iter().min().copied();
            if let Some((ticks, per_ms)) = from.ticks.zip(per_ms) {
                self.ticks.store(ticks.saturating_add((ms + SLACK_MS) * per_ms), Ordering::Release);
            }
            self.marker.store(from.marker, Ordering::Release);
            self.ms.fetch_max(from.ms + ms, Ordering::AcqRel);
        }
        was_over
    }

    pub(super) fn runs_out_ms(&self) -> u64 {
        self.ms.load(Ordering::Acquire)
    }

    /// Ends the lease.
    pub(super) fn end(&self) {
        self.ms.store(0, Ordering::Release);
    }

    /// Handles a pause that a witness has reported. A witness that keeps ending leases is wrong, and is ignored from
    /// then on.
    fn doubt(&self, now_ms: u64) {
        match self.course.lock().paused(now_ms) {
            Paused::Before => {}
            Paused::Now => {
                warn!("this virtual machine was paused without its clock advancing: the lease has expired")
            }
            Paused::TooOften => {
                self.only_clock.store(true, Ordering::Relaxed);
                warn!(
                    "implausibly frequent virtual machine pauses reported; relying on the clock only from \
                     now on"
                );
            }
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn never_ends(&self) {
        self.ms.store(u64::MAX, Ordering::Release);
    }
}

/// What was measured at the last renewals.
#[derive(Default)]
struct Course {
    last: Moment,
    ticks_per_ms: VecDeque<u64>,
    /// When each pause was first noticed.
    pauses: VecDeque<u64>,
    /// When a pause was last noticed.
    noticed_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Paused {
    Now,
    /// The pause is already known.
    Before,
    TooOften,
}

impl Course {
    fn observe(&mut self, now: Moment) {
        let Some(ticks) = now.ticks else { return };
        let span_ms = now.ms.saturating_sub(self.last.ms);
        match self.last.ticks {
            Some(_) if span_ms < RATE_SPAN_MS => return,
            Some(last) if ticks > last => self.ticks_per_ms.push_back(((ticks - last) / span_ms).max(1)),
            _ => {}
        }
        if self.ticks_per_ms.len() > RATES {
            self.ticks_per_ms.pop_front();
        }
        self.last = now;
    }

    /// Records that a pause was noticed since the last renewal.
    fn paused(&mut self, now_ms: u64) -> Paused {
        let is_new = self.pauses.is_empty() || now_ms > self.noticed_ms + ONE_PAUSE_MS;
        self.noticed_ms = now_ms;
        if is_new {
            self.pauses.retain(|began_ms| began_ms + HOUR_MS > now_ms);
            self.pauses.push_back(now_ms);
        }
        let goes_on = self.pauses.back().is_some_and(|began_ms| now_ms > began_ms + RECOVERY_MS);
        match (goes_on || self.pauses.len() > PAUSES_MAX, is_new) {
            (true, _) => Paused::TooOften,
            (false, true) => Paused::Now,
            (false, false) => Paused::Before,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const PER_MS: u64 = 2_000_000;
    /// Long, because the clock of these tests is the real one, and a busy machine may stop a test for seconds.
    const FENCE_MS: u64 = 600_000;

    /// A machine whose clock is the real one, with witnesses that a test moves.
    #[derive(Clone, Default)]
    struct Machine {
        paused_ms: Arc<AtomicU64>,
        moved: Arc<AtomicU64>,
    }

    impl Machine {
        fn deadline(&self) -> Deadline {
            let (paused, moved) = (self.paused_ms.clone(), self.moved.clone());
            let deadline = Deadline::new(PauseWitnesses {
                counter: Some(Box::new(move || (env::boot_ms() + paused.load(Ordering::Relaxed)) * PER_MS)),
                marker: Some(Box::new(move || Some(moved.load(Ordering::Relaxed)))),
            });
            deadline.course.lock().ticks_per_ms.push_back(PER_MS);
            deadline
        }

        fn pause(&self, ms: u64) {
            self.paused_ms.fetch_add(ms, Ordering::Relaxed);
        }
    }

    /// A busy machine may interrupt the reading.
    fn now(deadline: &Deadline) -> Moment {
        loop {
            let now = deadline.now();
            if now.ticks.is_some() {
                return now;
            }
        }
    }

    /// Fails if `is_ahead` asks only the clock.
    #[test]
    fn a_pause_that_the_clock_does_not_show_ends_the_lease() {
        let machine = Machine::default();
        let deadline = machine.deadline();
        let before = now(&deadline);
        assert!(deadline.extend(before, FENCE_MS));
        assert!(deadline.is_ahead());
        machine.pause(FENCE_MS / 2);
        assert!(deadline.is_ahead(), "it was short, and the lease has not run out");
        machine.pause(FENCE_MS);
        assert!(!deadline.is_ahead());
        // A grant for a renewal that was sent before the pause.
        deadline.extend(before, FENCE_MS + 1);
        assert!(!deadline.is_ahead());
        assert!(deadline.extend(now(&deadline), FENCE_MS + 2), "it was over");
        assert!(deadline.is_ahead());
        assert!(!deadline.extend(now(&deadline), FENCE_MS + 3));
    }

    /// The machine was restored from a snapshot, or moved to another host. Even the processor's counter continues as
    /// before.
    #[test]
    fn a_machine_that_was_moved_has_no_lease() {
        let machine = Machine::default();
        let deadline = machine.deadline();
        let before = now(&deadline);
        deadline.extend(before, FENCE_MS);
        assert!(deadline.is_ahead());
        machine.moved.store(7, Ordering::Relaxed);
        let moved_ms = env::boot_ms();
        while env::boot_ms() == moved_ms {
            std::hint::spin_loop();
        }
        assert!(!deadline.is_ahead(), "a millisecond later it is known");
        assert!(deadline.runs_out_ms() > env::boot_ms(), "by the clock alone it would still be valid");
        deadline.extend(before, FENCE_MS + 1);
        assert!(!deadline.is_ahead());
        deadline.extend(now(&deadline), FENCE_MS + 2);
        assert!(deadline.is_ahead());
    }

    /// For example, the counters of two processors differ by an hour, so that every lease seems to have ended on one of
    /// them.
    #[test]
    fn a_witness_that_is_always_wrong_is_ignored() {
        let machine = Machine::default();
        let deadline = machine.deadline();
        let mut course = Course::default();
        assert_eq!(course.paused(10_000), Paused::Now);
        for ms in (300..=RECOVERY_MS).step_by(300) {
            assert_eq!(course.paused(10_000 + ms), Paused::Before);
        }
        assert_eq!(course.paused(10_000 + RECOVERY_MS + 1), Paused::TooOften);

        // Now and then, as threads move between processors.
        let mut course = Course::default();
        for minute in 1..=10 {
            assert_eq!(course.paused(minute * 60_000), Paused::Now);
        }
        assert_eq!(course.paused(11 * 60_000), Paused::TooOften);
        let mut course = Course::default();
        for hour in 1..=100 {
            assert_eq!(course.paused(hour * HOUR_MS), Paused::Now);
        }

        deadline.course.lock().pauses.extend([env::boot_ms(); PAUSES_MAX]);
        deadline.extend(now(&deadline), FENCE_MS);
        machine.pause(2 * FENCE_MS);
        assert!(!deadline.is_ahead());
        deadline.extend(Moment::at(env::boot_ms()), FENCE_MS + 1);
        machine.pause(2 * FENCE_MS);
        assert!(deadline.is_ahead());
    }

    #[test]
    fn pauses_do_not_change_the_counters_rate() {
        let mut course = Course::default();
        let at = |ms, ticks| Moment { ms, ticks: Some(ticks), marker: 0 };
        course.observe(at(1_000, 5_000));
        course.observe(at(1_050, 9_000));
        assert!(course.ticks_per_ms.is_empty(), "too close");
        for (ms, ticks) in [(1_300, 5_600), (1_600, 90_000), (1_900, 90_600), (2_200, 1)] {
            course.observe(at(ms, ticks));
        }
        assert_eq!(course.ticks_per_ms, [2, 281, 2]);
        (0..99).for_each(|i| course.observe(at(3_000 + i * 300, 1_000 + i * 900)));
        assert_eq!(course.ticks_per_ms, [3; RATES], "another machine, another rate");
    }
}
