//! How long clients wait for the acknowledgement of a publish. One of many is timed, and one at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use session::{AckTicket, Conn};
use util::durations::Durations;
use util::env::{self, Instant};

/// A publish that has no answer for this long may have none for ever: its connection has ended.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct PublishTimer {
    /// The publish that is timed, by its connection.
    now: Mutex<Option<(u64, AckTicket, Instant)>>,
    /// That connection, so that the others need no lock; 0: none.
    timed: AtomicU64,
    took: Durations,
}

impl PublishTimer {
    /// A publish at QoS 1 or 2 has arrived.
    pub fn begin(&self, conn: &Conn, ticket: AckTicket) {
        // Another thread has it: it times a publish of its own.
        let Some(mut timed) = self.now.try_lock() else { return };
        let now = env::now();
        if timed.is_none_or(|(.., began)| now.duration_since(began) >= GIVEN_UP_AFTER) {
            *timed = Some((conn.id(), ticket, now));
            self.timed.store(conn.id(), Ordering::Relaxed);
        }
    }

    pub fn end(&self, conn: &Conn, ticket: AckTicket) {
        if self.timed.load(Ordering::Relaxed) != conn.id() {
            return;
        }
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
