//! Maps dates to positions in the archived log, although the cluster's wall clock can be stepped.
//!
//! A *run* is what one leader uploads in one epoch. The replicated clock is continuous within a run, so a change of its
//! offset from the date is a step of the wall clock. A step is taken for a correction, and re-dates the whole run. Earlier
//! runs keep their dates: across a restart, the offset also changes when the replicated clock has missed the downtime.

#[cfg(test)]
mod tests;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Base, Head};

/// Nodes that agree on the date can still differ by this much.
pub(crate) const SKEW_MAX_MS: u64 = 2_000;
/// Bounds the catalog, which every checkpoint repeats.
const ERAS_MAX: usize = 32;

/// The leader's clocks when it writes a segment.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The leader's node ID and epoch.
    pub run: (u64, u64),
    pub date_ms: u64,
    /// The date minus the replicated clock.
    pub offset_ms: i64,
}

/// The corrections that apply to the dates in older segments. The dates in the catalog already include them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    run: (u64, u64),
    /// Oldest first.
    eras: Vec<Era>,
    last_correction: Option<Correction>,
}

/// Consecutive segments without a clock step between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Era {
    first_segment: u64,
    begins_run: bool,
    /// Corrected dates, from exclusive to inclusive.
    from_ms: u64,
    until_ms: u64,
    /// The corrected date minus the date that its segments record.
    correction_ms: i64,
}

/// Re-dates the segments from `first_segment` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Correction {
    first_segment: u64,
    by_ms: i64,
}

/// Where a restore stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub date_ms: u64,
    /// The point lies within these segments. Whatever their dates, those before precede it and those after follow it.
    pub segments: Range<u64>,
    pub doubt: Option<ClockDoubt>,
}

/// Why a [`RestorePoint`] may not be the moment that the operator means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockDoubt {
    /// The clock showed this date at that moment, and was stepped later.
    Corrected { recorded_ms: u64 },
    /// The clock was wrong across a restart or a leader change, so it is unknown which dates are right.
    Ambiguous,
}

impl Era {
    fn covers(&self, date_ms: u64) -> bool {
        self.from_ms < date_ms && date_ms <= self.until_ms
    }
}

impl Correction {
    fn reversed(self) -> Self {
        Self { by_ms: self.by_ms.saturating_neg(), ..self }
    }
}

impl RestorePoint {
    /// Everything in the archive.
    pub const END: Self = Self { date_ms: u64::MAX, segments: 0..u64::MAX, doubt: None };

    /// Whether a restore can start from this base.
    pub fn follows(&self, base: &Base) -> bool {
        base.listed_in < self.segments.start
            || (base.listed_in < self.segments.end && base.from_ms <= self.date_ms)
    }
}

impl Timeline {
    /// The corrected date minus the date that this segment records.
    pub fn correction_ms(&self, segment: u64) -> i64 {
        self.eras.iter().rfind(|era| era.first_segment <= segment).map_or(0, |era| era.correction_ms)
    }

    /// Whether this segment's date may be earlier than its predecessor's.
    pub fn is_discontinuous_at(&self, segment: u64) -> bool {
        self.eras.iter().any(|era| era.first_segment == segment)
    }

    /// Extends the newest era to this date.
    pub(crate) fn extend_to(&mut self, date_ms: u64) {
        if let Some(era) = self.eras.last_mut() {
            era.until_ms = era.until_ms.max(date_ms);
        }
    }

    /// What a step of the clock means for the older segments. `None`: their dates stay.
    fn correction_for(&self, step_ms: i64, is_same_run: bool) -> Option<Correction> {
        let is_undone = |last: &Correction| last.by_ms.saturating_add(step_ms).unsigned_abs() <= SKEW_MAX_MS;
        if let Some(last) = self.last_correction.filter(is_undone) {
            return Some(last.reversed());
        }
        let run = self.eras.iter().rfind(|era| era.begins_run)?;
        // A clock that is reset to 1970 would move the run before the Unix epoch.
        let is_plausible = run.from_ms.checked_add_signed(step_ms).is_some();
        (is_same_run && is_plausible)
            .then_some(Correction { first_segment: run.first_segment, by_ms: step_ms })
    }

    /// Forgets the boundaries that no lookup needs. Call this before a new era is added.
    fn compact(&mut self, oldest_segment: u64) {
        let expired =
            self.eras.iter().skip(1).take_while(|next| next.first_segment <= oldest_segment).count();
        self.eras.drain(..expired.max((self.eras.len() + 1).saturating_sub(ERAS_MAX)));
        // The oldest era stands in for the start of its run.
        if let Some(oldest) = self.eras.first_mut() {
            oldest.begins_run = true;
        }
        let undoable = self.last_correction.map(|last| last.first_segment);
        let current_run = self.eras.iter().rfind(|era| era.begins_run).map(|era| era.first_segment);
        self.eras.dedup_by(|later, earlier| {
            let is_redundant = (earlier.correction_ms, later.correction_ms) == (0, 0)
                && earlier.until_ms <= later.from_ms
                && ![undoable, current_run].contains(&Some(later.first_segment));
            if is_redundant {
                earlier.until_ms = later.until_ms;
            }
            is_redundant
        });
    }

