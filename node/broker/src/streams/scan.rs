//! Searches a stream in the store. Every call blocks, and does a bounded amount of work.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use backlog::{MessageStore, Order};
use mqtt::topic::{has_wildcard, matches};
use state::{FeedId, Holes, Record, Seek, Size};

/// Records that one call examines, by their bytes.
const SCANNED_BYTES: u64 = 4 << 20;
/// What a record counts for besides its message.
const RECORD_OVERHEAD: u64 = 64;
/// Read at a time.
const READ_BYTES: u64 = 256 << 10;
/// Lookups in the topic index in one call, and the hits of one.
const LOOKUPS: usize = 32;
const HITS_MAX: u64 = 4096;
/// A backward scan reads this many positions at a time.
const BACKWARD_STEP: u64 = 128;

/// Decides about a record whose topic matches the filter.
pub(super) type Accept<'a> = &'a dyn Fn(&Record) -> bool;

/// Messages in the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub records: Vec<(u64, Arc<Record>)>,
    /// Where to continue.
    pub next: u64,
}

/// A search for the start of a reader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search {
    pub seek: Seek,
    /// Only offsets before this one are left to examine.
    pub end: u64,
    /// The start, if nothing older is found.
    pub found: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Scanner {
    pub store: Arc<MessageStore>,
    pub feed: FeedId,
    /// `None`: all topics.
    pub filter: Option<Arc<str>>,
    pub holes: Holes,
}

impl Scanner {
    fn topic(&self) -> Option<&str> {
        self.filter.as_deref().filter(|filter| !has_wildcard(filter))
    }

    fn selects(&self, record: &Record, accept: Option<Accept<'_>>) -> bool {
        self.filter.as_ref().is_none_or(|filter| matches(filter, &record.message.topic))
            && accept.is_none_or(|accept| accept(record))
    }

    /// The first messages among `offsets`: about `max`, or fewer although more follow.
    ///
    /// # Errors
    /// The first record cannot be read. An error further on only ends the page.
    pub(super) fn page(
        &self,
        offsets: Range<u64>,
        max: Size,
        accept: Option<Accept<'_>>,
    ) -> io::Result<Page> {
        let offsets = self.holes.first_run(offsets);
        let mut page = Page { records: Vec::new(), next: offsets.start };
        let filled = self.fill_from_index(&mut page, offsets.end, max, accept).and_then(|is_indexed| {
            if is_indexed || page.next > offsets.start {
                Ok(())
            } else {
                self.fill(&mut page, offsets.end, max, accept)
            }
        });
        match filled {
            Err(error) if page.next == offsets.start => Err(error),
            _ => Ok(page),
        }
    }

    /// Returns false if the topic index cannot be used.
    fn fill_from_index(
        &self,
        page: &mut Page,
        end: u64,
        max: Size,
        accept: Option<Accept<'_>>,
    ) -> io::Result<bool> {
        let Some(topic) = self.topic() else { return Ok(false) };
        let mut read = Size::default();
        for _ in 0..LOOKUPS {
            let wanted = (max - read).messages.min(HITS_MAX) as usize;
            if page.next >= end || wanted == 0 {
                break;
            }
            let Some(found) =
                self.store.find_topic(self.feed, topic, page.next..end, Order::Ascending, wanted)?
            else {
                return Ok(false);
            };
            for hit in found.hits {
                let (offset, record) = (hit.address.position, self.store.read_hit(hit)?);
                read += Size::of(record.message.size_bytes());
                page.records.extend(self.selects(&record, accept).then_some((offset, record)));
                page.next = offset + 1;
                if read.bytes >= max.bytes {
                    return Ok(true);
                }
            }
            page.next = found.rest.start;
        }
        Ok(true)
    }

