//! The replicated clock, and the clocks that are derived from it.
//!
//! The replicated clock is a lower bound of elapsed time: it stands still while nothing can be committed, and catches
//! up afterwards. Clients cannot reconnect during such an outage, so the session clock leaves it out. The
//! service clock, which deduplication windows use, also leaves out the downtime of all nodes and their restart.

use serde::{Deserialize, Serialize};

use super::Cluster;
use super::nodes::EpochId;
use super::wall_clocks::{Rule, WallClocks};
use crate::NodeId;
use crate::limits::CLOCK_STEP_MAX_MS;

/// A node's estimate of the replicated clock and its wall clock, read together. Unlike a
/// [`WallClock`](crate::Command::WallClock), the pair stays valid however late it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    pub clock_ms: u64,
    pub wall_ms: u64,
    /// [`Cluster::pending_restart`] when the clocks were read. It proves that the reading is newer than that restart.
    pub restart: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Clock {
    pub now_ms: u64,
    /// The part of `now_ms` that passed while nothing could be committed.
    pub outage_ms: u64,
    /// The part of the session clock that passed while no client was served.
    pub downtime_ms: u64,
    /// How far the wall clocks are ahead of `now_ms`, as the last client's node saw it.
    pub date_ahead_ms: u64,
    pub wall_clocks: WallClocks,
}

impl Clock {
    /// `Command::Tick`.
    pub(crate) fn tick(&mut self, elapsed_ms: u64) {
        self.now_ms = self.now_ms.saturating_add(elapsed_ms);
    }

    /// `Command::WallClock`.
    pub(crate) fn wall_clock_reported(&mut self, origin: NodeId, epoch_id: EpochId, wall_ms: u64) {
        // The level may have been raised after a node that stayed up answered a restart with this command.
        self.wall_clocks.heard_from(epoch_id);
        self.wall_clocks.told(origin, wall_ms, self.now_ms);
    }

    /// A node's wall clock shows `at_ms` now.
    pub(crate) fn set_date(&mut self, at_ms: u64) {
        self.date_ahead_ms = at_ms.saturating_sub(self.now_ms);
    }
}

impl Cluster {
    /// `Command::Clock`.
    pub(crate) fn clock_ticked(&mut self, epoch_id: EpochId, to_ms: u64) {
        let caps_stale_ticks = self.caps_stale_ticks();
        let clock = &mut self.clock;
        let limit_ms = clock.now_ms.saturating_add(CLOCK_STEP_MAX_MS);
        if caps_stale_ticks && to_ms > limit_ms && clock.wall_clocks.predates_restart(epoch_id) {
            // In full, the step would pass for time spent waiting, and end the restart with a reading of any age. The
            // report of the same node follows with a fresh one, and advances the session clock.
            clock.outage_ms = clock.outage_ms.saturating_add(CLOCK_STEP_MAX_MS);
            self.advance_clock(epoch_id, limit_ms);
        } else {
            self.advance_clock(epoch_id, to_ms);
        }
    }

    /// `Command::ClockReport`. Returns whether it answers the pending restart, and so counts as a tick.
    pub(crate) fn clock_reported(&mut self, origin: NodeId, epoch_id: EpochId, report: ClockReport) -> bool {
        let answers = report.restart.is_some() && report.restart == self.clock.wall_clocks.restart_began_ms();
        if answers {
            self.advance_clock(epoch_id, report.clock_ms);
            self.clock.wall_clocks.heard_from(epoch_id);
        }
        self.clock.wall_clocks.sample(origin, report.wall_ms, report.clock_ms);
        answers
    }

    fn advance_clock(&mut self, epoch_id: EpochId, to_ms: u64) {
        let clock = &mut self.clock;
        let step_ms = to_ms.saturating_sub(clock.now_ms);
        // A node that waits to learn the time accepts no clients.
        let is_downtime = step_ms > CLOCK_STEP_MAX_MS || !clock.wall_clocks.is_settled(epoch_id);
        clock.outage_ms = clock.outage_ms.saturating_add(step_ms.saturating_sub(CLOCK_STEP_MAX_MS));
        clock.wall_clocks.advanced_by(epoch_id, step_ms);
        clock.tick(step_ms);
        if is_downtime {
            self.count_downtime(step_ms.min(CLOCK_STEP_MAX_MS));
        }
    }

    /// After a stop of all nodes: advances the clock by the downtime once it is known, and returns it.
    #[inline]
    pub(crate) fn settle_clock(&mut self) -> Option<u64> {
        let rule = if self.counts_downtime_without_quorum() { Rule::Agreement } else { Rule::FirstQuorum };
        let verdict = self.clock.wall_clocks.verdict(self.clock.now_ms, &self.nodes, rule);
        let by_ms = verdict.filter(|by_ms| *by_ms > 0)?;
        self.skip_downtime(by_ms);
        Some(by_ms)
    }

    /// Advances the clock by a time in which the cluster did not run.
    pub(crate) fn skip_downtime(&mut self, by_ms: u64) {
        self.clock.tick(by_ms);
        self.count_downtime(by_ms);
    }

    fn count_downtime(&mut self, ms: u64) {
        if self.has_service_clock() {
            self.clock.downtime_ms = self.clock.downtime_ms.saturating_add(ms);
        }
    }

    /// The clock of deduplication windows, milliseconds. It runs only while a publisher could retry.
    pub(crate) fn service_clock_ms(&self) -> u64 {
        self.session_clock_ms().saturating_sub(self.clock.downtime_ms)
    }

    /// The replicated clock, milliseconds.
    #[inline]
    pub fn clock_ms(&self) -> u64 {
        self.clock.now_ms
    }

    /// The clock of session expiry and will delays, milliseconds.
    pub fn session_clock_ms(&self) -> u64 {
        self.clock.now_ms.saturating_sub(self.clock.outage_ms)
    }

    /// Identifies the restart for which it is not yet known how much time the clock has missed.
    pub fn pending_restart(&self) -> Option<u64> {
        self.clock.wall_clocks.restart_began_ms()
    }

    /// Whether the downtime cannot be determined until a node that is up reports its wall clock. Ticks would end the
    /// wait without it.
    pub fn awaits_wall_clock(&self) -> bool {
        self.clock.wall_clocks.awaits_report(&self.nodes)
    }

    /// The node's wall clock at the replicated clock's current time, by its last
    /// [`Command::WallClock`](crate::Command::WallClock). `None`: it has not reported any.
    pub fn wall_ms(&self, node: NodeId) -> Option<u64> {
        self.clock.wall_clocks.wall_at(node, self.clock.now_ms)
    }

    /// Whether the node can rely on the replicated clock: not while all nodes may have been down for a time
    /// that is not known yet.
    pub fn is_clock_settled(&self, node: NodeId) -> bool {
        self.nodes.epoch_id_of(node).is_none_or(|epoch_id| self.clock.wall_clocks.is_settled(epoch_id))
    }

    /// Nodes that are not among the `members`, but whose wall clocks would still count after a stop of all
    /// nodes. The leader proposes [`Command::Removed`](crate::Command::Removed) for them. Empty until all
    /// members understand that command.
    pub fn removed_clock_reporters(&self, members: &[NodeId]) -> Vec<NodeId> {
        if !self.reports_removed_members() {
            return Vec::new();
        }
        let reporters = self.clock.wall_clocks.reporters().chain(self.state_budgets.keys().copied());
        let removed = reporters.filter(|node| !members.contains(node));
        removed.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }
}
