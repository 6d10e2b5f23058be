//! The ids by which workers and the targets of flows deduplicate.
//!
//! A position alone is not enough: it is used again after a rollback or a restore, by a clone, and by a queue that is
//! declared again. So nodes put a random seed into the log whenever history may have forked, and each queue remembers
//! which seed its positions were appended under. A message therefore keeps its id on every node and in every backup.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::FeedId;

/// 2^64 divided by the golden ratio. Its multiples are evenly spread, which keeps the queues of one seed far apart.
const FEED_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
/// Leaves 52 bits of a salt, so that a job id stays below 2^53, where JavaScript's numbers are exact.
const JOB_ID_SHIFT: u32 = 12;

/// What the ids of new messages derive from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdSeed {
    /// `None` until the first [`Command::Reseed`](crate::Command::Reseed).
    seed: Option<u64>,
    /// No position can have been used before: the cluster is new, no node has restarted, and no queue was removed. Job
    /// ids are plain positions until then.
    is_pristine: bool,
}

impl IdSeed {
    pub(crate) const PRISTINE: Self = Self { seed: None, is_pristine: true };

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = Some(seed);
    }

    pub(crate) fn positions_may_repeat(&mut self) {
        self.is_pristine = false;
    }

    /// Separates a restored state from the original, for the wills that are published before any node can reseed.
    pub(crate) fn fork(&mut self) {
        *self = Self { seed: self.seed.map(|seed| seed.rotate_left(32) ^ FEED_STEP), is_pristine: false };
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Range {
    /// Its first position. It ends where the next one starts.
    start: u64,
    salt: u64,
    first_job_id: u64,
}

/// Maps the positions of a queue to ids. Positions before the first range keep the ids that older releases gave them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRanges(Arc<[Range]>);

impl IdRanges {
    /// The `job-id` of an unfinished job.
    pub fn job_id(&self, position: u64) -> u64 {
        let range = self.range(position);
        range.first_job_id + (position - range.start)
    }

    /// The positions that may have this `job-id`.
    pub(crate) fn positions_of(&self, job_id: u64) -> impl Iterator<Item = u64> {
        let ranges = std::iter::once(Range::default()).chain(self.0.iter().copied());
        let positions =
            ranges.filter_map(move |range| job_id.checked_sub(range.first_job_id)?.checked_add(range.start));
        // Above 2^53 there are no ids, and `job_id` could overflow.
        positions.filter(move |position| *position < 1 << 53 && self.job_id(*position) == job_id)
    }

    /// Distinguishes an unfinished message from any other that had its position.
    pub fn salt(&self, position: u64) -> u64 {
        self.range(position).salt
    }

    fn count_up_to(&self, position: u64) -> usize {
        self.0.partition_point(|range| range.start <= position)
    }

    fn range(&self, position: u64) -> Range {
        self.0[..self.count_up_to(position)].last().copied().unwrap_or_default()
    }

    /// Assigns ids to a new position. Ranges that end before the `oldest` unfinished position are forgotten.
    pub(crate) fn append(&mut self, position: u64, oldest: u64, feed: FeedId, seed: IdSeed) {
        let IdSeed { seed: Some(seed), is_pristine } = seed else { return };
        let salt = seed.wrapping_add(feed.wrapping_mul(FEED_STEP));
        let job_id = position + if is_pristine { 0 } else { salt >> JOB_ID_SHIFT };
        if (self.salt(position), self.job_id(position)) != (salt, job_id) {
            let needed = &self.0[self.count_up_to(oldest).saturating_sub(1)..];
            let new = Range { start: position, salt, first_job_id: job_id };
            self.0 = needed.iter().copied().chain([new]).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(seed: u64) -> IdSeed {
        IdSeed { seed: Some(seed << 40), is_pristine: false }
    }

    #[test]
    fn unfinished_positions_keep_their_ids_and_finished_ranges_are_dropped() {
        let mut ids = IdRanges::default();
        ids.append(0, 0, 1, IdSeed::default());
        let mut assigned = vec![(0, 0)];
        for position in 1..100_u64 {
            let oldest = position.saturating_sub(9);
            ids.append(position, oldest, 1, seed(position / 3));
            assigned.push((ids.job_id(position), ids.salt(position)));
            for at in oldest..=position {
                assert_eq!((ids.job_id(at), ids.salt(at)), assigned[at as usize]);
            }
            assert!(ids.0.len() <= 5, "{ids:?}");
        }
        assert!(assigned.iter().all(|(job_id, _)| *job_id < 1 << 53));
    }
}
