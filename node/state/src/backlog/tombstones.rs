//! Range tombstones: the erased offsets of a stream.
//!
//! Erasing one of many interleaved topics leaves a tombstone for almost every message, so they are delta-encoded in
//! immutable pages. A bitmap would be smaller, but could not tell how many bytes the head passes.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use util::heap;

use crate::record::{FeedId, FeedRange, Record, Size};

/// Tombstones in a page. A lookup decodes one page.
const PAGE_MAX: usize = 128;
/// A page with fewer is merged with the next one when it is rewritten.
const PAGE_MIN: usize = PAGE_MAX / 4;

/// Consecutive erased records: the position of the first one in the feed, and the position after the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    pub start: Size,
    pub end: Size,
}

impl Tombstone {
    /// `None`: the record is not in this feed.
    pub fn of(record: &Record, feed: FeedId) -> Option<Self> {
        let start = record.target(feed)?.at;
        Some(Self { start, end: start + Size::of(record.message.size_bytes()) })
    }

    /// Sorts them, and merges those that overlap or are adjacent.
    pub fn coalesce(all: &mut Vec<Self>) {
        all.sort_by_key(|tombstone| tombstone.start.messages);
        all.dedup_by(|next, kept| {
            let touches = next.start.messages <= kept.end.messages;
            if touches && next.end.messages > kept.end.messages {
                kept.end = next.end;
            }
            touches
        });
    }

