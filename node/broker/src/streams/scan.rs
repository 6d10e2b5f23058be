//! Searches a stream in the store. Every call blocks, and does a bounded amount of work.
//!
//! A call searches summaries up to the first gap, and then scans a part of the gap. Once the cache is half full, it does
//! only one of the two. Readers that take turns then stay together, and use a summary before it can be evicted.

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use accounting::Lane;
use backlog::{MessageStore, Order};
use mqtt::topic::{has_wildcard, matches};
use state::{FeedId, Holes, Record, Seek, Size, Stream};

use super::summary::{Summary, SummaryBuilder};
use super::summary_cache::{Coverage, SummaryCache};
use crate::backlog::reads::footprint;

/// The work of one call, in bytes of records. The next two constants convert other work to that unit.
const WORK_MAX: u64 = 4 << 20;
/// Decoding a record, or deciding about a topic.
const RECORD_WORK: u64 = 64;
/// A lookup by address.
const LOOKUP_WORK: u64 = 4 << 10;
/// A scan leaves a summary if that would have saved this much.
const SUMMARY_MIN_WORK: u64 = 64 << 10;
/// Read at a time.
pub(super) const READ_BYTES: u64 = 256 << 10;
/// Lookups in the topic index in one call, and the hits of one.
const LOOKUPS: usize = 32;
const HITS_MAX: u64 = 4096;
/// The most offsets that a backward scan, or a batch of hits, reads at a time.
const STEP_MAX: u64 = 128;
/// Hits that are at most this far apart are read together.
const HIT_DISTANCE_MAX: u64 = 16;
/// Runs between holes that are at most this long are read together.
const FRAGMENT_MAX: u64 = 16;

pub(super) type Predicate<T> = Option<Arc<dyn Fn(&T) -> bool + Send + Sync>>;

/// Messages in the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub records: Vec<(u64, Arc<Record>)>,
    /// Where to continue.
    pub next: u64,
}

impl Page {
    pub(super) fn footprint_bytes(&self) -> u64 {
        self.records.iter().map(|(_, record)| footprint(&record.message)).sum()
    }

    /// Whether a page that began at `start` has left out any offset.
    pub(super) fn is_sparse(&self, start: u64) -> bool {
        self.next - start > self.records.len() as u64
    }
}

struct PageBuilder {
    page: Page,
    room: Size,
    memory_bytes: u64,
}

impl PageBuilder {
    fn advance(&mut self, offset: u64, selected: Option<Arc<Record>>) {
        self.page.next = offset + 1;
        if let Some(record) = selected {
            self.room = self.room - Size::of(record.message.size_bytes());
            self.memory_bytes = self.memory_bytes.saturating_sub(footprint(&record.message));
            self.page.records.push((offset, record));
        }
    }

    fn is_full(&self) -> bool {
        !self.page.records.is_empty()
            && (self.room.messages == 0 || self.room.bytes == 0 || self.memory_bytes == 0)
    }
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

impl Search {
    /// A search among the offsets before `end`.
    pub(super) fn before(end: u64, seek: Seek) -> Self {
        Self { seek, end, found: end }
    }
}

/// A [`Search`] for `last:N`.
struct Countdown {
    left: u64,
    end: u64,
    found: u64,
}

impl Countdown {
    fn count(&mut self, offset: u64) {
        if self.left > 0 {
            (self.found, self.left) = (offset, self.left - 1);
        }
    }
}

/// A sequential read of offsets that have no summary.
#[derive(Default)]
struct Pass {
    summary: Option<SummaryBuilder>,
    work: u64,
    /// The part of `work` that a summary would have saved.
    avoidable: u64,
    has_rejected: bool,
}

#[derive(Clone)]
pub(super) struct Scanner {
    pub store: Arc<MessageStore>,
    pub summaries: Arc<SummaryCache>,
    pub feed: FeedId,
    pub holes: Holes,
    /// The stream's mean message size.
    pub mean_bytes: u64,
    /// `None`: all topics.
    pub filter: Option<Arc<str>>,
    /// Decides about a topic that matches the filter.
    pub permits: Predicate<str>,
    /// Decides about a record whose topic has passed.
    pub accepts: Predicate<Record>,
    /// In [`Lane::Indexed`], a call ends where it would have to scan, possibly without progress.
    pub lane: Lane,
    /// What has been reserved for the call.
    pub memory_bytes: u64,
}

impl Scanner {
    /// Adopts the current state of the stream.
    pub(super) fn follow(&mut self, stream: &Stream) {
        let size = stream.size();
        (self.holes, self.mean_bytes) = (stream.holes.clone(), size.bytes / size.messages.max(1));
    }

