//! The positions that a link has delivered to this cluster.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use site_link::Position;

/// The memory of a range, at worst: in a sequence of its own.
const RANGE_BYTES: usize = 64;

/// An exact set, not a high-water mark: a refused message arrives after its successors, and so does a redriven one. Beyond its
/// limit it forgets the oldest positions, which can cause a duplicate but never a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Positions {
    /// The sorted, disjoint ranges of each sequence. The most recently used sequence is last.
    sequences: VecDeque<(u64, VecDeque<RangeInclusive<u64>>)>,
    range_count: usize,
}

impl Positions {
    pub(crate) fn contains(&self, position: Position) -> bool {
        self.ranges_from(position).next().is_some_and(|range| range.contains(&position.index))
    }

    /// The ranges of a sequence that end at this position or later.
    pub(crate) fn ranges_from(&self, from: Position) -> impl Iterator<Item = &RangeInclusive<u64>> {
        let found = self.sequences.iter().rfind(|(id, _)| *id == from.sequence).into_iter();
        found.flat_map(move |(_, ranges)| {
            ranges.range(ranges.partition_point(|range| *range.end() < from.index)..)
        })
    }

    /// Adds a position that the set does not contain.
    pub(crate) fn insert(&mut self, Position { sequence, index }: Position, max_bytes: usize) {
        let known = self.sequences.iter().rposition(|(id, _)| *id == sequence);
        let (_, mut ranges) = known
            .and_then(|at| self.sequences.remove(at))
            .unwrap_or_else(|| (sequence, VecDeque::with_capacity(1)));
        let first = ranges.partition_point(|range| *range.end() < index.saturating_sub(1));
        let end = ranges.partition_point(|range| *range.start() <= index.saturating_add(1));
        let merged = ranges.drain(first..end).fold(index..=index, |merged, range| {
            *merged.start().min(range.start())..=*merged.end().max(range.end())
        });
        ranges.insert(first, merged);
        self.range_count = self.range_count + 1 - (end - first);
        self.sequences.push_back((sequence, ranges));

        while self.heap_bytes() > max_bytes {
            self.forget_one();
        }
    }

    /// Forgets the oldest range of the most fragmented sequence, so that one flow's gaps cost another nothing. If most ranges
    /// are sequences of their own, the least recently used one goes instead.
    fn forget_one(&mut self) {
        let is_fragmented = self.range_count >= 2 * self.sequences.len();
        let candidates = if is_fragmented { 0..self.sequences.len() } else { 0..1 };
        let at = candidates.max_by_key(|at| self.sequences[*at].1.len()).unwrap_or(0);
        self.sequences[at].1.pop_front();
        self.range_count -= 1;
        if self.sequences[at].1.is_empty() {
            self.sequences.remove(at);
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.range_count * RANGE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_gaps_of_one_sequence_evict_no_other() {
        let mut positions = Positions::default();
        positions.insert(Position::default(), usize::MAX);
        (0..100)
            .for_each(|index| positions.insert(Position { sequence: 1, index: 2 * index }, 8 * RANGE_BYTES));
        assert!(positions.contains(Position::default()));
    }

    proptest! {
        #[test]
        fn the_set_is_exact_within_its_limit_and_never_invents_a_position(
            inserted in prop::collection::vec((0..3u64, (0..20u64).prop_map(|n| n.wrapping_sub(2))), 0..80),
        ) {
            let [mut exact, mut bounded] = [(); 2].map(|()| Positions::default());
            let mut model = BTreeSet::new();
            for (sequence, index) in inserted {
                let position = Position { sequence, index };
                let is_new = model.insert((sequence, index));
                prop_assert_eq!(exact.contains(position), !is_new);
                if is_new {
                    prop_assert!(!bounded.contains(position));
                    exact.insert(position, usize::MAX);
                    bounded.insert(position, 4 * RANGE_BYTES);
                }
                let starts = model.iter().filter(|(id, index)| *index == 0 || !model.contains(&(*id, index - 1)));
                prop_assert_eq!(exact.range_count, starts.count());
                prop_assert!(bounded.range_count <= 4);
            }
        }
    }
}
