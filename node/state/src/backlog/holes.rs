//! The positions of a stream or a work queue whose records were removed out of order: unreadable, expired, erased, or
//! sent by a bridge ahead of a held message.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::tombstones::Tombstones;
use super::{Gap, Tombstone};
use crate::record::Size;

/// Disjoint. It is usually empty, and cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Option<Vec<Gap>>", into = "Option<Vec<Gap>>")]
pub struct Holes {
    /// Keyed by their ends. Never an empty map.
    gaps: Option<Arc<BTreeMap<u64, Gap>>>,
    /// The positions in `gaps`.
    count: u64,
    /// Erased records, none of them in a gap. A snapshot stores them in pages.
    pub(crate) tombstones: Tombstones,
}

impl From<Option<Vec<Gap>>> for Holes {
    fn from(gaps: Option<Vec<Gap>>) -> Self {
        let mut holes = Self::default();
        gaps.into_iter().flatten().for_each(|gap| holes.insert(gap));
        holes
    }
}

impl From<Holes> for Option<Vec<Gap>> {
    fn from(holes: Holes) -> Self {
        holes.gaps.map(|gaps| gaps.values().cloned().collect())
    }
}

fn known_bytes(gap: &Gap) -> u64 {
    gap.end_bytes.zip(gap.start_bytes).map_or(0, |(end, start)| end.saturating_sub(start))
}

impl Holes {
    /// The gaps that contain or follow `position`, in ascending order.
    fn gaps_from(&self, position: u64) -> impl Iterator<Item = &Gap> {
        let ends = (Bound::Excluded(position), Bound::Unbounded);
        self.gaps.iter().flat_map(move |gaps| gaps.range(ends).map(|(_, gap)| gap))
    }

    pub fn is_empty(&self) -> bool {
        self.gaps.is_none() && self.tombstones.is_empty()
    }

    /// How many positions they span.
    #[inline]
    pub fn count(&self) -> u64 {
        self.count + self.tombstones.erased().messages
    }

    /// The size of `start..end` without the erased records. All of these are before `end`, and `start` is not within any.
    pub fn unerased(&self, start: Size, end: Size) -> Size {
        end - start - self.tombstones.erased_from(start.messages)
    }

    pub fn contains(&self, position: u64) -> bool {
        self.first_run(position..position.saturating_add(1)).is_empty()
    }

    /// The non-empty parts of `positions` between the holes, in ascending order.
    pub fn runs(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.between_gaps(positions).flat_map(|run| self.tombstones.runs(run))
    }

    /// The last of [`Self::runs`], without visiting every tombstone.
    pub fn last_run(&self, positions: Range<u64>) -> Option<Range<u64>> {
        self.between_gaps(positions).filter_map(|run| self.tombstones.last_run(run)).last()
    }

    fn between_gaps(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = positions;
        let gaps = self.gaps_from(start).map(|gap| gap.positions.clone());
        let gaps = gaps.take_while(move |gap| gap.start < end).chain(std::iter::once(end..end));
        let runs = gaps.scan(start, |start, gap| Some(std::mem::replace(start, gap.end)..gap.start));
        runs.filter(|run| !run.is_empty())
    }

    /// The first of [`Self::runs`], or else the empty range at the end of `positions`.
    pub fn first_run(&self, positions: Range<u64>) -> Range<u64> {
        let end = positions.end;
        self.runs(positions).next().unwrap_or(end..end)
    }

    /// The record that is as far into the unerased ones as `position` is into `all`, which ends after every hole.
    pub(crate) fn proportional(&self, all: Range<u64>, position: u64) -> Option<u64> {
        if self.tombstones.is_empty() {
            return self.first_run(position..all.end).next();
        }
        let count_from = |from: u64| {
            let first = self.first_run(from..all.end).start;
            (all.end - first).saturating_sub(self.tombstones.erased_from(first).messages)
        };
        let share = all.end.saturating_sub(position) as f64 / (all.end - all.start) as f64;
        let wanted = (share * count_from(all.start) as f64).ceil() as u64;
        let Range { mut start, mut end } = all;
        while start < end {
            let middle = start.midpoint(end);
            if count_from(middle) > wanted { start = middle + 1 } else { end = middle }
        }
        self.first_run(start..all.end).next()
    }

    /// Whether `positions` would extend a hole, or be one of at most `max`.
    pub(crate) fn has_room_for(&self, positions: &Range<u64>, max: usize) -> bool {
        self.gaps.as_ref().map_or(0, |gaps| gaps.len()) < max
            || self.contains(positions.start.saturating_sub(1))
            || self.contains(positions.end)
    }

    /// Adds the part of `gap` that is within `bounds`. Returns how many of its positions are new.
    pub(crate) fn add(&mut self, gap: &Gap, bounds: Range<u64>) -> u64 {
        let wanted = gap.positions.start.max(bounds.start)..gap.positions.end.min(bounds.end);
        let part = |positions: Range<u64>| Gap {
            feed: gap.feed,
            start_bytes: gap.start_bytes.filter(|_| positions.start == gap.positions.start),
            end_bytes: gap.end_bytes.filter(|_| positions.end == gap.positions.end),
            positions,
        };
        let (before, parts) = (self.count, self.runs(wanted).map(part).collect::<Vec<_>>());
        parts.into_iter().for_each(|part| self.insert(part));
        self.count - before
    }