    /// The lane of a page. Without a filter, a reader scans only while it `is_sparse`: most ACLs permit a whole stream.
    pub(super) fn page_lane(&self, is_sparse: bool) -> Lane {
        let is_indexed = match self.filter {
            None => !is_sparse,
            Some(_) => self.topic().is_some() && self.store.is_verified(),
        };
        if is_indexed { Lane::Indexed } else { Lane::Scan }
    }

    pub(super) fn search_lane(&self, search: Search, is_sparse: bool) -> Lane {
        match search.seek {
            Seek::Time(_) | Seek::Done(_) => Lane::Indexed,
            Seek::Last(_) => self.page_lane(is_sparse),
        }
    }

    fn topic(&self) -> Option<&str> {
        self.filter.as_deref().filter(|filter| !has_wildcard(filter))
    }

    fn selects_topic(&self, topic: &str) -> bool {
        self.filter.as_ref().is_none_or(|filter| matches(filter, topic))
            && self.permits.as_ref().is_none_or(|permits| permits(topic))
    }

    fn accepts(&self, record: &Record) -> bool {
        self.accepts.as_ref().is_none_or(|accepts| accepts(record))
    }

    pub(super) fn selects(&self, record: &Record) -> bool {
        self.selects_topic(record.message.topic()) && self.accepts(record)
    }

    fn may_read_sequentially(&self) -> bool {
        self.lane == Lane::Scan || self.filter.is_none()
    }

    fn uses_summaries(&self) -> bool {
        self.lane == Lane::Scan && (self.filter.is_some() || self.permits.is_some())
    }

    /// Whether a call that has searched summaries may also scan. If not, each reader of a crowd needs a turn per summary.
    fn may_scan_ahead(&self) -> bool {
        self.uses_summaries() && !self.summaries.is_half_full()
    }

    fn coverage(&self, offset: u64) -> Coverage {
        if self.uses_summaries() {
            self.summaries.lookup(self.feed, offset)
        } else {
            Coverage::Gap(0..u64::MAX)
        }
    }

    /// The `offsets` of a summary whose topic is selected.
    fn hits(
        &self,
        summary: &Summary,
        offsets: Range<u64>,
        work: &Cell<u64>,
    ) -> impl DoubleEndedIterator<Item = u64> {
        work.update(|work| work + LOOKUP_WORK + (offsets.end - offsets.start));
        summary.select(offsets, self.filter.as_deref(), move |topic| {
            work.update(|work| work + RECORD_WORK + topic.len() as u64);
            self.selects_topic(topic)
        })
    }

    fn read(&self, offsets: Range<u64>) -> io::Result<impl Iterator<Item = (u64, Arc<Record>)> + use<>> {
        let records = self.store.try_read(self.feed, offsets.clone(), READ_BYTES.min(self.memory_bytes))?;
        Ok(offsets.zip(records))
    }

    fn record(&self, offset: u64) -> io::Result<Arc<Record>> {
        let (_, record) = self.read(offset..offset + 1)?.next().ok_or(io::ErrorKind::NotFound)?;
        Ok(record)
    }

    /// Runs `scan` within `gap`, and caches a summary of the offsets that it returns if that is worthwhile.
    fn pass(
        &self,
        gap: Range<u64>,
        scan: impl FnOnce(&mut Pass) -> (Range<u64>, io::Result<()>),
    ) -> io::Result<()> {
        let mut pass =
            Pass { summary: self.uses_summaries().then(SummaryBuilder::default), ..Pass::default() };
        let (scanned, result) = scan(&mut pass);
        // A small gap between two summaries would otherwise cost every reader a turn.
        let is_worthwhile = !scanned.is_empty() && (pass.avoidable >= SUMMARY_MIN_WORK || scanned == gap);
        if let Some(summary) = pass.summary.filter(|_| is_worthwhile) {
            self.summaries.insert(self.feed, summary.finish(scanned));
        }
        result
    }

