//! Where the messages of a queue are. No I/O, and no clock.
//!
//! ```text
//! oldest                                                                    newest
//! taken by the worker, not done │ only in files │ in memory and in files │ in memory
//! ```
//!
//! The records in the files are counted from the first one at the start. They are in the order of the messages, and those
//! that the worker has taken come first.

use std::collections::VecDeque;

use super::files::{Chunk, Position};
use super::record::HEADER_LEN;
use crate::Waiting;

/// Messages that are written together, bytes.
const WRITE_BYTES: usize = 1 << 20;

#[derive(Debug)]
struct Entry {
    waiting: Waiting,
    bytes: usize,
    /// Its number among the records.
    record: Option<u64>,
    /// The keeper's look at the files before it came.
    look: u64,
}

/// One file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    pub number: u64,
    /// Messages at its beginning that were done before this start.
    pub done: u64,
    /// Where the first of the others begins.
    pub start: u64,
    /// How many others there are.
    pub records: u64,
    /// The number of their first one among all records.
    begins: u64,
    pub bytes: u64,
    pub first_at_ms: u64,
    /// This process has begun it, and may append to it.
    is_ours: bool,
}

impl Segment {
    pub fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }

    fn end(&self) -> u64 {
        self.begins + self.records
    }
}

/// What an earlier process has left.
#[derive(Debug, Default)]
pub struct Found {
    pub segments: Vec<Segment>,
    pub next_number: u64,
    /// An estimate of the messages in the unreadable ends of files.
    pub lost: u64,
}

/// The position of a record in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub number: u64,
    pub record: u64,
    pub offset: u64,
}

/// Asks for messages from a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    pub from: Cursor,
    /// Records to pass over.
    pub skip: u64,
    /// How many are wanted.
    pub records: u64,
    /// Roughly where to stop.
    pub bytes: usize,
}

/// What the worker gets.
#[derive(Debug)]
pub enum Next {
    Messages(Vec<Waiting>),
    Read(Read),
    Nothing,
}

/// Asks for messages to be appended to a file.
#[derive(Debug)]
pub struct Write {
    pub number: u64,
    /// 0: the file is new.
    pub offset: u64,
    pub messages: Vec<Waiting>,
}

/// Bytes of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// In the worker's hands.
    pub taken: u64,
    /// In memory besides.
    pub recent: u64,
    /// In files.
    pub disk: u64,
}

#[derive(Debug, Default)]
pub struct QueueIndex {
    /// What should be in memory at most, bytes. Messages that are in files too leave it then.
    keep_bytes: u64,
    taken: VecDeque<Entry>,
    recent: VecDeque<Entry>,
    pub size: Size,
    segments: VecDeque<Segment>,
    next_number: u64,
    /// How many records there are, the removed ones included.
    written: u64,
    /// The worker has taken those before.
    taken_upto: u64,
    cursor: Cursor,
    noted: Option<Position>,
}

impl QueueIndex {
    pub fn new(keep_bytes: u64) -> Self {
        Self { keep_bytes, ..Self::default() }
    }

    /// Puts what an earlier process has left before everything else. Called once, before anything is written.
    pub fn begin(&mut self, found: Found) {
        self.next_number = found.next_number;
        for mut segment in found.segments {
            segment.begins = self.written;
            self.written += segment.records;
            self.size.disk += segment.bytes;
            self.segments.push_back(segment);
        }
    }

    pub fn push(&mut self, waiting: Waiting, look: u64) {
        let bytes = waiting.arrival.size_bytes();
        self.size.recent += bytes as u64;
        self.recent.push_back(Entry { waiting, bytes, record: None, look });
    }

    /// There is more in memory than there should be.
    pub fn is_large(&self) -> bool {
        self.size.recent > self.keep_bytes
    }

    /// The first record that is in memory too.
    fn recent_from(&self) -> u64 {
        self.recent.front().and_then(|entry| entry.record).unwrap_or(self.written)
    }

