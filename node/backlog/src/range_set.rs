//! A compact set of addresses. Every operation is one linear merge.

use std::iter::from_fn;

use state::{Address, FeedRange, Needed};

/// Sorted, disjoint ranges as varints: the gap to the previous feed, the start and the length. A range takes three to ten
/// bytes instead of 24, which matters with millions of feeds.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeSet(Vec<u8>);

impl RangeSet {
    /// `ranges` are sorted by their start, and may overlap.
    fn of_sorted(ranges: impl Iterator<Item = FeedRange>) -> Self {
        let mut ranges = ranges.peekable();
        let mut bytes = Vec::new();
        let mut previous = 0;
        while let Some(FeedRange { feed, mut positions }) = ranges.next() {
            while let Some(next) =
                ranges.next_if(|next| next.feed == feed && next.positions.start <= positions.end)
            {
                positions.end = positions.end.max(next.positions.end);
            }
            let fields = (feed - previous, positions.start, positions.end - positions.start);
            bytes.extend_from_slice(postcard::to_slice(&fields, &mut [0; 30]).expect("three varints fit"));
            previous = feed;
        }
        bytes.shrink_to_fit();
        Self(bytes)
    }

    pub(crate) fn of(addresses: &Needed) -> Self {
        Self::of_sorted(addresses.ranges().iter().cloned())
    }

    /// `bytes` come from [`Self::as_bytes`].
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = FeedRange> {
        let mut rest = &self.0[..];
        let mut feed = 0;
        from_fn(move || {
            let ((gap, start, len), later) = postcard::take_from_bytes::<(u64, u64, u64)>(rest).ok()?;
            rest = later;
            feed += gap;
            Some(FeedRange { feed, positions: start..start + len })
        })
    }

    /// The addresses of this set that are not in `other`.
    pub(crate) fn without(&self, other: &Needed) -> Needed {
        Needed::new(difference(self.ranges(), other.ranges().iter().cloned()).collect(), 0)
    }

    /// The addresses of `other` that are not in this set.
    pub(crate) fn lacking(&self, other: &Needed) -> Needed {
        Needed::new(difference(other.ranges().iter().cloned(), self.ranges()).collect(), other.next_offset)
    }

    pub(crate) fn intersection(&self, other: &Needed) -> Needed {
        other.without(&self.lacking(other))
    }

    pub(crate) fn insert(&mut self, added: &Needed) {
        self.replace(&Needed::default(), added);
    }

    pub(crate) fn replace(&mut self, removed: &Needed, added: &Needed) {
        let mut kept = difference(self.ranges(), removed.ranges().iter().cloned()).peekable();
        let mut added = added.ranges().iter().cloned().peekable();
        let start = |range: &FeedRange| (range.feed, range.positions.start);
        *self = Self::of_sorted(from_fn(move || {
            let next_added = added.peek().map(start);
            kept.next_if(|range| next_added.is_none_or(|other| start(range) <= other))
                .or_else(|| added.next())
        }));
    }
}

/// Both inputs are sorted and disjoint.
fn difference(
    mut from: impl Iterator<Item = FeedRange>,
    removed: impl Iterator<Item = FeedRange>,
) -> impl Iterator<Item = FeedRange> {
    let mut removed = removed.peekable();
    let mut rest = None;
    from_fn(move || {
        loop {
            let FeedRange { feed, positions } = rest.take().or_else(|| from.next())?;
            while removed.next_if(|cut| (cut.feed, cut.positions.end) <= (feed, positions.start)).is_some() {}
            let Some(cut) =
                removed.peek().filter(|cut| cut.feed == feed && cut.positions.start < positions.end)
            else {
                return Some(FeedRange { feed, positions });
            };
            if cut.positions.end < positions.end {
                rest = Some(FeedRange { feed, positions: cut.positions.end..positions.end });
            }
            if positions.start < cut.positions.start {
                return Some(FeedRange { feed, positions: positions.start..cut.positions.start });
            }
        }
    })
}

/// Collects addresses in any order. Consecutive ones take no extra memory.
#[derive(Default)]
pub(crate) struct RangeBuilder(Vec<FeedRange>);

impl RangeBuilder {
    pub(crate) fn add(&mut self, Address { feed, position }: Address) {
        match self.0.last_mut() {
            Some(last) if last.feed == feed && last.positions.end == position => last.positions.end += 1,
            _ => self.0.push(FeedRange { feed, positions: position..position + 1 }),
        }
    }

    pub(crate) fn finish(self) -> Needed {
        Needed::new(self.0, 0)
    }
}

pub(crate) fn ranges_of(addresses: impl IntoIterator<Item = Address>) -> Needed {
    let mut ranges = RangeBuilder::default();
    addresses.into_iter().for_each(|address| ranges.add(address));
    ranges.finish()
}
