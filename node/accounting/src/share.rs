//! Max-min fair shares of a resource.

/// What each of `owners` is entitled to, whatever the others do.
pub fn equal_share(capacity: u64, owners: usize) -> u64 {
    capacity / owners.max(1) as u64
}

/// The max-min fair share, by water-filling: the highest level up to `demand_max` at which the owners fit in
/// `capacity`, or 0 if there is none. Owners below the level keep what they have, and the others split the rest equally.
///
/// `usage` returns the total if no owner exceeds a level, and must be monotonic. It is not simply a sum, because owners
/// may share what they hold, and some of it may not be reclaimable.
pub fn water_level(capacity: u64, demand_max: u64, usage: impl Fn(u64) -> u64) -> u64 {
    let (mut low, mut high) = (0, demand_max);
    while low < high {
        let middle = high - (high - low) / 2;
        if usage(middle) <= capacity { low = middle } else { high = middle - 1 }
    }
    low
}

/// What an owner that holds `held` may add to a store with a configured limit. Small owners may exceed the limit by an
/// eighth. Headroom within it would take capacity from a fleet that has the store to itself.
pub fn room_with_overdraft(limit: u64, used: u64, held: u64) -> u64 {
    let overdraft = limit.saturating_add(limit / 8).saturating_sub(used);
    limit.saturating_sub(used).max(crate::share_of(overdraft, held))
}

/// Divides a tenant's share among its owners, by water-filling.
#[derive(Debug, Default)]
pub struct Subdivision {
    /// For each owner from the smallest on: what all hold if none exceeds it, and what the smaller ones hold.
    steps: Vec<(u64, u64)>,
}

impl Subdivision {
    pub fn new(mut holdings: Vec<u64>) -> Self {
        holdings.sort_unstable();
        let mut below = 0;
        let steps = holdings.iter().zip((1..=holdings.len() as u64).rev()).map(|(held, rest)| {
            let step = (below + held * rest, below);
            below += held;
            step
        });
        Self { steps: steps.collect() }
    }

    pub fn total(&self) -> u64 {
        self.steps.last().map_or(0, |(total, _)| *total)
    }

    /// What each owner may hold, if together they may hold `share`.
    pub fn level(&self, share: u64) -> u64 {
        let satisfied = self.steps.partition_point(|(total, _)| *total <= share);
        let rest = (self.steps.len() - satisfied) as u64;
        self.steps.get(satisfied).map_or(share, |(_, below)| (share - below) / rest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Progressive filling: raises all unsatisfied owners by one unit while that fits.
    fn fill(mut capacity: u64, demands: &[u64]) -> u64 {
        let mut level = 0;
        loop {
            let unsatisfied = demands.iter().filter(|demand| **demand > level).count() as u64;
            if unsatisfied == 0 || unsatisfied > capacity {
                return level;
            }
            (level, capacity) = (level + 1, capacity - unsatisfied);
        }
    }

    proptest! {
        #[test]
        fn the_water_level_equals_progressive_filling_and_spares_an_equal_share(
            capacity in 0..3_000u64,
            demands in prop::collection::vec(prop_oneof![0..20u64, 0..2_000u64], 1..12),
        ) {
            let usage = |level: u64| demands.iter().map(|demand| level.min(*demand)).sum::<u64>();
            let demand_max = demands.iter().copied().max().unwrap_or(0);
            let level = water_level(capacity, demand_max, usage);
            prop_assert_eq!(level, fill(capacity, &demands));
            prop_assert!(usage(level) <= capacity);
            prop_assert!(level >= equal_share(capacity, demands.len()).min(demand_max));
        }
    }

    #[test]
    fn the_level_is_zero_if_nothing_fits_and_does_not_overflow() {
        assert_eq!(water_level(10, 100, |level| 11 + level), 0);
        assert_eq!(water_level(u64::MAX, u64::MAX, |level| level), u64::MAX);
    }

    #[test]
    fn a_subdivision_cuts_the_largest_owners_first() {
        let owners = Subdivision::new(vec![100, 10, 50]);
        assert_eq!([0, 15, 70, 130, 160, 500].map(|share| owners.level(share)), [0, 5, 30, 70, 160, 500]);
    }
}