    /// The next messages for the worker: at most `max` of about `bytes`.
    pub fn take(&mut self, max: usize, bytes: usize) -> Next {
        let only_in_files = self.recent_from() - self.taken_upto;
        if only_in_files > 0 {
            return self.read(only_in_files.min(max as u64), bytes);
        }
        let (mut messages, mut size) = (Vec::new(), 0);
        while messages.len() < max
            && size < bytes
            && let Some(entry) = self.recent.pop_front()
        {
            size += entry.bytes;
            self.size.recent -= entry.bytes as u64;
            self.size.taken += entry.bytes as u64;
            self.taken_upto = entry.record.map_or(self.taken_upto, |record| record + 1);
            messages.push(entry.waiting.clone());
            self.taken.push_back(entry);
        }
        if messages.is_empty() { Next::Nothing } else { Next::Messages(messages) }
    }

    fn read(&self, wanted: u64, bytes: usize) -> Next {
        let next = self.taken_upto;
        let Some(segment) = self.segments.iter().find(|segment| next < segment.end()) else {
            return Next::Nothing;
        };
        let is_known =
            self.cursor.number == segment.number && (segment.begins..=next).contains(&self.cursor.record);
        let from = if is_known && self.cursor.offset > 0 {
            self.cursor
        } else {
            Cursor { number: segment.number, record: segment.begins, offset: segment.start }
        };
        let records = wanted.min(segment.end() - next);
        Next::Read(Read { from, skip: next - from.record, records, bytes })
    }

    /// Takes over what was read. Returns the messages, and how many were lost to damage; `None`: the
    /// file has gone meanwhile.
    pub fn took(&mut self, read: &Read, chunk: Chunk) -> Option<(Vec<Waiting>, u64)> {
        let Chunk { messages, next, ends_early, skips_one } = chunk;
        if self.taken_upto != read.from.record + read.skip {
            return None;
        }
        for waiting in &messages {
            let bytes = waiting.arrival.size_bytes();
            self.size.taken += bytes as u64;
            let entry = Entry { waiting: waiting.clone(), bytes, record: Some(self.taken_upto), look: 0 };
            self.taken.push_back(entry);
            self.taken_upto += 1;
        }
        self.cursor = next;
        let mut lost = u64::from(skips_one);
        self.taken_upto += lost;
        if ends_early
            && let Some(segment) = self.segments.iter().find(|segment| segment.number == read.from.number)
        {
            // Those that are in memory as well are not lost.
            let end = segment.end().min(self.recent_from());
            lost = end.saturating_sub(self.taken_upto);
            self.taken_upto += lost;
        }
        Some((messages, lost))
    }

    /// The oldest `count` messages that the worker has taken are done.
    pub fn done(&mut self, count: usize) {
        for entry in self.taken.drain(..count.min(self.taken.len())) {
            self.size.taken -= entry.bytes as u64;
        }
    }

    /// The first record that is not done.
    fn done_upto(&self) -> u64 {
        self.taken.front().and_then(|entry| entry.record).unwrap_or(self.taken_upto)
    }

    /// The next messages to write: those that came before the keeper's last look, or all.
    pub fn unwritten(&mut self, look: u64, all: bool, file_bytes: u64) -> Option<Write> {
        let all = all || self.is_large();
        let mut bytes = 0;
        let entries = self.taken.iter().chain(&self.recent).skip_while(|entry| entry.record.is_some());
        let due = entries.take_while(|entry| {
            bytes += entry.bytes;
            (all || entry.look + 1 < look) && (bytes <= WRITE_BYTES || bytes == entry.bytes)
        });
        let messages: Vec<_> = due.map(|entry| entry.waiting.clone()).collect();
        if messages.is_empty() {
            return None;
        }
        let current = self.segments.back().filter(|segment| segment.is_ours && segment.bytes < file_bytes);
        let (number, offset) =
            current.map_or((self.next_number, 0), |segment| (segment.number, segment.bytes));
        Some(Write { number, offset, messages })
    }

