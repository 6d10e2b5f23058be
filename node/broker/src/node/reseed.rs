//! Gives the state a new seed for job and row ids whenever this node may be continuing from a copy.

use std::sync::atomic::{AtomicU64, Ordering};

use state::Command;
use util::env;

use super::LocalNode;
use crate::log::{Proposal, Urgency};

/// A virtual machine that resumes from a snapshot of its memory starts no new epoch, but its wall clock steps.
const CLOCK_STEP_MS: u64 = 2_000;

/// When this node last proposed a seed.
#[derive(Debug, Default)]
pub(super) struct LastSeed {
    /// 0: never.
    epoch: AtomicU64,
    /// The wall clock minus the time since boot.
    booted_at_ms: AtomicU64,
}

impl LocalNode {
    /// Call this before proposing anything that may append to a queue.
    pub(crate) fn reseed_ids(&self) {
        let (epoch, wall_ms, last) = (self.epoch(), env::wall_ms(), &self.last_seed);
        let booted_at_ms = wall_ms.wrapping_sub(env::boot_ms());
        let is_seeded = last.epoch.load(Ordering::Acquire) == epoch;
        let step_ms = booted_at_ms.wrapping_sub(last.booted_at_ms.load(Ordering::Acquire)).cast_signed();
        if (is_seeded && step_ms.unsigned_abs() < CLOCK_STEP_MS) || !self.is_alive() {
            return;
        }
        // A snapshot of the memory includes the random generator.
        let seed = env::random_u64() ^ wall_ms.reverse_bits();
        self.log.submit(
            Proposal::of_node(Command::Reseed { seed, is_clock_step: is_seeded }).with(Urgency::Deferred),
            drop,
        );
        // Stored after the proposal, so that no other thread's publish gets ahead of it.
        last.booted_at_ms.store(booted_at_ms, Ordering::Release);
        last.epoch.store(epoch, Ordering::Release);
    }
}
