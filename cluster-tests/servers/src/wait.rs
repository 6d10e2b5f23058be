//! Waits for conditions instead of fixed times.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const POLL: Duration = Duration::from_millis(10);

/// Polls until `probe` returns something; `None` after `deadline`.
pub fn within<T>(deadline: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let end = Instant::now() + deadline;
    loop {
        if let Some(answer) = probe() {
            return Some(answer);
        }
        if Instant::now() >= end {
            return None;
        }
        pause();
    }
}

/// Like [`within`], for something that must happen.
///
/// # Panics
/// When it has not happened by the deadline.
#[track_caller]
pub fn eventually<T>(what: &str, deadline: Duration, probe: impl FnMut() -> Option<T>) -> T {
    match within(deadline, probe) {
        Some(answer) => answer,
        None => panic!("not within {deadline:?}: {what}"),
    }
}

/// Waits for a fixed time. Only for tests in which time itself matters: until something expires, or while nothing may
/// happen.
pub fn pass(time: Duration) {
    let _ = within(time, || None::<()>);
}

/// Waits for one polling interval.
#[expect(clippy::disallowed_methods, reason = "the one place that polls")]
pub fn pause() {
    std::thread::sleep(POLL);
}

/// Milliseconds since the Unix epoch, as nodes report times.
pub fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64
}
