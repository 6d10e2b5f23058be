//! A histogram with buckets about 6 % wide.

const SUB_BITS: u32 = 4;
const BUCKETS: usize = 64 << SUB_BITS;

#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// Allocated with the first value: many histograms never get one.
    counts: Vec<u64>,
    total: u64,
    longest: u64,
}

impl Histogram {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn record(&mut self, value: u64) {
        if self.counts.is_empty() {
            self.counts = vec![0; BUCKETS];
        }
        self.counts[bucket(value)] += 1;
        self.total += 1;
        self.longest = self.longest.max(value);
    }

    /// Adds the values of another histogram.
    pub fn add(&mut self, other: &Self) {
        if self.counts.is_empty() {
            self.counts = vec![0; BUCKETS];
        }
        self.counts.iter_mut().zip(&other.counts).for_each(|(own, more)| *own += more);
        self.total += other.total;
        self.longest = self.longest.max(other.longest);
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn is_empty(&self) -> bool {
        self.total == 0
    }

    /// The largest value, not rounded.
    pub fn max(&self) -> u64 {
        self.longest
    }

    /// The value below which the fraction `share` (0 to 1) of all values lies; 0 if there are none.
    pub fn quantile(&self, share: f64) -> u64 {
        let want = (self.total as f64 * share).ceil() as u64;
        let mut below = 0;
        for (index, count) in self.counts.iter().enumerate() {
            below += count;
            if below >= want.max(1) {
                return lower_bound(index);
            }
        }
        0
    }
}

fn bucket(value: u64) -> usize {
    let high = 63 - (value | 1).leading_zeros();
    if high < SUB_BITS {
        return value as usize;
    }
    let shift = high - SUB_BITS;
    (((shift + 1) as usize) << SUB_BITS) + (value >> shift) as usize - (1 << SUB_BITS)
}

fn lower_bound(index: usize) -> u64 {
    let (row, column) = (index >> SUB_BITS, (index & ((1 << SUB_BITS) - 1)) as u64);
    if row == 0 { column } else { (column + (1 << SUB_BITS)) << (row - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_fall_into_their_buckets_and_quantiles_find_them() {
        for value in (0..5_000).chain([1 << 20, 1 << 40]) {
            let at = bucket(value);
            assert!(lower_bound(at) <= value, "{value}");
            assert!(at + 1 >= BUCKETS || lower_bound(at + 1) > value, "{value}");
        }
        let mut histogram = Histogram::new();
        (1..=1000).for_each(|value| histogram.record(value));
        let (median, high) = (histogram.quantile(0.5), histogram.quantile(0.99));
        assert!((470..=500).contains(&median) && (930..=990).contains(&high), "{median} {high}");
        let mut sum = Histogram::new();
        sum.add(&histogram);
        sum.record(5_000);
        assert_eq!((sum.quantile(0.5), sum.max(), Histogram::new().quantile(0.5)), (median, 5_000, 0));
    }
}