    fn doubt(&self, at: usize, date_ms: u64) -> Option<ClockDoubt> {
        let (earlier, rest) = self.eras.split_at(at);
        let correction_ms = rest.first()?.correction_ms;
        if correction_ms != 0 {
            return Some(ClockDoubt::Corrected { recorded_ms: date_ms.saturating_sub_signed(correction_ms) });
        }
        let goes_back = rest.windows(2).any(|pair| pair[1].from_ms < pair[0].until_ms);
        // The error that the next run has corrected may be older than that run.
        let may_be_uncorrected = rest.get(1).is_some_and(|next| next.begins_run && next.correction_ms != 0);
        let is_repeated = earlier.iter().any(|era| era.covers(date_ms));
        (goes_back || may_be_uncorrected || is_repeated).then_some(ClockDoubt::Ambiguous)
    }
}

impl Head {
    /// Whether the date has jumped relative to the replicated clock since this segment was written.
    pub fn is_clock_stepped(&self, reading: &ClockReading) -> bool {
        reading.offset_ms.abs_diff(self.clock_offset_ms) > SKEW_MAX_MS
    }

    /// Records the clocks of a new segment, and re-dates the catalog after a step. Call this once the segment has its
    /// number, and before it gets any date.
    pub fn observe(&mut self, reading: &ClockReading) {
        // Older releases kept no timeline.
        if self.timeline.eras.is_empty() && self.until_ms > 0 {
            self.timeline.eras.push(Era { begins_run: true, until_ms: self.until_ms, ..Era::default() });
        }
        let is_same_run = self.timeline.run == reading.run;
        if !is_same_run || self.is_clock_stepped(reading) {
            self.begin_era(reading, is_same_run);
        }
        self.timeline.run = reading.run;
        self.clock_offset_ms = reading.offset_ms;
        self.timeline.extend_to(reading.date_ms);
    }

    fn begin_era(&mut self, reading: &ClockReading, is_same_run: bool) {
        let step_ms = reading.offset_ms.saturating_sub(self.clock_offset_ms);
        let mut begins_run = true;
        if self.is_clock_stepped(reading)
            && let Some(correction) = self.timeline.correction_for(step_ms, is_same_run)
        {
            self.correct(correction);
            begins_run = !is_same_run;
        }
        let previous_ms = self.timeline.eras.last().map_or(0, |era| era.until_ms);
        let is_skew = (reading.date_ms..=reading.date_ms + SKEW_MAX_MS).contains(&previous_ms);
        let from_ms = if !begins_run || is_skew { previous_ms } else { reading.date_ms };
        self.until_ms = self.until_ms.min(from_ms);
        if let Some((found_ms, _)) = &mut self.gap {
            *found_ms = reading.date_ms.min(*found_ms);
        }
        self.timeline.compact(self.bases.first().map_or(0, |base| base.first_segment));
        let era =
            Era { first_segment: self.number, begins_run, from_ms, until_ms: from_ms, correction_ms: 0 };
        self.timeline.eras.push(era);
    }

    fn correct(&mut self, correction: Correction) {
        let Correction { first_segment, by_ms } = correction;
        let shift = |date_ms: &mut u64| *date_ms = date_ms.saturating_add_signed(by_ms);
        let kept = self.timeline.eras.partition_point(|era| era.first_segment < first_segment);
        let eras = &mut self.timeline.eras[kept..];
        if let Some((found_ms, _)) = &mut self.gap
            && eras.first().is_some_and(|era| era.from_ms <= *found_ms)
        {
            shift(found_ms);
        }
        for era in eras {
            shift(&mut era.from_ms);
            shift(&mut era.until_ms);
            era.correction_ms = era.correction_ms.saturating_add(by_ms);
        }
        shift(&mut self.until_ms);
        for base in self.bases.iter_mut().filter(|base| base.last_segment >= first_segment) {
            if base.listed_in >= first_segment {
                shift(&mut base.from_ms);
            }
            shift(&mut base.until_ms);
            base.until_ms = base.until_ms.min(self.until_ms).max(base.from_ms);
        }
        self.timeline.last_correction = Some(correction);
    }

    /// Reverts the last correction if it has moved the archive into the reader's future. That step was a mistake which the
    /// cluster has not corrected yet.
    pub fn revert_step_into_future(&mut self, now_ms: u64) {
        if let Some(last) = self.timeline.last_correction
            && last.by_ms > 0
            && self.until_ms > now_ms + SKEW_MAX_MS
        {
            self.correct(last.reversed());
        }
    }

    /// `None`: the archive ends before this date. If it has the date twice, the later occurrence wins.
    pub fn locate(&self, date_ms: u64) -> Option<RestorePoint> {
        let eras = &self.timeline.eras;
        let covering = eras.iter().rposition(|era| era.covers(date_ms));
        // The newest era includes dates whose entries are still being uploaded.
        if date_ms > self.until_ms && covering.is_none_or(|at| at + 1 == eras.len()) {
            return None;
        }
        // Otherwise the cluster was down or idle at that date.
        let ended = (0..eras.len()).filter(|at| eras[*at].until_ms <= date_ms);
        let Some(at) = covering.or_else(|| ended.max_by_key(|at| eras[*at].until_ms)) else {
            let oldest = eras.first().zip(self.bases.first());
            let is_forgotten = oldest.is_some_and(|(era, base)| base.first_segment < era.first_segment);
            let doubt = is_forgotten.then_some(ClockDoubt::Ambiguous);
            return Some(RestorePoint { date_ms, doubt, ..RestorePoint::END });
        };
        let backdated = eras[at + 1..].iter().find(|era| era.from_ms < date_ms);
        Some(RestorePoint {
            date_ms,
            segments: eras[at].first_segment..backdated.map_or(u64::MAX, |era| era.first_segment),
            doubt: self.timeline.doubt(at, date_ms),
        })
    }
}
