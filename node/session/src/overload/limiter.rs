//! The rate limiter that all connections of a tenant or a user share on one node.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use util::sharded::Sharded;

const NANOS_PER_MS: u64 = 1_000_000;
/// An idle limiter admits this much of its rate at once.
const BURST_NS: u64 = 1_000 * NANOS_PER_MS;
/// Slots are reserved no further ahead, so clients that disconnect while they wait leave no lasting debt.
const HORIZON_MS: u64 = 1_000;
const UNLIMITED: u64 = 0;
const BLOCKED: u64 = u64::MAX;

/// A token bucket by the generic cell rate algorithm. Publishes reserve its slots in the order of their arrival.
#[derive(Debug, Default)]
pub struct PublishLimiter {
    interval_ns: AtomicU64,
    /// When the bucket will be full again.
    full_ns: AtomicU64,
    admitted: AtomicU64,
    /// Publishes admitted without a rate. Counted per loop, so that a tenant without a quota causes no contention.
    unlimited: OnceLock<Sharded<AtomicU64>>,
    delayed: AtomicU64,
}

/// The answer to [`PublishLimiter::reserve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The publish may go after this many milliseconds.
    Reserved(u64),
    /// Nothing was reserved. Ask again after this many milliseconds.
    Retry(u64),
}

impl PublishLimiter {
    /// Sets the rate, in messages per 1,000 s. `None`: publishes are only counted.
    pub fn set_rate(&self, rate: Option<u64>) {
        let interval = |rate| (1_000 * BURST_NS).checked_div(rate).map_or(BLOCKED, |ns: u64| ns.max(1));
        self.interval_ns.store(rate.map_or(UNLIMITED, interval), Relaxed);
    }

    /// `now_ms` is [`Service::monotonic_ms`](crate::Service::monotonic_ms). `jitter` spreads the retries of many clients.
    pub fn reserve(&self, now_ms: u64, jitter: u64) -> Slot {
        let retry = Slot::Retry(HORIZON_MS / 2 + jitter % (HORIZON_MS / 2));
        let wait_ms = match self.interval_ns.load(Relaxed) {
            UNLIMITED => {
                self.unlimited.get_or_init(Sharded::default).mine().fetch_add(1, Relaxed);
                return Slot::Reserved(0);
            }
            BLOCKED => return retry,
            interval_ns => {
                let now_ns = now_ms * NANOS_PER_MS;
                let after = |full_ns: u64| full_ns.max(now_ns) + interval_ns;
                let wait_ms = |full_ns| {
                    after(full_ns).saturating_sub(now_ns + BURST_NS.max(interval_ns)).div_ceil(NANOS_PER_MS)
                };
                let take = |full_ns| (wait_ms(full_ns) <= HORIZON_MS).then(|| after(full_ns));
                let Ok(full_ns) = self.full_ns.try_update(Relaxed, Relaxed, take) else { return retry };
                wait_ms(full_ns)
            }
        };
        self.admitted.fetch_add(1, Relaxed);
        Slot::Reserved(wait_ms)
    }

    /// Whether the rate is 0.
    pub fn is_blocked(&self) -> bool {
        self.interval_ns.load(Relaxed) == BLOCKED
    }

    /// Counts a publish that has to wait.
    pub fn note_delayed(&self) {
        self.delayed.fetch_add(1, Relaxed);
    }

    /// How many publishes were admitted and delayed since the last call.
    pub fn take_counts(&self) -> (u64, u64) {
        let admitted = self.admitted_counters().map(|counter| counter.swap(0, Relaxed)).sum();
        (admitted, self.delayed.swap(0, Relaxed))
    }

    fn admitted_counters(&self) -> impl Iterator<Item = &AtomicU64> {
        self.unlimited.get().into_iter().flat_map(Sharded::iter).chain([&self.admitted])
    }

    /// Whether a new limiter would behave the same.
    pub fn is_idle(&self, now_ms: u64) -> bool {
        self.full_ns.load(Relaxed) <= now_ms * NANOS_PER_MS
            && self.admitted_counters().all(|counter| counter.load(Relaxed) == 0)
            && self.delayed.load(Relaxed) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_a_burst_and_end_at_the_horizon() {
        let limiter = PublishLimiter::default();
        limiter.set_rate(Some(4_000));
        let slots: Vec<_> = (0..10).map(|_| limiter.reserve(5_000, 7)).collect();
        assert_eq!(slots[..8], [0, 0, 0, 0, 250, 500, 750, 1_000].map(Slot::Reserved));
        assert_eq!(slots[8..], [Slot::Retry(507); 2]);
        assert_eq!(limiter.reserve(5_507, 7), Slot::Reserved(743));
        assert_eq!(limiter.take_counts(), (9, 0));
        assert!(!limiter.is_idle(7_000) && limiter.is_idle(7_250));
    }

    #[test]
    fn a_rate_of_zero_admits_nothing_and_no_rate_admits_everything() {
        let limiter = PublishLimiter::default();
        limiter.set_rate(Some(0));
        assert!(matches!(limiter.reserve(0, 0), Slot::Retry(_)));
        for rate in [None, Some(u64::MAX)] {
            limiter.set_rate(rate);
            assert!((0..1_000).all(|_| limiter.reserve(0, 0) == Slot::Reserved(0)));
            assert!(!limiter.is_idle(1_000));
            assert_eq!(limiter.take_counts(), (1_000, 0));
        }
    }
}
