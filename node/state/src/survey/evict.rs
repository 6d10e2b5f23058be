//! Drops the oldest messages of backlogs. It reads only as many records as it needs to find where to cut.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::ops::Range;

use super::Backlog;
use super::plan::target_in;
use crate::backlog::cursors::Span;
use crate::backlog::scaled;
use crate::limits::QueueLimits;
use crate::record::{Address, FeedId, Offset, RecordSource, Size, is_expired};

/// Records that an [`Evictor`] remembers.
const CACHED_MAX: usize = 65_536;
/// Most expired messages of one cursor that one call skips.
const EXPIRED_MAX: usize = 16_384;

/// What eviction needs to know of a record.
#[derive(Clone, Copy)]
struct Head {
    offset: Offset,
    /// Its place in the feed, and that of the next record.
    at: Size,
    end: Size,
    expires_at_ms: u64,
    is_in_other_feeds: bool,
}

/// Use one for many backlogs: consumers of the same feed are mostly cut at the same records. All calls block.
pub struct Evictor<'a> {
    source: &'a dyn RecordSource,
    heads: BTreeMap<Address, Head>,
}

impl<'a> Evictor<'a> {
    pub fn new(source: &'a dyn RecordSource) -> Self {
        Self { source, heads: BTreeMap::new() }
    }

    fn head(&mut self, feed: FeedId, position: u64) -> io::Result<Head> {
        let address = Address { feed, position };
        if let Some(head) = self.heads.get(&address) {
            return Ok(*head);
        }
        let records = self.source.read(feed, position..position + 1, 0)?;
        let record = records.first().ok_or(io::ErrorKind::NotFound)?;
        let at = target_in(record, feed)?.at;
        let (end, expires_at_ms) = (at + Size::of(record.message.size_bytes()), record.message.expires_at_ms);
        let is_in_other_feeds = record.targets.len() > 1;
        let head = Head { offset: record.offset, at, end, expires_at_ms, is_in_other_feeds };
        if self.heads.len() >= CACHED_MAX {
            self.heads.clear();
        }
        self.heads.insert(address, head);
        Ok(head)
    }

    /// Drops the expired messages at the front of each cursor. Returns whether there were any. A record that cannot be
    /// read counts as not expired.
    ///
    /// # Errors
    /// See [`RecordSource::read`].
    pub fn skip_expired(&mut self, backlog: &mut Backlog) -> io::Result<bool> {
        let mut has_skipped = false;
        for index in 0..backlog.spans.len() {
            for _ in 0..backlog.spans[index].pending().messages.min(EXPIRED_MAX as u64) {
                let span = backlog.spans[index];
                let Ok(head) = self.head(span.feed, span.next.messages) else { break };
                if !is_expired(head.expires_at_ms, backlog.clock_ms) {
                    break;
                }
                let is_plain =
                    !span.sub.options.no_local && (backlog.spans.len() == 1 || !head.is_in_other_feeds);
                backlog.advance.expired += u64::from(is_plain || self.is_last_delivery(backlog, span)?);
                backlog.spans[index].next = head.end;
                has_skipped = true;
            }
        }
        Ok(has_skipped)
    }

    /// Whether `span` is the only cursor left that would deliver its next record. Cursors pass an expired message at
    /// different times, and it must be counted once.
    fn is_last_delivery(&self, backlog: &Backlog, span: Span) -> io::Result<bool> {
        let records = self.source.read(span.feed, span.next.messages..span.next.messages + 1, 0)?;
        let record = records.first().ok_or(io::ErrorKind::NotFound)?;
        let delivers = |span: &Span| {
            let is_ahead = |at: Size| (span.next.messages..span.end.messages).contains(&at.messages);
            record.targets.iter().any(|target| target.feed == span.feed && is_ahead(target.at))
                && !backlog.excludes(span.sub, record)
        };
        Ok(delivers(&span) && backlog.spans.iter().filter(|span| delivers(span)).count() == 1)
    }

    /// Drops the stored messages that exceed a consumer's limits. Returns whether the queue as a whole exceeded them:
    /// `apply` then drops the older messages that wait in memory.
    pub fn enforce(&mut self, backlog: &mut Backlog, limits: &QueueLimits) -> bool {
        let is_over = (backlog.in_memory + backlog.pending()).exceeds(limits.size());
        if is_over {
            self.cut(backlog, limits.size() - backlog.protected);
        }
        is_over
    }

    /// As [`Self::evict_to`], but skips records that cannot be read. Otherwise one of them would let its backlog fill
    /// the disk.
    pub fn cut(&mut self, backlog: &mut Backlog, keep: Size) -> bool {
        if !backlog.holes.tombstones.is_empty() {
            return self.cut_past_tombstones(backlog, keep);
        }
        let (spans, evicted) = (backlog.spans.clone(), backlog.advance.evicted);
        self.evict_to(backlog, keep).unwrap_or_else(|_| {
            (backlog.spans, backlog.advance.evicted) = (spans, evicted);
            self.evict_past_damage(backlog, keep)
        })
    }