    /// Returns whether the record is selected.
    fn examine(&self, pass: &mut Pass, offset: u64, record: &Record) -> bool {
        let (topic, work) = (record.message.topic(), work_of(record));
        if let Some(summary) = &mut pass.summary {
            summary.add(offset, topic);
        }
        let has_topic = self.selects_topic(topic);
        let is_selected = has_topic && self.accepts(record);
        pass.work += work;
        pass.avoidable += if has_topic { 0 } else { work };
        pass.has_rejected |= !is_selected;
        is_selected
    }

    fn may_continue(&self, pass: &Pass) -> bool {
        pass.work < WORK_MAX && (self.lane == Lane::Scan || !pass.has_rejected)
    }

    /// The first messages among `offsets`: about `max`, or fewer although more follow.
    ///
    /// # Errors
    /// The first record cannot be read. An error further on only ends the page.
    pub(super) fn page(&self, offsets: Range<u64>, max: Size) -> io::Result<Page> {
        let (end, start) = (offsets.end, self.holes.first_run(offsets).start);
        let page = Page { records: Vec::new(), next: start };
        let mut to = PageBuilder { page, room: max, memory_bytes: self.memory_bytes };
        let filled = self.fill_from_index(&mut to, end).and_then(|is_indexed| {
            if is_indexed || to.page.next > start || !self.may_read_sequentially() {
                Ok(())
            } else {
                self.fill_runs(&mut to, end)
            }
        });
        match filled {
            Err(error) if to.page.next == start => Err(error),
            _ => Ok(to.page),
        }
    }

    /// Returns false if the topic index cannot be used.
    fn fill_from_index(&self, to: &mut PageBuilder, end: u64) -> io::Result<bool> {
        let Some(topic) = self.topic() else { return Ok(false) };
        // All lookups come first, so that the hits of different segments are read concurrently.
        let (mut hits, mut next) = (Vec::new(), to.page.next);
        for _ in 0..LOOKUPS {
            next = self.holes.first_run(next..end).start;
            let wanted = self.hits_wanted(to.room.messages.min(HITS_MAX).saturating_sub(hits.len() as u64));
            if next >= end || wanted == 0 {
                break;
            }
            let Some(found) = self.store.find_topic(self.feed, topic, next..end, Order::Ascending, wanted)?
            else {
                return Ok(false);
            };
            hits.extend(found.hits.into_iter().filter(|hit| !self.holes.contains(hit.address.position)));
            next = found.rest.start;
        }
        // Rejected records count too, which bounds the work.
        let (mut hits, mut unread) = (&hits[..], to.room);
        while let Some(first) = hits.first() {
            to.page.next = first.address.position;
            let wanted = &hits[..unread.messages.min(hits.len() as u64) as usize];
            let records = self.store.read_hits(wanted, READ_BYTES.min(unread.bytes).min(to.memory_bytes))?;
            let read;
            (read, hits) = hits.split_at(records.len());
            for (hit, record) in read.iter().zip(records) {
                unread = unread - Size::of(record.message.size_bytes());
                to.advance(hit.address.position, Some(record).filter(|record| self.selects(record)));
                if unread.messages == 0 || unread.bytes == 0 || to.is_full() {
                    return Ok(true);
                }
            }
        }
        to.page.next = next;
        Ok(true)
    }

    /// The index may still have erased records, which must not cost a lookup each.
    fn hits_wanted(&self, count: u64) -> usize {
        let min = if count == 0 || self.holes.is_empty() { 0 } else { STEP_MAX };
        count.clamp(min, HITS_MAX) as usize
    }

