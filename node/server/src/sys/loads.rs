//! Events per minute, averaged like the system load in `uptime`.

use std::time::Duration;

/// The periods of the averages, minutes.
pub(super) const OVER: [u8; 3] = [1, 5, 15];

/// The averages of one counter.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    last: u64,
    per_minute: [f64; OVER.len()],
}

impl Load {
    /// Adds a sample: the counter is at `total`, this long `after` the last sample. Older samples weigh less.
    pub fn sample(&mut self, total: u64, after: Duration) {
        let minutes = after.as_secs_f64() / 60.0;
        if minutes <= 0.0 {
            return;
        }
        let rate = total.saturating_sub(self.last) as f64 / minutes;
        self.last = total;
        for (average, over) in self.per_minute.iter_mut().zip(OVER) {
            *average = rate + (*average - rate) * (-minutes / f64::from(over)).exp();
        }
    }

    /// For each of [`OVER`].
    pub fn per_minute(&self) -> [f64; OVER.len()] {
        self.per_minute
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_approach_a_steady_rate_the_shortest_first() {
        let mut load = Load::default();
        let mut total = 0;
        let mut go_on = |load: &mut Load, samples| {
            for _ in 0..samples {
                total += 100;
                load.sample(total, Duration::from_secs(10));
            }
        };
        go_on(&mut load, 6);
        let [one, five, fifteen] = load.per_minute();
        // 600 a minute, for one.
        assert!((one - 600.0 * (1.0 - (-1.0f64).exp())).abs() < 1e-6, "{one}");
        assert!(one > five && five > fifteen && fifteen > 0.0);
        go_on(&mut load, 6 * 15 * 10);
        assert!(load.per_minute().iter().all(|average| (average - 600.0).abs() < 0.1), "{load:?}");
    }
}
