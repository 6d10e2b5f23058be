//! **A stream has every acknowledged message, and a reader gets every matching offset once, in order.**
//!
//! The reference is a copy of each stream, taken from the stores as it grows. A message that was published at QoS 2 is in
//! it once, and so is one with a `msg-id` if the stream has a deduplication window. Every delivery has the message of its
//! offset, so all readers agree. A reader begins where its start says, skips only what retention or a purge has removed,
//! has everything before a `caught-up` notice, and catches up in the end. A persistent session may get an offset again, but
//! only on a later connection and with DUP, and at QoS 2 only under a packet id that it has not released. At QoS 0 it may
//! lose what was in flight when a connection ended. Retention keeps a stream within its byte limit, and a purge
//! removes what matches its filter and nothing else.
//! Seen to fail when the recorded history omits a delivery, repeats one, swaps a message, or has an acknowledgement of a
//! message that was never published; when a stream is declared without its window: seed 12; and when a purge erases more
//! than its filter matches: seed 3.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::Invariant;
use crate::actors::cast::{self, ARCHIVE, IDENTIFYING_PUBLISHERS, STREAM_PUBLISHER, STREAMS, StreamSpec};
use crate::history::{ConnId, Entry, Event, MessageId, Purge, Reading, Start};
use crate::scenario::Sinks;
use crate::world::World;

pub struct Streamed {
    deduplicates: bool,
    copies: BTreeMap<&'static str, StreamCopy>,
    acknowledged: BTreeSet<MessageId>,
    /// Events of readers. They wait until the copies have the offsets that they refer to.
    pending: VecDeque<Entry>,
    /// The current subscription of each client.
    readers: BTreeMap<&'static str, Reader>,
}

#[derive(Default)]
struct StreamCopy {
    /// By offset, including those that have been removed.
    messages: Vec<MessageId>,
    /// Each with the stream's highest tail when it returned, if it has.
    purges: Vec<(Purge, Option<u64>)>,
}

impl StreamCopy {
    fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    fn matches(&self, filter: &str, offset: u64) -> bool {
        cast::matches(filter, self.messages[offset as usize])
    }

    fn may_be_erased(&self, offset: u64) -> bool {
        let mut purges = self.purges.iter();
        purges.any(|(it, end)| end.is_none_or(|end| offset < end) && self.matches(it.filter, offset))
    }

    fn must_be_erased(&self, offset: u64) -> bool {
        self.purges
            .iter()
            .any(|(it, end)| end.is_some() && offset < it.tail && self.matches(it.filter, offset))
    }
}

struct Reader {
    reading: Reading,
    /// Bounds of the stream's tail at the time of the subscription. The upper one comes with the first answer.
    tail_min: u64,
    tail_max: Option<u64>,
    /// The offsets received, each with its latest connection.
    received: BTreeMap<u64, ConnId>,
    /// The latest delivery.
    last: Option<(ConnId, u64)>,
}

impl Reader {
    fn matching(&self, copy: &StreamCopy, offsets: Range<u64>) -> impl DoubleEndedIterator<Item = u64> {
        let filter = self.reading.filter;
        offsets.filter(move |at| filter.is_none_or(|filter| copy.matches(filter, *at)))
    }

    /// Where the subscription begins if the stream ends at `tail` when it is made. `last:N` counts the
    /// offsets for which `is_counted` holds.
    fn start(&self, copy: &StreamCopy, tail: u64, is_counted: impl Fn(&u64) -> bool) -> u64 {
        match self.reading.start {
            Start::Earliest => 0,
            Start::Latest => tail,
            Start::Offset(offset) => offset,
            Start::Last(count) => {
                self.matching(copy, 0..tail).rev().filter(is_counted).nth(count as usize - 1).unwrap_or(0)
            }
        }
    }

    /// The first of `retained` that the reader is still owed.
    fn first_owed(&self, copy: &StreamCopy, retained: Range<u64>) -> Option<u64> {
        let next = match self.received.last_key_value() {
            Some((offset, _)) => offset + 1,
            None => self.start(copy, self.tail_max?, |_| true),
        };
        self.matching(copy, next.max(retained.start)..retained.end).find(|at| !copy.may_be_erased(*at))
    }

    fn is_at_most_once(&self) -> bool {
        self.reading.is_persistent && self.reading.qos == 0
    }

