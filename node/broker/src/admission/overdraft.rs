//! Room for small users in a budget that others have exhausted.
//!
//! Shares alone cannot keep room free: clean subscriptions and wills may pass the budget, and a node does not know who owns
//! the routes of the other nodes.

use accounting::share_of;

/// An overdraft is this fraction of the maximum budget.
const SIZE_DIVISOR: u64 = 64;
/// A budget is exhausted when less than this fraction of an overdraft is left.
const EXHAUSTED_DIVISOR: u64 = 8;

/// Lets one kind of state grow a little beyond the size that it had when its budget ran out.
#[derive(Default)]
pub(super) struct Overdraft {
    /// The smallest size since then. It starts at 0, so restarts cannot ratchet a full cluster upwards.
    baseline: u64,
    available: u64,
}

impl Overdraft {
    /// `size`: of this kind of state. `free`: what is left of its budget.
    pub(super) fn observe(&mut self, size: u64, free: u64, max_budget: u64) {
        let overdraft = max_budget / SIZE_DIVISOR;
        if free >= overdraft / EXHAUSTED_DIVISOR {
            *self = Self { baseline: size, available: 0 };
        } else {
            self.baseline = self.baseline.min(size);
            self.available = overdraft.saturating_sub(size - self.baseline);
        }
    }

    /// What an owner that holds `held` bytes may take. `pending`: granted from the overdraft, but not applied yet.
    pub(super) fn room(&self, held: u64, pending: u64) -> u64 {
        share_of(self.available.saturating_sub(pending), held.saturating_add(pending))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 900 * SIZE_DIVISOR;

    #[test]
    fn it_opens_when_the_budget_runs_out_and_is_repaid() {
        let mut overdraft = Overdraft::default();
        for (size, free, room) in
            [(5_000, MAX, 0), (5_000, 0, 800), (5_450, 0, 400), (5_900, 0, 0), (1_000, 0, 800), (1_900, 0, 0)]
        {
            overdraft.observe(size, free, MAX);
            assert_eq!(overdraft.room(0, 0), room, "{size} bytes, {free} free");
            assert_eq!((overdraft.room(MAX / 8, 0), overdraft.room(0, 900)), (0, 0));
        }
    }

    #[test]
    fn a_node_that_starts_full_has_none() {
        let mut overdraft = Overdraft::default();
        overdraft.observe(MAX, 0, MAX);
        assert_eq!(overdraft.room(0, 0), 0);
    }
}
