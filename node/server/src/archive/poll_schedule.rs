//! When a standby reads the next segment, and when it lists the archive.
//!
//! Only a listing tells a deleted segment from one that is yet to come, but it costs as much as a dozen reads.

use std::time::Duration;

use archive::Result;
use util::env::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Even an idle cluster uploads a segment every minute, so a healthy archive is never listed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(75);
const ERROR_BACKOFF_MAX: Duration = Duration::from_secs(30);

pub(super) struct PollSchedule {
    /// The time of the last new segment or listing.
    silent_since: Instant,
    failing_since: Option<Instant>,
}

impl PollSchedule {
    pub fn new(now: Instant) -> Self {
        Self { silent_since: now, failing_since: None }
    }

    pub fn is_listing_due(&self, now: Instant) -> bool {
        self.failing_since.is_some() || now - self.silent_since >= SILENCE_TIMEOUT
    }

    pub fn note_listing(&mut self, now: Instant) {
        self.silent_since = now;
    }

    /// Takes whether a round has found a new segment. `None`: the next round follows at once.
    pub fn pause_after(&mut self, found: &Result<bool>, now: Instant) -> Option<Duration> {
        let Ok(found) = found else {
            let failing_for = now - *self.failing_since.get_or_insert(now);
            return Some((failing_for / 4).clamp(POLL_INTERVAL, ERROR_BACKOFF_MAX));
        };
        self.failing_since = None;
        if *found {
            self.silent_since = now;
            return None;
        }
        Some(POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use archive::Error;
    use util::env;

    use super::*;

    /// Runs a standby for an hour, with the result of each round by its second.
    fn listings_per_hour(round: impl Fn(u64) -> Result<bool>) -> usize {
        let began = env::now();
        let mut schedule = PollSchedule::new(began);
        let mut now = began;
        let mut listings = 0;
        while (now - began).as_secs() < 3_600 {
            if schedule.is_listing_due(now) {
                schedule.note_listing(now);
                listings += 1;
            }
            now += schedule.pause_after(&round((now - began).as_secs()), now).unwrap_or(POLL_INTERVAL);
        }
        listings
    }

    #[test]
    fn a_standby_lists_only_a_silent_or_failing_archive() {
        let gap = || Err(Error::Gap(String::new()));
        assert_eq!(listings_per_hour(|second| Ok(second % 61 == 0)), 0);
        assert_eq!(listings_per_hour(|_| Ok(false)), 47);
        assert_eq!(listings_per_hour(|second| if second == 5 { gap() } else { Ok(true) }), 1);
        assert!((120..150).contains(&listings_per_hour(|_| gap())));
    }
}