    /// Adds a gap of known size, merged with those that it touches. Returns by how much the known bytes have grown.
    pub(crate) fn merge(&mut self, mut gap: Gap) -> u64 {
        let Range { start, end } = gap.positions;
        let touching =
            self.gaps_from(start.saturating_sub(1)).take_while(|other| other.positions.start <= end);
        let mut replaced_bytes = 0;
        for other in touching.cloned().collect::<Vec<_>>() {
            Arc::make_mut(self.gaps.get_or_insert_default()).remove(&other.positions.end);
            self.count -= other.count();
            replaced_bytes += known_bytes(&other);
            if other.positions.start < start {
                gap.positions.start = other.positions.start;
                gap.start_bytes = other.start_bytes;
            }
            if other.positions.end > end {
                gap.positions.end = other.positions.end;
                gap.end_bytes = other.end_bytes;
            }
        }
        let added_bytes = known_bytes(&gap).saturating_sub(replaced_bytes);
        self.insert(gap);
        added_bytes
    }

    /// The bytes of the gaps from a place on, as far as they are known.
    pub(crate) fn known_bytes_from(&self, from: Size) -> u64 {
        let clipped = |gap: &Gap| Gap {
            start_bytes: gap.start_bytes.map(|start| start.max(from.bytes)),
            ..gap.clone()
        };
        self.gaps_from(from.messages).map(|gap| known_bytes(&clipped(gap))).sum()
    }

    /// Adds sorted, non-empty tombstones.
    pub(crate) fn erase(&mut self, tombstones: &[Tombstone]) {
        self.tombstones.insert(tombstones);
        self.count = 0;
        for gap in self.gaps.take().iter().flat_map(|gaps| gaps.values()) {
            self.add(gap, 0..u64::MAX);
        }
    }

    /// Adjacent gaps are merged, unless that would lose a size.
    fn insert(&mut self, mut gap: Gap) {
        self.count += gap.count();
        let gaps = Arc::make_mut(self.gaps.get_or_insert_default());
        let is_unsized = |gap: &Gap| gap.start_bytes.is_none() && gap.end_bytes.is_none();
        if is_unsized(&gap) {
            let Range { start, end } = gap.positions;
            if let Some(left) = gaps.get(&start).filter(|left| is_unsized(left)) {
                gap.positions.start = left.positions.start;
                gaps.remove(&start);
            }
            let right = gaps.range(end..).next().map(|(_, right)| right);
            if let Some(right) = right.filter(|right| right.positions.start == end && is_unsized(right)) {
                gap.positions.end = right.positions.end;
            }
        }
        gaps.insert(gap.positions.end, gap);
    }

    /// Forgets the holes that `head` has reached, and returns the first place from there on that is not in one.
    #[inline]
    pub(crate) fn pass(&mut self, mut head: Size) -> Size {
        loop {
            let after_gaps = self.pass_gaps(head);
            head = self.tombstones.pass(after_gaps);
            if head == after_gaps {
                return head;
            }
        }
    }

    #[inline]
    fn pass_gaps(&mut self, mut head: Size) -> Size {
        while let Some(gap) = self.pop_reached(head.messages) {
            if gap.positions.end > head.messages {
                head =
                    Size { messages: gap.positions.end, bytes: head.bytes.max(gap.end_bytes.unwrap_or(0)) };
            }
        }
        head
    }

    fn pop_reached(&mut self, position: u64) -> Option<Gap> {
        let gaps = self.gaps.as_mut()?;
        gaps.values().next().filter(|first| first.positions.start <= position)?;
        let (_, gap) = Arc::make_mut(gaps).pop_first()?;
        self.gaps.take_if(|gaps| gaps.is_empty());
        self.count -= gap.count();
        Some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(positions: Range<u64>) -> Gap {
        Gap { feed: 1, positions, start_bytes: None, end_bytes: None }
    }

    #[test]
    fn samples_reach_every_record_around_a_huge_tombstone() {
        let (mut holes, at, far) = (Holes::default(), |messages| Size { messages, bytes: 0 }, 1 << 50);
        holes.erase(&[Tombstone { start: at(2), end: at(far - 2) }]);
        let samples = [1, 3, 5, 7].map(|eighths| holes.proportional(0..far, far / 8 * eighths));
        assert_eq!(samples, [0, 1, far - 2, far - 1].map(Some));
    }

    #[test]
    fn adjacent_holes_merge_and_keep_the_format_of_older_releases() {
        let mut holes = Holes::default();
        for positions in [2..3, 8..9, 5..6, 3..5] {
            holes.add(&gap(positions), 0..10);
        }
        assert_eq!((holes.count(), holes.runs(1..10).collect()), (5, vec![1..2, 6..8, 9..10]));
        let released = postcard::to_vec(&Some(vec![gap(2..6), gap(8..9)])).expect("encodes");
        assert_eq!(postcard::to_vec(&holes).expect("encodes"), released);
        assert_eq!(postcard::from_bytes::<Holes>(&released).expect("decodes"), holes);

        assert_eq!(
            [0..1, 1..2, 6..7].map(|positions| holes.has_room_for(&positions, 2)),
            [false, true, true]
        );
        assert_eq!((holes.pass(Size { messages: 3, bytes: 0 }).messages, holes.count()), (6, 1));
        holes.pass(Size { messages: 8, bytes: 0 });
        assert_eq!(holes, Holes::default());
    }
}