    fn size(self) -> Size {
        self.end - self.start
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Page {
    /// From the start of the first tombstone to the end of the last.
    offsets: Range<u64>,
    erased: Size,
    len: usize,
    /// For each tombstone, its distance from the previous one and its size, as varints.
    encoded: Box<[u8]>,
}

fn decode(mut encoded: &[u8]) -> impl Iterator<Item = Tombstone> {
    let mut end = Size::default();
    std::iter::from_fn(move || {
        let ((distance, size), rest) = postcard::take_from_bytes::<(Size, Size)>(encoded).ok()?;
        let start = end + distance;
        (end, encoded) = (start + size, rest);
        Some(Tombstone { start, end })
    })
}

impl Page {
    /// `tombstones` are coalesced, and not empty.
    fn new(tombstones: &[Tombstone]) -> Self {
        let (mut encoded, mut end, mut erased) = (Vec::new(), Size::default(), Size::default());
        for tombstone in tombstones {
            let delta = (tombstone.start - end, tombstone.size());
            postcard::to_extend(&delta, &mut encoded).expect("integers can be encoded");
            (end, erased) = (tombstone.end, erased + tombstone.size());
        }
        let offsets = tombstones[0].start.messages..end.messages;
        Self { offsets, erased, len: tombstones.len(), encoded: encoded.into() }
    }

    fn heap_bytes(&self) -> usize {
        // Each survey of the needed records also lists the range after every tombstone.
        let surveyed = self.len * size_of::<FeedRange>();
        size_of::<Arc<Self>>() + heap::arc(size_of::<Self>()) + heap::block(self.encoded.len()) + surveyed
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Pages {
    all: Vec<Arc<Page>>,
    /// For each page, the total size of the tombstones up to its end.
    totals: Vec<Size>,
    erased: Size,
    len: usize,
    heap_bytes: usize,
}

impl Pages {
    fn push(&mut self, page: Arc<Page>) {
        self.erased += page.erased;
        self.len += page.len;
        self.heap_bytes += page.heap_bytes() + size_of::<Size>();
        self.totals.push(self.erased);
        self.all.push(page);
    }

    /// Moves `tombstones` into new pages of equal length.
    fn flush(&mut self, tombstones: &mut Vec<Tombstone>) {
        if tombstones.is_empty() {
            return;
        }
        Tombstone::coalesce(tombstones);
        let len = tombstones.len().div_ceil(tombstones.len().div_ceil(PAGE_MAX));
        tombstones.chunks(len).for_each(|chunk| self.push(Arc::new(Page::new(chunk))));
        tombstones.clear();
    }
}

/// Sorted, and neither overlapping nor adjacent. A clone is a frozen copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones(Option<Arc<Pages>>);

impl Tombstones {
    fn pages(&self) -> &[Arc<Page>] {
        self.0.as_ref().map_or(&[], |pages| pages.all.as_slice())
    }

    fn set(&mut self, pages: Pages) {
        self.0 = (pages.len > 0).then(|| Arc::new(pages));
    }

    /// The index of the first page that has a tombstone at or after `offset`.
    fn page_from(&self, offset: u64) -> usize {
        self.pages().partition_point(|page| page.offsets.end <= offset)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |pages| pages.len)
    }

    /// The total size of the erased records.
    #[inline]
    pub(crate) fn erased(&self) -> Size {
        self.0.as_ref().map_or(Size::default(), |pages| pages.erased)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |pages| pages.heap_bytes)
    }

    /// The tombstones that end after `offset`, in ascending order.
    fn after(&self, offset: u64) -> impl Iterator<Item = Tombstone> {
        let all = self.pages()[self.page_from(offset)..].iter().flat_map(|page| decode(&page.encoded));
        all.skip_while(move |tombstone| tombstone.end.messages <= offset)
    }

    /// The last tombstone that starts before `offset`.
    fn before(&self, offset: u64) -> Option<Tombstone> {
        let page = self.pages()[..self.pages().partition_point(|page| page.offsets.start < offset)].last()?;
        decode(&page.encoded).take_while(|tombstone| tombstone.start.messages < offset).last()
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        self.after(offset).next().is_some_and(|tombstone| tombstone.start.messages <= offset)
    }

    /// The non-empty parts of `offsets` that are not erased, in ascending order.
    pub(crate) fn runs(&self, offsets: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let (mut next, mut tombstones) = (offsets.start, self.after(offsets.start));
        let runs = std::iter::from_fn(move || {
            let start = Some(next).filter(|next| *next < offsets.end)?;
            let erased = tombstones.next().map_or(u64::MAX..u64::MAX, |t| t.start.messages..t.end.messages);
            next = erased.end;
            Some(start..erased.start.min(offsets.end))
        });
        runs.filter(|run| !run.is_empty())
    }

    /// The last of [`Self::runs`], without visiting the others.
    pub(crate) fn last_run(&self, offsets: Range<u64>) -> Option<Range<u64>> {
        let covering = self.before(offsets.end).filter(|tombstone| tombstone.end.messages >= offsets.end);
        let end = covering.map_or(offsets.end, |tombstone| tombstone.start.messages);
        let start = self.before(end).map_or(0, |tombstone| tombstone.end.messages).max(offsets.start);
        (start < end).then_some(start..end)
    }

    /// The total size of the tombstones that start at or after `offset`.
    pub(crate) fn erased_from(&self, offset: u64) -> Size {
        let index = self.page_from(offset);
        let (Some(pages), Some(first)) = (&self.0, self.pages().get(index)) else { return Size::default() };
        let of_first = decode(&first.encoded).filter(|t| t.start.messages >= offset).map(Tombstone::size);
        of_first.fold(pages.erased - pages.totals[index], |sum, size| sum + size)
    }

    /// Adds sorted, non-empty tombstones. Only the pages that they touch are rewritten.
    pub(crate) fn insert(&mut self, mut new: &[Tombstone]) {
        let (old, mut pages) = (self.pages(), Pages::default());
        // The tombstones that are being rewritten, and their highest end.
        let (mut open, mut reach) = (Vec::new(), 0);
        for (index, page) in old.iter().enumerate() {
            let bound = old.get(index + 1).map_or(u64::MAX, |next| next.offsets.start);
            let count = new.iter().take_while(|tombstone| tombstone.start.messages < bound).count();
            let (own, later) = new.split_at(count);
            new = later;
            if open.is_empty() || (open.len() >= PAGE_MIN && reach < page.offsets.start) {
                pages.flush(&mut open);
                if own.is_empty() {
                    pages.push(Arc::clone(page));
                    continue;
                }
            }
            open.extend(decode(&page.encoded).chain(own.iter().copied()));
            reach = own.iter().map(|own| own.end.messages).fold(reach.max(page.offsets.end), u64::max);
        }
        open.extend_from_slice(new);
        pages.flush(&mut open);
        self.set(pages);
    }

    /// Forgets the tombstones that `head` has reached, and returns the first position from there on that is not erased.
    #[inline]
    pub(crate) fn pass(&mut self, head: Size) -> Size {
        let passed = self.pages().partition_point(|page| page.offsets.start <= head.messages);
        let ([.., last], kept) = self.pages().split_at(passed) else { return head };
        let (reached, mut rest): (Vec<_>, Vec<_>) =
            decode(&last.encoded).partition(|tombstone| tombstone.start.messages <= head.messages);
        let mut pages = Pages::default();
        pages.flush(&mut rest);
        kept.iter().for_each(|page| pages.push(Arc::clone(page)));
        self.set(pages);
        reached.last().map(|last| last.end).filter(|end| end.messages > head.messages).unwrap_or(head)
    }

    /// The pages, for a snapshot.
    pub(crate) fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        self.pages().iter().map(|page| &*page.encoded)
    }

    /// Appends one of [`Self::encoded`]. Returns false if it is malformed or out of order.
    pub(crate) fn restore(&mut self, encoded: &[u8]) -> bool {
        let tombstones: Vec<_> = decode(encoded).collect();
        let follows =
            |page: &Page| self.pages().last().is_none_or(|last| last.offsets.end < page.offsets.start);
        let page = (!tombstones.is_empty()).then(|| Page::new(&tombstones));
        let Some(page) = page.filter(|page| *page.encoded == *encoded && follows(page)) else { return false };
        Arc::make_mut(self.0.get_or_insert_default()).push(Arc::new(page));
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OFFSETS: u64 = 2_000;

    /// Messages grow with their offset, so a wrong boundary changes every sum.
    fn at(offset: u64) -> Size {
        Size { messages: offset, bytes: offset * offset }
    }

    fn tombstone(offsets: Range<u64>) -> Tombstone {
        Tombstone { start: at(offsets.start), end: at(offsets.end) }
    }

    #[test]
    fn interleaved_tombstones_are_compact_and_an_insert_rewrites_one_page() {
        let mut all = Tombstones::default();
        let of = |n: u64| Size { messages: n, bytes: 100 * n };
        let every_fourth = (0..20_000).map(|n| Tombstone { start: of(4 * n), end: of(4 * n + 1) });
        all.insert(&every_fourth.collect::<Vec<_>>());
        assert!(all.heap_bytes() < 32 * all.len(), "{}", all.heap_bytes());
        let frozen = all.clone();
        all.insert(&[Tombstone { start: of(40_002), end: of(40_003) }]);
        assert_eq!(frozen.pages().iter().filter(|page| Arc::strong_count(page) == 1).count(), 1);
        assert!(all.contains(40_002) && !frozen.contains(40_002));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

        #[test]
        fn tombstones_behave_like_a_set_of_offsets(
            steps in prop::collection::vec((prop::collection::vec((0..OFFSETS, 1..3u64), 0..250), 0..300u64), 1..6),
            long in (0..OFFSETS, 1..900u64),
            probes in prop::collection::vec((0..OFFSETS, 0..40u64), 20),
        ) {
            let (mut all, mut is_erased, mut head) = (Tombstones::default(), [false; OFFSETS as usize], 0);
            for (step, (mut new, trim_to)) in steps.into_iter().enumerate() {
                new.extend((step == 2).then_some(long));
                new.sort_unstable();
                let new = new.iter().map(|(start, len)| *start..OFFSETS.min(start + len));
                new.clone().flatten().for_each(|offset| is_erased[offset as usize] = true);
                all.insert(&new.map(tombstone).collect::<Vec<_>>());
                let passed = all.pass(at(head.max(trim_to)));
                head = (head.max(trim_to)..OFFSETS).find(|offset| !is_erased[*offset as usize]).unwrap_or(OFFSETS);
                prop_assert_eq!(passed, at(head));
                is_erased[..head as usize].fill(false);

                let erased = (0..OFFSETS).filter(|offset| is_erased[*offset as usize]);
                let sum = |from: u64| {
                    let sizes = erased.clone().filter(|offset| *offset >= from).map(|n| at(n + 1) - at(n));
                    sizes.fold(Size::default(), |sum, size| sum + size)
                };
                prop_assert_eq!(all.erased(), sum(0));
                for (start, len) in &probes {
                    let offsets = *start..OFFSETS.min(start + len);
                    let runs: Vec<_> = all.runs(offsets.clone()).collect();
                    let live = offsets.clone().filter(|offset| !is_erased[*offset as usize]);
                    prop_assert!(runs.iter().cloned().flatten().eq(live));
                    prop_assert_eq!(all.last_run(offsets), runs.last().cloned());
                    prop_assert_eq!(all.contains(*start), is_erased[*start as usize]);
                    prop_assert!(all.contains(*start) || all.erased_from(*start) == sum(*start));
                }
                let mut restored = Tombstones::default();
                prop_assert!(all.encoded().all(|page| restored.restore(page)));
                prop_assert_eq!(&restored, &all);
            }
        }
    }
}
