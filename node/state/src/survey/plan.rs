//! Reads a consumer's backlog from the store, without the lock of the state.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::sync::Arc;

use mqtt::QoS;
use mqtt::topic::Index;
use smallvec::SmallVec;

use super::Evictor;
use crate::backlog::cursors::Span;
use crate::backlog::feeds::Feeds;
use crate::backlog::{Advance, Filled};
use crate::limits::LOAD_BYTES;
use crate::queues::{Pending, Queue};
use crate::record::{Address, Body, FeedId, Offset, Record, RecordSource, Size, Target, is_expired};
use crate::subscription::Sub;
use crate::{ConsumerId, Holes, QueueSeq};

/// With fewer unread cursors, each page reads their heads again.
const HEADS_KEPT_FROM: usize = 16;

/// A consumer's cursors at one moment, and the [`Advance`] that is being computed for them.
#[derive(Clone, Debug)]
pub struct Backlog {
    pub(super) spans: Vec<Span>,
    /// Where each span began.
    pub(super) starts: Vec<Size>,
    /// Subscriptions at QoS 0 that may add their identifier or Retain As Published to the copy of another one.
    pub(super) unqueued: Vec<(Box<str>, Sub)>,
    /// The queue in memory.
    pub(super) in_memory: Size,
    /// The part of it that limits do not evict before the stored messages.
    pub(super) protected: Size,
    pub(super) clock_ms: u64,
    pub(super) advance: Advance,
    /// Only a stream has any.
    pub(super) holes: Holes,
}

/// The next records of one span.
#[derive(Default)]
struct ReadAhead(VecDeque<(Filled, Size, bool)>);

/// The offsets of the records that a consumer's cursors point to, sorted by address. Merging the feeds needs them all, but
/// a page delivers few of these records. The offset of an address never changes, so stale entries are harmless.
#[derive(Debug, Default)]
pub struct HeadOffsets(Vec<(Address, Offset)>);

impl HeadOffsets {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn get(&self, address: Address) -> Option<Offset> {
        self.0.binary_search_by_key(&address, |(address, _)| *address).ok().map(|at| self.0[at].1)
    }
}

/// How the records of one page are read.
struct PageSource<'a> {
    records: &'a dyn RecordSource,
    /// What is read ahead for one span: its share of the page.
    chunk: Size,
    /// See [`Backlog::unqueued`].
    unqueued: Index<Sub>,
}

impl Backlog {
    pub(super) fn new(consumer: &ConsumerId, queue: &Queue, feeds: &Feeds, clock_ms: u64) -> Option<Self> {
        let cursors = queue.cursors()?;
        let backlog = Self::of_spans(consumer, cursors.spans(feeds).collect(), cursors.version(), clock_ms);
        Some(Self { in_memory: queue.in_memory(), protected: queue.protected(), ..backlog })
    }

    pub(super) fn of_spans(consumer: &ConsumerId, spans: Vec<Span>, version: u64, clock_ms: u64) -> Self {
        let consumer = consumer.clone();
        Self {
            starts: spans.iter().map(|span| span.next).collect(),
            spans,
            unqueued: Vec::new(),
            holes: Holes::default(),
            in_memory: Size::default(),
            protected: Size::default(),
            clock_ms,
            advance: Advance { consumer, version, moves: vec![], entries: vec![], expired: 0, evicted: 0 },
        }
    }

    /// What is still in the store.
    pub fn pending(&self) -> Size {
        self.spans.iter().fold(Size::default(), |sum, span| sum + span.pending())
    }

    /// Whether the whole queue, in memory and in the store, is larger than `limit`.
    pub fn exceeds(&self, limit: Size) -> bool {
        (self.in_memory + self.pending()).exceeds(limit)
    }

    /// Reads the oldest messages: at least one, and no more than about `max`. Blocks.
    ///
    /// # Errors
    /// The oldest one cannot be read. An error further on only ends the page.
    pub fn fill(&mut self, max: Size, source: &dyn RecordSource) -> io::Result<()> {
        self.fill_with(max, source, &mut HeadOffsets::default())
    }