    /// The messages are in the file, which has `bytes` now.
    pub fn wrote(&mut self, write: &Write, bytes: u64) {
        let (first, count) = (self.written, write.messages.len() as u64);
        if write.offset == 0 {
            let first_at_ms = write.messages[0].arrival.at_ms;
            let (number, begins, start) = (write.number, first, HEADER_LEN as u64);
            let segment = Segment { number, start, begins, first_at_ms, is_ours: true, ..Segment::default() };
            self.segments.push_back(segment);
            self.next_number = write.number + 1;
        }
        if let Some(segment) = self.segments.back_mut() {
            segment.records += count;
            segment.bytes = bytes;
        }
        self.size.disk += bytes - write.offset;
        self.written += count;
        // Some of them may be done by now, always the oldest.
        let mut written = (first..).zip(&write.messages).peekable();
        for entry in self.taken.iter_mut().chain(&mut self.recent).skip_while(|entry| entry.record.is_some())
        {
            while written.next_if(|(_, waiting)| waiting.id != entry.waiting.id).is_some() {}
            let Some((record, _)) = written.next() else { break };
            entry.record = Some(record);
        }
        if self.taken_upto == first {
            self.taken_upto = self.recent_from();
        }
        self.leave_memory(self.keep_bytes / 2);
    }

    /// Leaves messages to the files alone, until there are at most `keep_bytes` in memory.
    pub fn leave_memory(&mut self, keep_bytes: u64) {
        while self.size.recent > keep_bytes
            && let Some(entry) = self.recent.pop_front_if(|entry| entry.record.is_some())
        {
            self.size.recent -= entry.bytes as u64;
        }
    }

    /// Forgets the files whose messages are done, and returns their numbers. The newest goes only if it `may`.
    pub fn take_finished(&mut self, newest_may: bool) -> Vec<u64> {
        let done = self.done_upto();
        let mut finished = Vec::new();
        while let Some(segment) = self.segments.front()
            && segment.end() <= done
            && (newest_may || self.segments.len() > 1)
        {
            finished.push(segment.number);
            self.size.disk -= segment.bytes;
            self.segments.pop_front();
        }
        finished
    }

    /// The position to note, if it has changed: `Some(None)` if there are no files.
    pub fn take_position(&mut self) -> Option<Option<Position>> {
        let position = self.position();
        (position != self.noted).then(|| {
            self.noted = position;
            position
        })
    }

    fn position(&self) -> Option<Position> {
        let first = self.segments.front()?;
        let done = self.done_upto().saturating_sub(first.begins);
        Some((first.number, first.done + done))
    }

    /// Whether the keeper has to look again: something is not written yet, or not noted.
    pub fn needs_care(&self) -> bool {
        let newest = self.recent.back().or(self.taken.back());
        newest.is_some_and(|entry| entry.record.is_none())
            || self.position() != self.noted
            || self.segments.front().is_some_and(|segment| segment.end() <= self.done_upto())
    }

    /// Forgets the oldest file with its messages. Returns its number, and how many messages are lost.
    pub fn drop_oldest(&mut self) -> Option<(u64, u64)> {
        let segment = self.segments.pop_front()?;
        self.size.disk -= segment.bytes;
        // The worker still has those that it has taken.
        let lost = segment.end().saturating_sub(self.taken_upto);
        self.taken_upto = self.taken_upto.max(segment.end());
        while let Some(entry) =
            self.recent.pop_front_if(|entry| entry.record.is_some_and(|record| record < segment.end()))
        {
            self.size.recent -= entry.bytes as u64;
        }
        Some((segment.number, lost))
    }

    /// How many messages wait.
    pub fn len(&self) -> u64 {
        let only_in_files = self.recent_from() - self.taken_upto;
        (self.taken.len() + self.recent.len()) as u64 + only_in_files
    }

    /// Their size, roughly.
    pub fn size_bytes(&self) -> u64 {
        let unwritten =
            self.taken.iter().chain(&self.recent).rev().take_while(|entry| entry.record.is_none());
        let unwritten: usize = unwritten.map(|entry| entry.bytes).sum();
        let done = self.done_upto();
        let in_files = self.segments.iter().map(|segment| {
            let waiting = segment.end().saturating_sub(done.max(segment.begins));
            segment.bytes * waiting / segment.records.max(1)
        });
        unwritten as u64 + in_files.sum::<u64>()
    }

    /// When the oldest of them came, milliseconds since the Unix epoch.
    pub fn oldest_at_ms(&self) -> Option<u64> {
        if let Some(entry) = self.taken.front() {
            return Some(entry.waiting.arrival.at_ms);
        }
        let in_file = self.segments.iter().find(|segment| self.taken_upto < segment.end());
        let in_memory = || self.recent.front().map(|entry| entry.waiting.arrival.at_ms);
        in_file.map(|segment| segment.first_at_ms).or_else(in_memory)
    }
}
