//! Spares the disk of an idle single node four syncs a second.
//!
//! Its ticks are withheld, and proposed ahead of the next command. So every command sees the clock that it would have seen
//! anyway, and the pause does not count as an outage.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster::raft::Propose;
use parking_lot::Mutex;
use state::Command;
use state::limits::CLOCK_STEP_MAX_MS;

/// Ticks without another command after which the node is idle. Background work in `apply` has then caught up.
const QUIET_TICKS: u32 = 40;

#[derive(Default)]
pub(crate) struct IdleTicks {
    /// No command has been proposed since [`Self::watch`]. Never set in a cluster.
    is_watching: AtomicBool,
    withheld: Mutex<Withheld>,
}

#[derive(Default)]
struct Withheld {
    quiet_ticks: u32,
    readings_ms: Vec<u64>,
}

impl IdleTicks {
    /// Starts a tick, and returns whether the node is idle. What is proposed from here to [`Self::watch`] is no activity.
    pub(crate) fn begin_tick(&self) -> bool {
        let mut withheld = self.withheld.lock();
        withheld.quiet_ticks =
            if self.is_watching.load(Ordering::Acquire) { withheld.quiet_ticks.saturating_add(1) } else { 0 };
        withheld.quiet_ticks >= QUIET_TICKS
    }

    pub(crate) fn watch(&self) {
        self.is_watching.store(true, Ordering::Release);
    }

    /// False: the tick has to be proposed, because a command or a stall has intervened. `applied_ms`: the state's clock.
    pub(crate) fn withhold(&self, now_ms: u64, applied_ms: u64) -> bool {
        let readings = &mut self.withheld.lock().readings_ms;
        if !self.is_watching.load(Ordering::Acquire)
            || now_ms > readings.last().unwrap_or(&applied_ms) + CLOCK_STEP_MAX_MS
        {
            return false;
        }
        // The fewest steps that are no outage.
        if matches!(**readings, [.., before, _] if now_ms <= before + CLOCK_STEP_MAX_MS) {
            readings.pop();
        }
        readings.push(now_ms);
        true
    }

    /// How far the state's clock is behind because of withheld ticks.
    pub(crate) fn lag_ms(&self, applied_ms: u64) -> u64 {
        self.withheld.lock().readings_ms.last().map_or(0, |last| last.saturating_sub(applied_ms))
    }

    /// Call this before each proposal.
    #[inline]
    pub(crate) fn release(&self, proposer: &dyn Propose) {
        if self.is_watching.load(Ordering::Acquire) {
            // Locked, so that no other thread's command overtakes them.
            let mut withheld = self.withheld.lock();
            for now_ms in withheld.readings_ms.drain(..) {
                proposer.propose_deferred(Command::Clock { now_ms }, Box::new(|_| {}));
            }
            self.is_watching.store(false, Ordering::Release);
        }
    }
}