    /// As [`Self::fill`], but skips reading the heads that are `known` from the previous page, and updates these.
    ///
    /// # Errors
    /// As [`Self::fill`].
    pub fn fill_with(
        &mut self,
        max: Size,
        records: &dyn RecordSource,
        known: &mut HeadOffsets,
    ) -> io::Result<()> {
        let unread: Vec<usize> =
            (0..self.spans.len()).filter(|i| self.spans[*i].pending().messages > 0).collect();
        let source = self.page_source(records, max, unread.len().max(1) as u64);
        let mut ahead: Vec<ReadAhead> = self.spans.iter().map(|_| ReadAhead::default()).collect();
        let mut heads = BinaryHeap::new();
        for index in unread {
            let offset = match known.get(self.head_address(index)) {
                Some(offset) => offset,
                None => self.head(index, &mut ahead[index], &source)?,
            };
            heads.push(Reverse((offset, index)));
        }
        let (mut read, mut is_blocked) = (Size::default(), false);
        while let Some(&Reverse((offset, _))) = heads.peek()
            && !is_blocked
            && read.messages < max.messages
            && read.bytes < max.bytes
        {
            let mut matching = SmallVec::<usize, 4>::new();
            while let Some(&Reverse((next, index))) = heads.peek()
                && next == offset
            {
                heads.pop();
                matching.push(index);
            }
            // All cursors pass a record together, or it would be delivered twice.
            match matching.iter().try_for_each(|i| self.head(*i, &mut ahead[*i], &source).map(drop)) {
                Ok(()) => {}
                Err(error) if read.messages == 0 => return Err(error),
                Err(_) => break,
            }
            // Sorted by `Sub::copy_key`.
            let (mut copies, mut size) = (SmallVec::<(u32, Filled), 1>::new(), Size::default());
            for index in matching {
                let Some((filled, its_size, is_wanted)) = ahead[index].0.pop_front() else { continue };
                size = its_size;
                self.spans[index].next += size;
                let key = self.spans[index].sub.copy_key();
                match copies.binary_search_by_key(&key, |(key, _)| *key) {
                    _ if !is_wanted => {}
                    Ok(at) => merge(&mut copies[at].1, &filled),
                    Err(at) => copies.insert(at, (key, filled)),
                }
                if self.spans[index].pending().messages > 0 {
                    match self.head(index, &mut ahead[index], &source) {
                        Ok(next) => heads.push(Reverse((next, index))),
                        // Nothing may overtake the record that cannot be read.
                        Err(_) => is_blocked = true,
                    }
                }
            }
            let count = copies.len().max(1) as u64;
            read += Size { messages: count, bytes: count * size.bytes };
            if copies.first().is_some_and(|(_, copy)| is_expired(copy.body.expires_at_ms(), self.clock_ms)) {
                self.advance.expired += 1;
            } else {
                self.advance.entries.extend(copies.into_iter().map(|(_, copy)| copy));
            }
        }
        if heads.len() < HEADS_KEPT_FROM {
            heads.clear();
        }
        known.0 = heads.iter().map(|Reverse((offset, index))| (self.head_address(*index), *offset)).collect();
        known.0.sort_unstable();
        Ok(())
    }

