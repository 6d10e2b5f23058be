//! This node's estimate of the cluster's clock.
//!
//! Every node runs the clock on by its own monotonic clock, also while there is no leader. The leader writes its
//! estimate to the log. The log may lag by seconds, so the others correct theirs by the readings in lease grants.

use std::ops::RangeInclusive;

use arc_swap::ArcSwap;
use state::{CLOCK_LEVEL, State};
use util::env::{self, Instant};

/// Below [`CLOCK_LEVEL`] the cluster's clock never catches up, so the estimate leads the last tick by at most this.
const LEGACY_AHEAD_MAX_MS: u64 = 5_000;

/// The replicated clock as this node sees it, milliseconds.
pub struct ClusterClock(ArcSwap<Estimate>);

#[derive(Clone, Copy)]
struct Estimate {
    /// What the clock showed `at` that instant.
    clock_ms: u64,
    at: Instant,
    /// How far the leader's clock may be ahead.
    error_ms: u64,
    catches_up: bool,
}

impl Estimate {
    fn at(&self, now: Instant) -> u64 {
        let since_ms = now.saturating_duration_since(self.at).as_millis() as u64;
        self.clock_ms + if self.catches_up { since_ms } else { since_ms.min(LEGACY_AHEAD_MAX_MS) }
    }
}

impl ClusterClock {
    pub fn new() -> Self {
        Self(ArcSwap::from_pointee(Estimate { clock_ms: 0, at: env::now(), error_ms: 0, catches_up: false }))
    }

    /// Called when an entry has been applied to `state`.
    pub(super) fn follow(&self, state: &State) {
        let (clock_ms, catches_up) =
            (state.cluster().clock_ms(), state.cluster().feature_level() >= CLOCK_LEVEL);
        let old = **self.0.load();
        let is_outdated = match catches_up && old.catches_up {
            true => clock_ms > old.clock_ms && clock_ms > old.at(env::now()),
            false => clock_ms != old.clock_ms || catches_up != old.catches_up,
        };
        if is_outdated {
            self.0.rcu(|old| Estimate { clock_ms, at: env::now(), error_ms: old.error_ms, catches_up });
        }
    }

    /// The leader's clock is now within `bounds_ms`. An estimate within them is kept: a slow round trip must not undo
    /// what a fast one has measured.
    pub fn synchronize(&self, bounds_ms: &RangeInclusive<u64>) {
        let (earliest_ms, latest_ms) = (*bounds_ms.start(), *bounds_ms.end().max(bounds_ms.start()));
        self.0.rcu(|old| {
            if !old.catches_up {
                return **old;
            }
            let now = env::now();
            let estimate_ms = old.at(now);
            match estimate_ms.clamp(earliest_ms, latest_ms) {
                // Setting it again would lose a fraction of a millisecond each time.
                clock_ms if clock_ms == estimate_ms => Estimate { error_ms: latest_ms - clock_ms, ..**old },
                clock_ms => Estimate { clock_ms, at: now, error_ms: latest_ms - clock_ms, ..**old },
            }
        });
    }

    /// This node leads: its estimate is the cluster's clock. Returns it.
    pub(super) fn lead(&self) -> u64 {
        if self.0.load().error_ms > 0 {
            self.0.rcu(|old| Estimate { error_ms: 0, ..**old });
        }
        self.now_ms()
    }

    pub fn now_ms(&self) -> u64 {
        self.0.load().at(env::now())
    }

    /// An upper bound of the leader's clock. A delay that counts from it never ends early.
    pub(super) fn latest_ms(&self) -> u64 {
        let estimate = self.0.load();
        estimate.at(env::now()) + estimate.error_ms
    }

    /// When something that is valid for `expiry_s` seconds from now expires; 0: never.
    pub fn expires_at_ms(&self, expiry_s: Option<u32>) -> u64 {
        expiry_s.map_or(0, |s| self.now_ms() + u64::from(s) * 1000)
    }
}

impl Default for ClusterClock {
    fn default() -> Self {
        Self::new()
    }
}
