//! How long clients wait for the acknowledgement of a publish. One of many is timed, and one at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use session::{AckTicket, Conn};
use util::durations::Durations;
use util::env::{self, Instant};

/// A publish that has no answer for this long may have none for ever: its connection has ended.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(5);
/// Reading the clock is too expensive for every publish. A client's first ticket is a multiple of this.
const TIMED_EVERY: u64 = 32;
/// Consecutive publishes that are eligible after a request. Slow clients in lockstep would otherwise yield no sample
/// for [`TIMED_EVERY`] of their periods.
const SAMPLES_PER_REQUEST: u64 = 128;

#[derive(Default)]
pub(crate) struct PublishTimer {
    /// The publish that is timed, by its connection.
    now: Mutex<Option<(u64, AckTicket, Instant)>>,
    /// Its ticket, so that other acknowledgements need no lock; 0: none.
    timed: AtomicU64,
    /// What is left of [`SAMPLES_PER_REQUEST`].
    requested: AtomicU64,
    took: Durations,
}

impl PublishTimer {
    pub fn request_samples(&self) {
        self.requested.store(SAMPLES_PER_REQUEST, Ordering::Relaxed);
    }

    /// A publish at QoS 1 or 2 has arrived.
    #[inline]
    pub fn begin(&self, conn: &Conn, ticket: AckTicket) {
        let take_requested =
            || self.requested.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if ticket.0.is_multiple_of(TIMED_EVERY) || take_requested().is_ok() {
            self.start(conn, ticket);
        }
    }

    #[cold]
    fn start(&self, conn: &Conn, ticket: AckTicket) {
        // Another thread has it: it times a publish of its own.
        let Some(mut timed) = self.now.try_lock() else { return };
        let now = env::now();
        if timed.is_none_or(|(.., began)| now.duration_since(began) >= GIVEN_UP_AFTER) {
            *timed = Some((conn.id(), ticket, now));
            self.timed.store(ticket.0, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn end(&self, conn: &Conn, ticket: AckTicket) {
        if self.timed.load(Ordering::Relaxed) == ticket.0 {
            self.stop(conn, ticket);
        }
    }

    #[cold]
    fn stop(&self, conn: &Conn, ticket: AckTicket) {
        let mut timed = self.now.lock();
        if let Some((of, which, began)) = *timed
            && (of, which) == (conn.id(), ticket)
        {
            self.took.observe(began.elapsed());
            *timed = None;
            self.timed.store(0, Ordering::Relaxed);
        }
    }

    pub fn took(&self) -> &Durations {
        &self.took
    }
}
