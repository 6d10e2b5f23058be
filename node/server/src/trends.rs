//! Recent samples of each work queue, stream and flow, so that their charts open with history.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;

const SAMPLES_PER_SERIES: usize = 90;
/// Shared equally when there are many series.
const SAMPLES_MAX: usize = 1 << 16;

/// A time in milliseconds, and values whose meaning depends on the series.
pub type TrendSample = (u64, [u64; 4]);

#[derive(Default)]
pub struct Trends(Mutex<HashMap<String, VecDeque<TrendSample>>>);

impl Trends {
    /// Adds a sample to each of these series, and forgets all others.
    pub fn record(&self, at_ms: u64, samples: Vec<(String, [u64; 4])>) {
        let kept = (SAMPLES_MAX / samples.len().max(1)).clamp(1, SAMPLES_PER_SERIES);
        let mut all = self.0.lock();
        let mut before = std::mem::take(&mut *all);
        for (name, values) in samples {
            let mut series = before.remove(&name).unwrap_or_default();
            series.drain(..(series.len() + 1).saturating_sub(kept));
            series.push_back((at_ms, values));
            series.shrink_to(kept);
            all.insert(name, series);
        }
    }

    /// The oldest first.
    pub fn of(&self, series: &str) -> Vec<TrendSample> {
        self.0.lock().get(series).cloned().unwrap_or_default().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_bounded_and_end_with_their_resource() {
        let trends = Trends::default();
        let samples = |count: usize| (0..count).map(|name| (name.to_string(), [0; 4])).collect();
        (0..100).for_each(|at_ms| trends.record(at_ms, samples(2)));
        assert_eq!(trends.of("1").len(), SAMPLES_PER_SERIES);
        trends.record(100, samples(SAMPLES_MAX / 2));
        assert_eq!(trends.of("1"), [(99, [0; 4]), (100, [0; 4])]);
        trends.record(101, samples(1));
        assert_eq!(trends.of("1"), []);
    }
}