    /// Continues across holes. After an erasure, there may be one between any two messages.
    fn fill_runs(&self, to: &mut PageBuilder, end: u64) -> io::Result<()> {
        let is_fragment = |run: &Range<u64>| run.end < end && run.end - run.start <= FRAGMENT_MAX;
        let (mut runs, mut work) = (self.holes.runs(to.page.next..end).peekable(), 0);
        while let Some(run) = runs.next() {
            to.page.next = run.start;
            if work >= WORK_MAX || to.is_full() {
                return Ok(());
            }
            let (mut len, mut upto, before) = (run.end - run.start, run.end, to.page.records.len());
            if is_fragment(&run) {
                let wanted = if self.lane == Lane::Scan { STEP_MAX } else { STEP_MAX.min(to.room.messages) };
                let mut offsets: Vec<u64> = run.collect();
                while let Some(run) = runs.next_if(|run| len < wanted && is_fragment(run)) {
                    (len, upto) = (len + run.end - run.start, run.end);
                    offsets.extend(run);
                }
                self.fill_from_offsets(to, &offsets, &mut work)?;
            } else {
                self.fill(to, upto)?;
                work += LOOKUP_WORK + len * (self.mean_bytes + RECORD_WORK);
            }
            let has_rejected = ((to.page.records.len() - before) as u64) < len;
            if to.page.next < upto || (has_rejected && self.lane == Lane::Indexed) {
                return Ok(());
            }
        }
        to.page.next = end;
        Ok(())
    }

