//! The replicated clock, and the session clock that is derived from it.
//!
//! The replicated clock is a lower bound of elapsed time: it stands still while nothing can be committed, and catches
//! up afterwards. Clients cannot reconnect during such an outage, so the session clock leaves it out.

use serde::{Deserialize, Serialize};

use super::Effect;
use super::features::CLOCK_LEVEL;
use super::limits::{CLOCK_STEP_MAX_MS, RETAINED_EXPIRED_PER_TICK};
use super::machine::State;
use super::nodes::EpochId;

/// A node's estimate of the replicated clock and its wall clock, read together. Unlike a
/// [`WallClock`](super::Command::WallClock), the pair stays valid however late it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    pub clock_ms: u64,
    pub wall_ms: u64,
    /// [`State::pending_restart`] when the clocks were read. It proves that the reading is newer than that restart.
    pub restart: Option<u64>,
}

impl State {
    /// The clock of session expiry and will delays, milliseconds.
    pub fn session_clock_ms(&self) -> u64 {
        self.clock_ms.saturating_sub(self.outage_ms)
    }

    /// Identifies the restart for which it is not yet known how much time the clock has missed.
    pub fn pending_restart(&self) -> Option<u64> {
        self.wall_clocks.restart_began_ms()
    }

    /// Any pack of an epoch shows that its node is up. Since [`CLOCK_LEVEL`] that does not settle a restart: the
    /// restarted nodes also need the time that this node has measured.
    pub(super) fn pack_accepted(&mut self, epoch_id: EpochId) {
        if self.feature_level < CLOCK_LEVEL {
            self.wall_clocks.heard_from(epoch_id);
        }
    }

    /// `Command::Tick`.
    pub(super) fn tick(&mut self, elapsed_ms: u64, effects: &mut Vec<Effect>) {
        self.clock_ms = self.clock_ms.saturating_add(elapsed_ms);
        self.queue_memory.set_clock(self.clock_ms);
        self.retained.expire(self.clock_ms, RETAINED_EXPIRED_PER_TICK);
        self.settings.expire(self.clock_ms);
        self.follow_groups(effects);
    }

    /// `Command::Clock`.
    pub(super) fn advance_clock(&mut self, epoch_id: EpochId, to_ms: u64, effects: &mut Vec<Effect>) {
        let step_ms = to_ms.saturating_sub(self.clock_ms);
        self.outage_ms = self.outage_ms.saturating_add(step_ms.saturating_sub(CLOCK_STEP_MAX_MS));
        self.wall_clocks.advanced_by(epoch_id, step_ms);
        self.tick(step_ms, effects);
    }

    /// `Command::WallClock`.
    pub(super) fn wall_clock_reported(&mut self, epoch_id: EpochId, wall_ms: u64) {
        // The level may have been raised after a node that stayed up answered a restart with this command.
        self.wall_clocks.heard_from(epoch_id);
        self.wall_clocks.told(self.origin, wall_ms, self.clock_ms);
    }

    /// `Command::ClockReport`.
    pub(super) fn clock_reported(
        &mut self,
        epoch_id: EpochId,
        report: ClockReport,
        effects: &mut Vec<Effect>,
    ) {
        if report.restart.is_some() && report.restart == self.pending_restart() {
            self.advance_clock(epoch_id, report.clock_ms, effects);
            self.wall_clocks.heard_from(epoch_id);
        }
        self.wall_clocks.sample(self.origin, report.wall_ms, report.clock_ms);
    }

    /// After a stop of all nodes: advances both clocks by the time that they were down, once it is known.
    pub(super) fn settle_clock(&mut self, effects: &mut Vec<Effect>) {
        if let Some(by_ms) = self.wall_clocks.verdict(self.clock_ms, &self.nodes)
            && by_ms > 0
        {
            self.clock_ms = self.clock_ms.saturating_add(by_ms);
            self.queue_memory.set_clock(self.clock_ms);
            effects.push(Effect::ClockAdvanced { by_ms });
        }
    }
}
