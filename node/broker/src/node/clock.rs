//! This node's estimate of the cluster's clock.
//!
//! Every node runs the clock on by its own monotonic clock, also while there is no leader. The leader writes its
//! estimate to the log. The log may lag by seconds, so the others correct theirs by the readings in lease grants.
//!
//! Below the serving level the leader writes nothing, but the estimates keep running. The first tick afterwards catches
//! up, so that time counts as an outage.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;
use state::limits::CLOCK_STEP_MAX_MS;
use state::{ClockReport, Command, DateReport, State};
use util::env::{self, Instant};

use super::LocalNode;
use crate::log::{Proposal, Urgency};

/// The cluster's clock advances in steps of this.
pub const TICK_MS: u64 = 250;

/// A wall clock that does not change when the machine's clock is set, milliseconds.
pub trait SteadyTime: Send + Sync {
    /// `None`: the machine was off, and its date cannot be trusted to say for how long.
    fn now_ms(&self) -> Option<u64>;

    /// Reads the clock, and writes off any such downtime: the cluster has determined the time without this node.
    fn settle(&self) -> u64;
}

/// The replicated clock as this node sees it, milliseconds.
pub struct ClusterClock(ArcSwap<Estimate>);

#[derive(Clone, Copy)]
struct Estimate {
    /// What the clock showed `at` that instant.
    clock_ms: u64,
    at: Instant,
    /// How far the leader's clock may be ahead.
    error_ms: u64,
    /// False until the first entry is applied: the age of the process says nothing about the cluster's clock.
    is_running: bool,
}

impl Estimate {
    fn at(&self, now: Instant) -> u64 {
        if !self.is_running {
            return self.clock_ms;
        }
        self.clock_ms + now.saturating_duration_since(self.at).as_millis() as u64
    }
}

impl ClusterClock {
    pub(crate) fn new() -> Self {
        Self(ArcSwap::from_pointee(Estimate { clock_ms: 0, at: env::now(), error_ms: 0, is_running: false }))
    }

    /// Called when an entry has been applied to `state`.
    pub(crate) fn follow(&self, state: &State) {
        let clock_ms = state.cluster().clock_ms();
        let old = **self.0.load();
        if !old.is_running || (clock_ms > old.clock_ms && clock_ms > old.at(env::now())) {
            self.0.rcu(|old| Estimate { clock_ms, at: env::now(), error_ms: old.error_ms, is_running: true });
        }
    }