    fn page_source<'a>(&self, records: &'a dyn RecordSource, page: Size, spans: u64) -> PageSource<'a> {
        let mut unqueued = Index::new();
        for (filter, sub) in &self.unqueued {
            unqueued.get_mut_or_insert(filter, || *sub);
        }
        let bytes = (page.bytes / spans).min(LOAD_BYTES as u64);
        PageSource { records, chunk: Size { messages: (page.messages / spans).max(1), bytes }, unqueued }
    }

    fn head_address(&self, index: usize) -> Address {
        Address { feed: self.spans[index].feed, position: self.spans[index].next.messages }
    }

    /// The offset of a span's next record.
    fn head(&self, index: usize, ahead: &mut ReadAhead, source: &PageSource<'_>) -> io::Result<Offset> {
        let Span { feed, sub, next, end } = self.spans[index];
        if ahead.0.is_empty() {
            let positions =
                next.messages..end.messages.min(next.messages.saturating_add(source.chunk.messages));
            for record in source.records.read(feed, positions, source.chunk.bytes as usize)? {
                let size = Size::of(record.message.size_bytes());
                let filled = self.delivery(&record, target_in(&record, feed)?, sub, &source.unqueued);
                ahead.0.push_back((filled, size, !self.excludes(sub, &record)));
            }
        }
        ahead.0.front().map(|(filled, ..)| filled.offset).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Whether No Local keeps the record from this subscription.
    pub(super) fn excludes(&self, sub: Sub, record: &Record) -> bool {
        matches!(&self.advance.consumer,
            ConsumerId::Session(client) if sub.excludes(client, record.message.publisher()))
    }

    fn delivery(&self, record: &Record, target: Target, sub: Sub, unqueued: &Index<Sub>) -> Filled {
        let Record { offset, received_ms, ref message, .. } = *record;
        let by = |sub: Sub, body| Filled {
            offset,
            received_ms,
            qos: message.qos.min(sub.options.qos),
            retain: message.retain && sub.options.retain_as_published,
            ids: std::iter::once(sub.id).filter(|id| *id != 0).collect(),
            body,
        };
        let ConsumerId::Session(client) = &self.advance.consumer else {
            // `apply` needs the message to choose a member, and a group consumes it only once.
            return by(sub, Body::Inline(Arc::clone(message)));
        };
        let (size_bytes, expires_at_ms) = (message.size_bytes() as u32, message.expires_at_ms);
        let body = Body::Stored { address: target.address(), size_bytes, expires_at_ms };
        let mut filled = by(sub, body.clone());
        unqueued.matches(message.topic(), |other| {
            if other.copy_key() == sub.copy_key() && !other.excludes(client, message.publisher()) {
                merge(&mut filled, &by(*other, body.clone()));
            }
        });
        filled
    }

    /// The command for all that was read or dropped.
    pub fn into_advance(mut self) -> Advance {
        let spans = (0..).zip(self.spans.iter().zip(&self.starts));
        let moved = spans.filter(|(_, (span, start))| span.next != **start);
        self.advance.moves = moved.map(|(index, (span, _))| (index, span.next)).collect();
        self.advance
    }
}

fn merge(into: &mut Filled, other: &Filled) {
    into.qos = into.qos.max(other.qos);
    into.retain |= other.retain;
    into.ids.extend(&other.ids);
    into.ids.sort_unstable();
    into.ids.dedup();
}

pub(crate) fn target_in(record: &Record, feed: FeedId) -> io::Result<Target> {
    record.target(feed).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a record of another feed"))
}

/// The whole queue of a session at one moment.
#[derive(Debug)]
pub struct QueueListing {
    pub(super) queue: Queue,
    pub(super) backlog: Option<Backlog>,
}

impl QueueListing {
    /// Up to `max` incomplete deliveries from a position on. It ends at a message that cannot be read, which the store
    /// reports by itself. Blocks.
    pub fn page(self, from: QueueSeq, max: usize, source: &dyn RecordSource) -> Vec<Pending> {
        let mut page: Vec<Pending> = self.queue.pending(from).take(max).collect();
        let Some(mut backlog) = self.backlog else { return page };
        let (first, stored) = (self.queue.first_stored_position(), backlog.pending().messages);
        let skipped = from.saturating_sub(first);
        if page.len() < max && skipped < stored {
            if Evictor::new(source)
                .evict_to(&mut backlog, Size { messages: stored - skipped, ..Size::MAX })
                .is_err()
            {
                return page;
            }
            while page.len() < max && backlog.pending().messages > 0 {
                if backlog.fill(Size { messages: (max - page.len()) as u64, ..Size::MAX }, source).is_err() {
                    return page;
                }
                // Numbered from the end, so that the next page repeats nothing after expired or merged records.
                let entries = std::mem::take(&mut backlog.advance.entries);
                let positions = first + stored - backlog.pending().messages - entries.len() as u64..;
                let listed = positions.zip(entries).map(|(position, filled)| listed(position, filled));
                page.extend(listed.take(max - page.len()));
            }
        }
        let behind = self.queue.pending_behind(first + stored).filter(|pending| pending.position >= from);
        page.extend(behind.take(max - page.len()));
        page
    }
}

fn listed(position: QueueSeq, filled: Filled) -> Pending {
    let Filled { qos, received_ms, body, .. } = filled;
    debug_assert!(qos > QoS::AtMostOnce);
    Pending { position, reserved: false, dup: false, qos, received_ms, body }
}
