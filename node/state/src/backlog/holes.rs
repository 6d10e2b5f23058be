//! The positions of a stream or a work queue whose records were discarded as unreadable.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Gap, Size};

/// Sorted and disjoint. It is almost always empty, and cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holes(Option<Arc<Vec<Gap>>>);

impl Holes {
    fn gaps(&self) -> &[Gap] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    fn set(&mut self, gaps: Vec<Gap>) {
        self.0 = (!gaps.is_empty()).then(|| Arc::new(gaps));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// How many positions they span.
    #[inline]
    pub fn count(&self) -> u64 {
        self.gaps().iter().map(Gap::count).sum()
    }

    pub fn contains(&self, position: u64) -> bool {
        self.first_run(position..position.saturating_add(1)).is_empty()
    }

    /// The non-empty parts of `positions` between the holes, in ascending order.
    pub fn runs(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = positions;
        let gaps = &self.gaps()[self.gaps().partition_point(|gap| gap.positions.end <= start)..];
        let gaps = &gaps[..gaps.partition_point(|gap| gap.positions.start < end)];
        let starts = std::iter::once(start).chain(gaps.iter().map(|gap| gap.positions.end));
        let ends = gaps.iter().map(|gap| gap.positions.start).chain([end]);
        starts.zip(ends).map(|(start, end)| start..end).filter(|run| !run.is_empty())
    }

    /// The first of [`Self::runs`], or else the empty range at the end of `positions`.
    pub fn first_run(&self, positions: Range<u64>) -> Range<u64> {
        let end = positions.end;
        self.runs(positions).next().unwrap_or(end..end)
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
        let mut gaps: Vec<Gap> = self.runs(wanted).map(part).collect();
        let count = gaps.iter().map(Gap::count).sum();
        if count > 0 {
            gaps.extend_from_slice(self.gaps());
            gaps.sort_by_key(|gap| gap.positions.start);
            self.set(gaps);
        }
        count
    }

    /// Forgets the holes that `head` has reached, and returns the first place from there on that is not in one.
    #[inline]
    pub(crate) fn pass(&mut self, mut head: Size) -> Size {
        let mut passed = 0;
        while let Some(gap) = self.gaps().get(passed).filter(|gap| gap.positions.start <= head.messages) {
            if gap.positions.end > head.messages {
                head =
                    Size { messages: gap.positions.end, bytes: head.bytes.max(gap.end_bytes.unwrap_or(0)) };
            }
            passed += 1;
        }
        if passed > 0 {
            self.set(self.gaps()[passed..].to_vec());
        }
        head
    }
}