    /// The leader's clock is now within `bounds_ms`. An estimate within them is kept: a slow round trip must not undo
    /// what a fast one has measured.
    pub fn synchronize(&self, bounds_ms: &RangeInclusive<u64>) {
        let (earliest_ms, latest_ms) = (*bounds_ms.start(), *bounds_ms.end().max(bounds_ms.start()));
        self.0.rcu(|old| {
            if !old.is_running {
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
    pub(crate) fn lead(&self) -> u64 {
        if self.0.load().error_ms > 0 {
            self.0.rcu(|old| Estimate { error_ms: 0, ..**old });
        }
        self.now_ms()
    }

    pub fn now_ms(&self) -> u64 {
        self.0.load().at(env::now())
    }

    /// An upper bound of the leader's clock. A delay that counts from it never ends early.
    pub(crate) fn latest_ms(&self) -> u64 {
        let estimate = self.0.load();
        estimate.at(env::now()) + estimate.error_ms
    }

    /// When something that is valid for `expiry_s` seconds from now expires; 0: never.
    pub fn expires_at_ms(&self, expiry_s: Option<u32>) -> u64 {
        expiry_s.map_or(0, |s| self.now_ms() + u64::from(s) * 1000)
    }
}

impl LocalNode {
    /// Whether the cluster's clock can be relied on. After this node has started, it cannot until it is known
    /// how long all nodes were down.
    pub fn is_clock_known(&self) -> bool {
        self.clock_known.load(Ordering::Acquire)
    }

    /// Records whether `state` knows how long the cluster was down before this epoch. Returns true if it has just
    /// learned that.
    pub(crate) fn update_clock_known(&self, state: &State) -> bool {
        let cluster = state.cluster();
        let is_up = cluster.node(self.me).is_some_and(|node| node.up);
        // An epoch that ends during the wait has not learned the time, and must not write off its downtime.
        if !is_up && cluster.pending_restart().is_some() {
            return false;
        }
        let known = cluster.is_clock_settled(self.me);
        let was_known = self.clock_known.swap(known, Ordering::AcqRel);
        known && !was_known
    }

    /// The cluster's clock, if this node can vouch for it as the leader.
    pub fn leader_clock_ms(&self) -> Option<u64> {
        let is_known = self.is_alive() && self.is_clock_known();
        is_known.then(|| self.clock.now_ms())
    }

    /// The time by which to judge a credential without a [`Fence`](session::Fence). While the cluster's clock may lack
    /// some downtime, this adds the node's own estimate of it, or is `u64::MAX` if there is none. The state must not be locked.
    pub fn credential_clock_ms(&self) -> u64 {
        let now_ms = self.clock.now_ms();
        if self.is_alive() && self.is_clock_known() {
            return now_ms;
        }
        let Some(steady_ms) = self.steady_time.now_ms() else { return u64::MAX };
        let state = self.state();
        let missed_ms =
            state.cluster().wall_ms(self.me).map_or(0, |then_ms| steady_ms.saturating_sub(then_ms));
        now_ms.max(state.cluster().clock_ms().saturating_add(missed_ms))
    }

    /// The time of the ticks that an idle node has withheld from `state`.
    pub(crate) fn withheld_ms(&self, state: &State) -> u64 {
        self.log.idle_ticks().lag_ms(state.cluster().clock_ms())
    }

    /// The state's clock, including those.
    pub fn ticked_clock_ms(&self, state: &State) -> u64 {
        state.cluster().clock_ms() + self.withheld_ms(state)
    }

    /// This node's estimate of the clock by which sessions expire, milliseconds.
    pub fn session_clock_ms(&self) -> u64 {
        let state = self.state();
        let since_tick_ms = self.clock.now_ms().saturating_sub(state.cluster().clock_ms());
        state.cluster().session_clock_ms() + since_tick_ms.min(self.withheld_ms(&state) + CLOCK_STEP_MAX_MS)
    }

    /// The cluster's date, in milliseconds since the Unix epoch. The state must not be locked.
    pub fn date_ms(&self) -> u64 {
        self.state().cluster().date_ms(env::wall_ms(), self.clock.now_ms())
    }

    /// See [`State::timestamps_ahead_ms`]. The state must not be locked.
    pub fn timestamps_ahead_ms(&self) -> u64 {
        if !self.is_clock_known() {
            return 0;
        }
        let state = self.state();
        state.timestamps_ahead_ms(state.cluster().date_ms(env::wall_ms(), self.clock.now_ms()))
    }

    /// Keeps this node's vote on the cluster's date current, even if it has no publishers. Call this regularly.
    pub(crate) fn refresh_date(&self) {
        let report = DateReport { wall_ms: env::wall_ms(), clock_ms: self.clock.now_ms() };
        let is_due = self.state().cluster().lacks_wall_clock(self.me, report.wall_ms, report.clock_ms);
        if is_due && self.may_acknowledge() {
            self.log.submit(Proposal::of_node(Command::Date(report)).with(Urgency::Deferred), drop);
        }
    }

    /// Gives the commands that follow their timestamp.
    pub(crate) fn report_date(&self) {
        let wall_ms = env::wall_ms();
        // Stored after the proposal, so that no other thread's publish gets ahead of it.
        if self.dated_ms.load(Ordering::Acquire) != wall_ms {
            self.reseed_ids();
            self.log.submit(
                Proposal::of_node(Command::Date(DateReport { wall_ms, clock_ms: self.clock.now_ms() }))
                    .with(Urgency::Deferred),
                drop,
            );
            self.dated_ms.store(wall_ms, Ordering::Release);
        }
    }

    /// Reports this node's clocks. A restarted node learns from them how much time it has missed, and the cluster how
    /// long all nodes were down. Below the serving level it reports only the wall clock, which every release understands.
    pub(crate) fn report_wall_clock(&self) {
        if !self.is_alive() {
            return;
        }
        let is_clock_known = self.is_clock_known();
        let steady_ms =
            if is_clock_known { Some(self.steady_time.settle()) } else { self.steady_time.now_ms() };
        let Some(wall_ms) = steady_ms else { return };
        let report = if self.has_serving_level() && is_clock_known {
            let restart = self.state().cluster().pending_restart();
            Command::ClockReport(ClockReport { clock_ms: self.clock.now_ms(), wall_ms, restart })
        } else {
            Command::WallClock { wall_ms }
        };
        self.log.submit(Proposal::of_node(report), drop);
    }
}