    /// There are only holes between the `offsets`.
    fn fill_from_offsets(&self, to: &mut PageBuilder, mut offsets: &[u64], work: &mut u64) -> io::Result<()> {
        while let Some(&first) = offsets.first().filter(|_| *work < WORK_MAX) {
            to.page.next = first;
            let records = self.store.try_read_each(self.feed, offsets, READ_BYTES.min(self.memory_bytes))?;
            let (read, unread) = offsets.split_at(records.len());
            (offsets, *work) = (unread, *work + LOOKUP_WORK);
            for (offset, record) in read.iter().zip(records) {
                *work += work_of(&record);
                to.advance(*offset, Some(record).filter(|record| self.selects(record)));
                if to.is_full() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn fill(&self, to: &mut PageBuilder, end: u64) -> io::Result<()> {
        let (start, work) = (to.page.next, Cell::new(0));
        while to.page.next < end && work.get() < WORK_MAX && !to.is_full() {
            match self.coverage(to.page.next) {
                Coverage::Summary(summary) => self.fill_from_summary(to, &summary, end, &work)?,
                Coverage::Gap(_) if to.page.next > start && !self.may_scan_ahead() => break,
                Coverage::Gap(gap) => {
                    let (start, end) = (to.page.next, end.min(gap.end));
                    return self.pass(gap, |pass| {
                        let result = self.scan_forward(to, end, pass);
                        (start..to.page.next, result)
                    });
                }
            }
        }
        Ok(())
    }

    fn fill_from_summary(
        &self,
        to: &mut PageBuilder,
        summary: &Summary,
        end: u64,
        work: &Cell<u64>,
    ) -> io::Result<()> {
        let end = end.min(summary.offsets().end);
        let mut hits = self.hits(summary, to.page.next..end, work).peekable();
        while let Some(first) = hits.next() {
            let (mut batch, mut last) = (vec![first], first);
            while let Some(hit) = hits.next_if(|hit| hit - last <= HIT_DISTANCE_MAX && hit - first < STEP_MAX)
            {
                batch.push(hit);
                last = hit;
            }
            // Each read begins at a hit, so an unreadable record between two hits blocks nothing.
            let mut unread = batch.into_iter().peekable();
            while let Some(&from) = unread.peek() {
                to.page.next = from;
                work.update(|work| work + LOOKUP_WORK);
                for (offset, record) in self.read(from..last + 1)? {
                    work.update(|work| work + work_of(&record));
                    let is_selected = unread.next_if_eq(&offset).is_some() && self.accepts(&record);
                    to.advance(offset, is_selected.then_some(record));
                    if to.is_full() || work.get() >= WORK_MAX {
                        return Ok(());
                    }
                }
            }
        }
        to.page.next = end;
        Ok(())
    }

    fn scan_forward(&self, to: &mut PageBuilder, end: u64, pass: &mut Pass) -> io::Result<()> {
        while to.page.next < end && self.may_continue(pass) {
            let upto = match self.lane {
                Lane::Scan => end,
                Lane::Indexed => end.min(to.page.next.saturating_add(to.room.messages.max(1))),
            };
            for (offset, record) in self.read(to.page.next..upto)? {
                let is_selected = self.examine(pass, offset, &record);
                to.advance(offset, is_selected.then_some(record));
                if to.is_full() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Continues a search among the offsets from `head` on. It is complete when its `end` is at most `head`.
    ///
    /// # Errors
    /// A record cannot be read, and the search has made no progress.
    pub(super) fn search(&self, search: Search, head: u64) -> io::Result<Search> {
        let left = match search.seek {
            Seek::Time(ms) => {
                let offsets = head.min(search.end)..search.end;
                let found = self.partition_point(offsets, |record| record.timestamp_ms() < ms)?;
                return Ok(Search { end: 0, found, ..search });
            }
            Seek::Done(span) => return Ok(Search { end: 0, found: span.first, ..search }),
            Seek::Last(count) => count,
        };
        let mut last = Countdown { left, end: search.end, found: search.found };
        match self.count_down(&mut last, head) {
            Err(error) if last.end == search.end => Err(error),
            _ => {
                let end = if last.left == 0 { 0 } else { last.end };
                Ok(Search { seek: Seek::Last(last.left), end, found: last.found })
            }
        }
    }

    fn count_down(&self, last: &mut Countdown, head: u64) -> io::Result<()> {
        let work = Cell::new(0);
        while last.left > 0 && last.end > head && work.get() < WORK_MAX {
            let Some(run) = self.holes.last_run(head..last.end) else {
                last.end = head;
                break;
            };
            if self.filter.is_none() && self.permits.is_none() && self.accepts.is_none() {
                let count = last.left.min(run.end - run.start);
                *last = Countdown { left: last.left - count, end: run.start, found: run.end - count };
                work.update(|work| work + LOOKUP_WORK);
                continue;
            }
            let wanted = self.hits_wanted(last.left);
            if let Some(topic) = self.topic()
                && let Some(found) =
                    self.store.find_topic(self.feed, topic, head..run.end, Order::Descending, wanted)?
            {
                let hits = found.hits.iter().map(|hit| hit.address.position);
                hits.filter(|offset| !self.holes.contains(*offset)).for_each(|offset| last.count(offset));
                last.end = found.rest.end;
                work.update(|work| work + WORK_MAX / LOOKUPS as u64);
                continue;
            }
            match self.coverage(run.end - 1) {
                Coverage::Summary(summary) => self.count_in_summary(last, &summary, run, &work)?,
                Coverage::Gap(_) if !self.may_read_sequentially() => break,
                Coverage::Gap(_) if work.get() > 0 && !self.may_scan_ahead() => break,
                Coverage::Gap(gap) => {
                    let start = run.start.max(gap.start);
                    last.end = run.end;
                    self.pass(gap, |pass| {
                        let result = self.scan_backward(last, start, pass);
                        work.update(|work| work + LOOKUP_WORK + pass.work);
                        (last.end..run.end, result)
                    })?;
                    // Only a hole is crossed within the call.
                    if last.end > run.start || self.lane == Lane::Indexed {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn count_in_summary(
        &self,
        last: &mut Countdown,
        summary: &Summary,
        run: Range<u64>,
        work: &Cell<u64>,
    ) -> io::Result<()> {
        let start = run.start.max(summary.offsets().start);
        for offset in self.hits(summary, start..run.end, work).rev() {
            let record = self.accepts.is_some().then(|| self.record(offset)).transpose()?;
            work.update(|work| work + record.as_ref().map_or(0, |record| LOOKUP_WORK + work_of(record)));
            if record.is_none_or(|record| self.accepts(&record)) {
                last.count(offset);
            }
            last.end = offset;
            if last.left == 0 || work.get() >= WORK_MAX {
                return Ok(());
            }
        }
        last.end = start;
        Ok(())
    }

    fn scan_backward(&self, last: &mut Countdown, start: u64, pass: &mut Pass) -> io::Result<()> {
        // The store reads only forwards, so a step cannot stop at a number of bytes.
        let step = (READ_BYTES / self.mean_bytes.max(1)).clamp(1, STEP_MAX).next_power_of_two();
        while last.left > 0 && last.end > start && self.may_continue(pass) {
            let from = ((last.end - 1) / step * step).max(start);
            let (mut next, mut hits) = (from, Vec::new());
            while next < last.end {
                for (offset, record) in self.read(next..last.end)? {
                    hits.extend(self.examine(pass, offset, &record).then_some(offset));
                    next = offset + 1;
                }
            }
            hits.into_iter().rev().for_each(|offset| last.count(offset));
            last.end = from;
        }
        Ok(())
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

fn work_of(record: &Record) -> u64 {
    record.message.size_bytes() as u64 + RECORD_WORK
}