    fn fill(&self, page: &mut Page, end: u64, max: Size, accept: Option<Accept<'_>>) -> io::Result<()> {
        let (mut taken, mut scanned) = (Size::default(), 0);
        while page.next < end && scanned < SCANNED_BYTES {
            let upto = if self.filter.is_some() {
                end
            } else {
                end.min(page.next.saturating_add((max - taken).messages))
            };
            for record in self.store.try_read(self.feed, page.next..upto, READ_BYTES)? {
                let size = Size::of(record.message.size_bytes());
                scanned += size.bytes + RECORD_OVERHEAD;
                if self.selects(&record, accept) {
                    page.records.push((page.next, record));
                    taken += size;
                }
                page.next += 1;
                if taken.messages >= max.messages || taken.bytes >= max.bytes {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Continues a search among the offsets from `head` on. It is complete when its `end` is at most `head`.
    ///
    /// # Errors
    /// A record cannot be read.
    pub(super) fn search(
        &self,
        mut search: Search,
        head: u64,
        accept: Option<Accept<'_>>,
    ) -> io::Result<Search> {
        let offsets = head.min(search.end)..search.end;
        let left = match search.seek {
            Seek::Time(ms) => {
                let found = self.partition_point(offsets, |record| record.timestamp_ms() < ms)?;
                return Ok(Search { end: 0, found, ..search });
            }
            Seek::Last(count) if self.filter.is_none() && accept.is_none() && self.holes.is_empty() => {
                return Ok(Search {
                    end: 0,
                    found: offsets.end.saturating_sub(count).max(offsets.start),
                    ..search
                });
            }
            Seek::Last(count) => count,
        };
        let (mut left, mut work) = (left, 0);
        while left > 0 && search.end > head && work < SCANNED_BYTES {
            let (newest_first, end, cost) = self.newest(head..search.end, left, accept)?;
            for offset in newest_first.into_iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
                (search.found, left) = (offset, left - 1);
            }
            (search.end, work) = (end, work + cost);
        }
        Ok(Search { seek: Seek::Last(left), end: if left == 0 { 0 } else { search.end }, ..search })
    }

    /// One step backwards: the offsets that match, the lowest one examined, and the cost in bytes.
    fn newest(
        &self,
        offsets: Range<u64>,
        max: u64,
        accept: Option<Accept<'_>>,
    ) -> io::Result<(Vec<u64>, u64, u64)> {
        let start = offsets.start;
        let Some(offsets) = self.holes.runs(offsets).last() else { return Ok((Vec::new(), start, 0)) };
        if let Some(topic) = self.topic()
            && let Some(found) = self.store.find_topic(
                self.feed,
                topic,
                offsets.clone(),
                Order::Descending,
                max.min(HITS_MAX) as usize,
            )?
        {
            let hits = found.hits.iter().map(|hit| hit.address.position).collect();
            return Ok((hits, found.rest.end, SCANNED_BYTES / LOOKUPS as u64));
        }
        let from = ((offsets.end - 1) / BACKWARD_STEP * BACKWARD_STEP).max(offsets.start);
        let (mut next, mut hits, mut cost) = (from, Vec::new(), 0);
        while next < offsets.end {
            for record in self.store.try_read(self.feed, next..offsets.end, READ_BYTES)? {
                hits.extend(self.selects(&record, accept).then_some(next));
                (next, cost) = (next + 1, cost + record.message.size_bytes() as u64 + RECORD_OVERHEAD);
            }
        }
        hits.reverse();
        Ok((hits, from, cost))
    }

    fn record(&self, offset: u64) -> io::Result<Arc<Record>> {
        let records = self.store.try_read(self.feed, offset..offset + 1, 0)?;
        records.into_iter().next().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The first of `offsets` whose record is not `is_before`, or their end.
    fn partition_point(&self, offsets: Range<u64>, is_before: impl Fn(&Record) -> bool) -> io::Result<u64> {
        let Range { mut start, mut end } = offsets;
        while start < end {
            let middle = start.midpoint(end);
            match self.holes.first_run(middle..end).next() {
                Some(offset) if is_before(&*self.record(offset)?) => start = offset + 1,
                _ => end = middle,
            }
        }
        Ok(start)
    }
}
