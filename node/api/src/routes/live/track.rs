//! What a node has said about itself in the last minute, and what follows from it.

use std::collections::VecDeque;

use super::vitals::{Buckets, Totals, Vitals};

/// How far back it goes, milliseconds.
const KEPT_MS: u64 = 60_000;
/// Rates are those of at least this time, milliseconds: values can follow each other closely.
const RATE_OVER_MS: u64 = 500;
/// Alarms need a history of this length, milliseconds: one bad second is none.
const STEADY_MS: u64 = 10_000;

#[derive(Default)]
pub struct Track(VecDeque<Vitals>);

impl Track {
    pub fn add(&mut self, vitals: Vitals) {
        if self.0.back().is_some_and(|last| last.started_at_s != vitals.started_at_s) {
            self.0.clear();
        }
        while self.0.front().is_some_and(|first| first.at_ms + KEPT_MS < vitals.at_ms) {
            self.0.pop_front();
        }
        self.0.push_back(vitals);
    }

    pub fn last(&self) -> Option<&Vitals> {
        self.0.back()
    }

    /// How fast a total grows at present, per second.
    pub fn rate(&self, total: fn(&Totals) -> u64) -> Option<f64> {
        let last = self.0.back()?;
        let before = self.0.iter().rev().find(|vitals| vitals.at_ms + RATE_OVER_MS <= last.at_ms)?;
        growth(before, last, total)
    }

    /// How fast a total has grown in the last minute, per second. `None`: that is not known yet.
    pub fn steady_rate(&self, total: fn(&Totals) -> u64) -> Option<f64> {
        let (first, last) = (self.0.front()?, self.0.back()?);
        if last.at_ms < first.at_ms + STEADY_MS { None } else { growth(first, last, total) }
    }

    /// What this share (0 to 1) of the values of the last milliseconds does not exceed, microseconds. `None`: there were
    /// none.
    pub fn quantile_us(&self, of: fn(&Vitals) -> &Buckets, share: f64, over_ms: u64) -> Option<u64> {
        let last = self.0.back()?;
        let first = self.0.iter().find(|vitals| vitals.at_ms + over_ms >= last.at_ms)?;
        quantile_us(of(first), of(last), share)
    }
}

fn growth(before: &Vitals, now: &Vitals, total: fn(&Totals) -> u64) -> Option<f64> {
    let ms = now.at_ms.checked_sub(before.at_ms).filter(|ms| *ms > 0)?;
    let grown = total(&now.totals).saturating_sub(total(&before.totals));
    // To a tenth, which is all that anybody reads.
    Some((grown as f64 * 10_000.0 / ms as f64).round() / 10.0)
}

fn quantile_us(before: &Buckets, now: &Buckets, share: f64) -> Option<u64> {
    if before.len() != now.len() {
        return None;
    }
    let grown =
        before.iter().zip(now).map(|((_, before), (bound, now))| (*bound, now.saturating_sub(*before)));
    interpolate_us(&grown.collect(), share)
}

/// A quantile of a histogram. Takes the values of a bucket as evenly spread.
pub fn interpolate_us(buckets: &Buckets, share: f64) -> Option<u64> {
    let all = buckets.last()?.1;
    let wanted = (all as f64 * share).ceil() as u64;
    let (mut lower, mut below) = (0, 0);
    for &(bound, upto) in buckets {
        if upto >= wanted && upto > below {
            let part = (wanted - below) as f64 / (upto - below) as f64;
            let is_last = bound == u64::MAX;
            return Some(if is_last { lower } else { lower + ((bound - lower) as f64 * part) as u64 });
        }
        (lower, below) = (bound, upto);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(at_ms: u64, received: u64) -> Vitals {
        let totals = Totals { received, ..Totals::default() };
        // All but a tenth take at most 100 µs.
        let publishes = vec![(100, received / 10 * 9), (1_000, received), (u64::MAX, received)];
        Vitals { at_ms, totals, publishes, started_at_s: 1, ..Vitals::default() }
    }

    #[test]
    fn rates_follow_from_two_answers_and_alarms_from_many() {
        let mut track = Track::default();
        let received = |totals: &Totals| totals.received;
        track.add(at(1_000, 500));
        assert_eq!((track.rate(received), track.steady_rate(received)), (None, None));
        track.add(at(3_000, 700));
        assert_eq!((track.rate(received), track.steady_rate(received)), (Some(100.0), None));
        track.add(at(21_000, 700));
        assert_eq!((track.rate(received), track.steady_rate(received)), (Some(0.0), Some(10.0)));
        track.add(Vitals { started_at_s: 2, ..at(22_000, 0) });
        assert_eq!(track.rate(received), None, "the node has started again");
    }

    #[test]
    fn quantiles_are_those_of_the_last_seconds() {
        let mut track = Track::default();
        track.add(at(1_000, 1_000));
        track.add(at(2_000, 1_000));
        let quantile = |track: &Track, share| track.quantile_us(|vitals| &vitals.publishes, share, 10_000);
        assert_eq!(quantile(&track, 0.5), None, "nobody has published");
        track.add(at(3_000, 2_000));
        assert_eq!([0.45, 0.9, 0.95].map(|share| quantile(&track, share)), [Some(50), Some(100), Some(550)]);
    }
}