    /// Drops the oldest stored messages until at most `keep` is left. The newest one always stays, so that a message
    /// larger than the limit gets its turn. Returns whether it dropped any.
    ///
    /// # Errors
    /// See [`RecordSource::read`].
    pub fn evict_to(&mut self, backlog: &mut Backlog, keep: Size) -> io::Result<bool> {
        let is_over = |left: Size| left.exceeds(keep);
        let mut left = backlog.pending();
        if !is_over(left) {
            return Ok(false);
        }
        let (mut heads, mut newest) = (BinaryHeap::new(), 0);
        for (index, span) in backlog.spans.iter().enumerate().filter(|(_, s)| s.pending().messages > 0) {
            heads.push(Reverse((self.head(span.feed, span.next.messages)?.offset, index)));
            newest = newest.max(self.head(span.feed, span.end.messages - 1)?.offset);
        }
        let mut last = None;
        while let Some(Reverse((offset, index))) = heads.pop()
            && offset < newest
            // A message that several subscriptions match is dropped for all of them.
            && (is_over(left) || last == Some(offset))
        {
            let span = backlog.spans[index];
            let before = heads.peek().map_or(newest, |Reverse((offset, _))| *offset);
            let cut =
                self.last_of_run(span, |head| head.offset < before && is_over(left - (head.at - span.next)))?;
            let run = cut.end - span.next;
            backlog.advance.evicted += run.messages - u64::from(last == Some(offset));
            (left, last) = (left - run, Some(cut.offset));
            backlog.spans[index].next = cut.end;
            if cut.end.messages < span.end.messages {
                heads.push(Reverse((self.head(span.feed, cut.end.messages)?.offset, index)));
            }
        }
        Ok(last.is_some())
    }

    /// Cuts a stream, whose erased messages neither count nor can be read.
    fn cut_past_tombstones(&mut self, backlog: &mut Backlog, keep: Size) -> bool {
        let (Span { feed, next, end, .. }, holes) = (backlog.spans[0], &backlog.holes);
        let Some(newest) = holes.last_run(next.messages..end.messages) else { return false };
        let read = |position| self.head(feed, holes.first_run(position..newest.end).start).ok();
        let is_over =
            |head: &Head| holes.unerased(head.at, end).exceeds(keep) && head.end.messages < newest.end;
        let (Some(dropped), _) = bisect_readable(next.messages..newest.end, read, is_over) else {
            return false;
        };
        backlog.spans[0].next = dropped.end;
        true
    }

    /// Each cursor loses the same share, as far as readable records prove that it is over, so this may drop less than
    /// it should but never more.
    fn evict_past_damage(&mut self, backlog: &mut Backlog, keep: Size) -> bool {
        let (all, mut has_dropped) = (backlog.pending(), false);
        let excess = all - keep;
        for span in backlog.spans.iter_mut().filter(|span| span.pending().messages > 1) {
            let Span { feed, next, end, .. } = *span;
            let share = Size {
                messages: scaled(span.pending().messages, excess.messages, all.messages),
                bytes: scaled(span.pending().bytes, excess.bytes, all.bytes),
            };
            let keep = span.pending() - share;
            let is_over = |at: Size| (end - at).exceeds(keep) && at.messages + 1 < end.messages;
            let read = |position| self.head(feed, position).ok();
            let (dropped, kept) = bisect_readable(next.messages..end.messages, read, |head| is_over(head.at));
            // The unreadable record before the first kept one has at least one byte.
            let kept = kept.filter(|head| head.at.messages > next.messages && is_over(head.at - Size::of(1)));
            let cut = kept.map(|head| head.at).or(dropped.map(|head| head.end)).unwrap_or(next);
            backlog.advance.evicted += (cut - span.next).messages;
            has_dropped |= std::mem::replace(&mut span.next, cut) != cut;
        }
        has_dropped
    }

    /// The last of the span's leading records that are `in_run`, or else its first. An exponential search: runs are
    /// either very short or very long.
    fn last_of_run(&mut self, span: Span, in_run: impl Fn(&Head) -> bool) -> io::Result<Head> {
        let mut last = self.head(span.feed, span.next.messages)?;
        let (mut step, mut is_growing) = (1, true);
        while step > 0 {
            let position = last.at.messages + step;
            let probe = (position < span.end.messages).then(|| self.head(span.feed, position)).transpose()?;
            match probe.filter(&in_run) {
                Some(head) => last = head,
                None => is_growing = false,
            }
            step = if is_growing { step * 2 } else { step / 2 };
        }
        Ok(last)
    }
}

/// A binary search among records of which some cannot be read. Returns the last readable one that `is_before`, and the
/// first that is not. With several runs of unreadable records, either may be further from the boundary.
pub fn bisect_readable<T>(
    positions: Range<u64>,
    mut read: impl FnMut(u64) -> Option<T>,
    is_before: impl Fn(&T) -> bool,
) -> (Option<T>, Option<T>) {
    let (Range { mut start, mut end }, mut before, mut after) = (positions, None, None);
    while start < end {
        let middle = start.midpoint(end);
        match first_readable(middle..end, &mut read) {
            Some((position, record)) if is_before(&record) => (start, before) = (position + 1, Some(record)),
            Some((_, record)) => (end, after) = (middle, Some(record)),
            None => end = middle,
        }
    }
    (before, after)
}

/// An exponential search, since a lost file is a long run. `positions` is not empty.
fn first_readable<T>(positions: Range<u64>, read: &mut impl FnMut(u64) -> Option<T>) -> Option<(u64, T)> {
    let (mut low, mut step) = (positions.start, 1u64);
    let mut found = loop {
        let probe = low.saturating_add(step - 1).min(positions.end - 1);
        match read(probe) {
            Some(record) => break (probe, record),
            None if probe + 1 == positions.end => return None,
            None => (low, step) = (probe + 1, step.saturating_mul(2)),
        }
    };
    while low < found.0 {
        let middle = low.midpoint(found.0);
        match read(middle) {
            Some(record) => found = (middle, record),
            None => low = middle + 1,
        }
    }
    Some(found)
}
