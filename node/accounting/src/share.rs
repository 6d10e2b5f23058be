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
}