    fn catch_up(&mut self, copy: &StreamCopy, next_offset: u64, retained: &Range<u64>) -> Result<(), String> {
        self.tail_max.get_or_insert(retained.end);
        if !(self.tail_min..=retained.end).contains(&next_offset) {
            return Err(format!("but the stream's tail was {} to {}", self.tail_min, retained.end));
        }
        match self.first_owed(copy, retained.start..next_offset) {
            Some(skipped) if !self.is_at_most_once() => Err(format!("without offset {skipped}")),
            _ => Ok(()),
        }
    }

    fn receive(&mut self, copy: &StreamCopy, entry: &Entry) -> Result<(), String> {
        let Event::Streamed { message, offset, dup, new, ref retained, .. } = entry.event else {
            return Ok(());
        };
        self.tail_max.get_or_insert(retained.end);
        let stored = copy.messages.get(offset as usize);
        if stored != Some(&message) {
            return Err(format!("but the stream has {stored:?} there"));
        }
        if self.matching(copy, offset..offset + 1).next().is_none() {
            return Err("which does not match".into());
        }
        let previous = self.last.replace((entry.conn, offset)).filter(|(conn, _)| *conn == entry.conn);
        if let Some((_, previous)) = previous.filter(|(_, previous)| *previous >= offset) {
            return Err(format!("after offset {previous} on the same connection"));
        }
        if let Some(conn) = self.received.get_mut(&offset) {
            let conn = std::mem::replace(conn, entry.conn);
            let is_redelivery = dup && (self.reading.qos == 1 || !new);
            return if is_redelivery { Ok(()) } else { Err(format!("again, after connection {conn}")) };
        }
        if !new {
            return Err("under the packet id of another message".into());
        }
        let earliest = match self.received.last_key_value() {
            Some((newest, _)) => newest + 1,
            None => self.start(copy, self.tail_min, |at| !copy.may_be_erased(*at)),
        };
        if offset < earliest {
            return Err(format!("but should be at offset {earliest} or later"));
        }
        if let Some(skipped) = self.first_owed(copy, retained.start..offset)
            && (previous.is_some() || !self.is_at_most_once())
        {
            return Err(format!("without offset {skipped}"));
        }
        self.received.insert(offset, entry.conn);
        Ok(())
    }
}

impl Streamed {
    pub fn new(sinks: Sinks) -> Self {
        Self {
            deduplicates: sinks.deduplicates,
            copies: STREAMS.iter().map(|stream| (stream.name, StreamCopy::default())).collect(),
            acknowledged: BTreeSet::new(),
            pending: VecDeque::new(),
            readers: BTreeMap::new(),
        }
    }

    /// Copies the new messages of a stream from any node that can read them.
    fn copy(&mut self, name: &'static str, world: &World) -> Result<(), String> {
        let copy = &mut self.copies.entry(name).or_default().messages;
        for member in world.machines().iter().filter_map(|machine| machine.member()) {
            let Some(stream) = member.broker.state().streams().get(name).cloned() else { continue };
            let (store, tail) = (member.broker.backlogs.store(), stream.offsets().end);
            while (copy.len() as u64) < tail
                && let Ok(records) = store.try_read(stream.feed, copy.len() as u64..tail, u64::MAX)
            {
                for record in records {
                    let message = MessageId::parse(record.message.payload())?;
                    let is_unique = message.publisher == STREAM_PUBLISHER
                        || (self.deduplicates && IDENTIFYING_PUBLISHERS.contains(&message.publisher));
                    if is_unique && copy.contains(&message) {
                        return Err(format!("{name} has {message} again at offset {}", copy.len()));
                    }
                    copy.push(message);
                }
            }
        }
        Ok(())
    }

    /// Processes the pending events that the copies cover.
    fn check_readers(&mut self) -> Result<(), String> {
        while let Some(entry) = self.pending.front() {
            let (reading, tail) = match entry.event {
                Event::Opening { reading, tail } | Event::Opened { reading, tail } => (reading, tail),
                Event::Streamed { ref retained, .. } | Event::CaughtUp { ref retained, .. } => {
                    (self.readers[entry.client].reading, retained.end)
                }
                _ => unreachable!("not the event of a reader"),
            };
            let copy = &self.copies[reading.stream];
            if copy.len() < tail {
                break;
            }
            match (&entry.event, self.readers.get_mut(entry.client)) {
                (Event::Opened { .. }, Some(reader)) => _ = reader.tail_max.get_or_insert(tail),
                (Event::Streamed { message, offset, .. }, Some(reader)) => {
                    reader.receive(copy, entry).map_err(|why| {
                        let Entry { client, at_ms, .. } = entry;
                        format!("{client} of {reading} got {message} as offset {offset} at {at_ms} ms, {why}")
                    })?;
                }
                (Event::CaughtUp { next_offset, retained }, Some(reader)) => {
                    reader.catch_up(copy, *next_offset, retained).map_err(|why| {
                        let Entry { client, at_ms, .. } = entry;
                        format!("{client} of {reading} caught up to {next_offset} at {at_ms} ms, {why}")
                    })?;
                }
                _ => {
                    let received = BTreeMap::new();
                    let reader = Reader { reading, tail_min: tail, tail_max: None, received, last: None };
                    self.readers.insert(entry.client, reader);
                }
            }
            self.pending.pop_front();
        }
        Ok(())
    }

    fn owed_by_stream(&self, spec: StreamSpec, world: &World) -> Option<String> {
        let (name, retained) = (spec.name, world.stream_offsets(spec.name));
        let copy = self.copies.get(name)?;
        if copy.len() < retained.end {
            return Some(format!("no node can read offset {} of {name}", copy.len()));
        }
        let stored: BTreeSet<_> = copy.messages.iter().collect();
        let belongs = |message: &&MessageId| spec.records.iter().any(|it| cast::matches(it, **message));
        if let Some(lost) = self.acknowledged.iter().filter(belongs).find(|it| !stored.contains(it)) {
            return Some(format!("{name} lacks {lost}, which was acknowledged"));
        }
        if name == ARCHIVE.name && !(0..retained.start).all(|offset| copy.may_be_erased(offset)) {
            return Some(format!("{name} was trimmed to offset {}", retained.start));
        }
        let stream = world.members().next()?.member()?.broker.state().streams().get(name)?.clone();
        for offset in retained {
            let is_gone = !stream.offsets().contains(&offset) || stream.holes.contains(offset);
            if is_gone && !copy.may_be_erased(offset) {
                return Some(format!("{name} has lost offset {offset}, which no purge matches"));
            } else if !is_gone && copy.must_be_erased(offset) {
                return Some(format!("{name} still has offset {offset}, which was purged"));
            }
        }
        let is_too_large = stream.config.max_bytes.is_some_and(|max| stream.size().bytes > max);
        is_too_large.then(|| format!("{name} is not trimmed: {stream:?}"))
    }

    fn owed_to_reader(&self, client: &str, reader: &Reader, world: &World) -> Option<String> {
        let reading = reader.reading;
        if reader.tail_max.is_none() {
            return Some(format!("{client} could not subscribe to {reading}"));
        }
        let copy = &self.copies[reading.stream];
        let retained = world.stream_offsets(reading.stream).start..copy.len();
        let offset = reader.first_owed(copy, retained).filter(|_| !reader.is_at_most_once())?;
        Some(format!("{client} of {reading} never got offset {offset}"))
    }
}

impl Invariant for Streamed {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Acknowledged { message, .. } => _ = self.acknowledged.insert(message),
            Event::Opening { .. }
            | Event::Opened { .. }
            | Event::Streamed { .. }
            | Event::CaughtUp { .. } => {
                self.pending.push_back(entry.clone());
            }
            Event::Purging(purge) => self.copies.get_mut(purge.stream)?.purges.push((purge, None)),
            // The operator makes one request at a time.
            Event::Purged { purge, tail } => {
                self.copies.get_mut(purge.stream)?.purges.last_mut()?.1 = Some(tail)
            }
            Event::Unexpected { ref packet } => {
                return Some(format!("streamed: {} got {packet}", entry.client));
            }
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let copied = STREAMS.iter().try_for_each(|stream| self.copy(stream.name, world));
        copied.and_then(|()| self.check_readers()).err().map(|wrong| format!("streamed: {wrong}"))
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let streams = STREAMS.iter().filter_map(|stream| self.owed_by_stream(*stream, world));
        let readers = self.readers.iter().filter_map(|(client, it)| self.owed_to_reader(client, it, world));
        let unchecked = self.pending.front().map(|entry| format!("cannot check {entry:?} yet"));
        streams.chain(readers).chain(unchecked).map(|owed| format!("streamed: {owed}")).collect()
    }
}
