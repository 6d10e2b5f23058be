//! Erases messages from streams, and revokes them from the queues of persistent sessions.
//!
//! `apply` reads no records and walks no sessions, so a node drives three bounded steps:
//!
//! 1. [`Erase`] or `Purge` removes offsets from the stream, and marks them as *pending*.
//! 2. `Revoke` drops the pending offsets, and those of removed streams, from the queues of a batch of sessions.
//! 3. `Swept` clears the marks. Until then, any node can resume at step 2.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Stream, Streams};
use crate::backlog::tombstones::Tombstones;
use crate::limits::TOMBSTONES_MAX;
use crate::{Address, BY_TOPIC, Body, FeedId, Holes, Size, Tombstone, Unchanged};

/// Walking the holes across more offsets than this costs more than a lookup.
const WALK_MAX: u64 = 128;

/// Erases messages. Offsets before the head are only revoked from queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    pub name: Arc<str>,
    pub feed: FeedId,
    /// At most [`TOMBSTONES_PER_COMMAND`](crate::limits::TOMBSTONES_PER_COMMAND).
    pub tombstones: Vec<Tombstone>,
    /// The limit that compaction has enforced. The command is stale if the stream has a different one by now.
    pub max_per_topic: Option<u64>,
}

/// No session has queued a message that this version of the stream has erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swept {
    pub name: Arc<str>,
    pub feed: FeedId,
    pub version: u64,
}

/// What a stream remembers of its erasures, besides its holes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasures {
    /// Counts the commands that erase messages, including those that have found none.
    pub version: u64,
    /// How many offsets directly before the head were erased, rather than removed by retention.
    pub(super) before_head: u64,
    /// Whether an operator has requested a part of `pending`, which therefore has to leave the disks promptly.
    is_requested: bool,
    /// Erased offsets that sessions may still have queued. A snapshot stores them in pages.
    #[serde(skip)]
    pub(crate) pending: Tombstones,
}

impl Erasures {
    /// Whether sessions may still have erased messages in their queues.
    pub fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Marks what is pending as requested by an operator.
    pub(crate) fn note_request(&mut self) {
        self.is_requested |= self.is_pending();
    }

    pub(crate) fn clear_pending(&mut self) {
        self.pending = Tombstones::default();
        self.is_requested = false;
    }
}

impl Stream {
    /// The offset after the last message that retention has removed. A reader that is at or beyond it has missed nothing.
    pub fn trimmed_to(&self) -> u64 {
        self.head.messages.saturating_sub(self.erasures.before_head)
    }

    /// Whether the stream still has the message at this offset.
    pub fn contains(&self, offset: u64) -> bool {
        self.offsets().contains(&offset) && !self.holes.contains(offset)
    }

    /// How many of `offsets` the stream has, up to the first that it lacks. Much faster than [`Self::contains`] for each.
    pub fn count_retained(&self, offsets: impl Iterator<Item = u64>) -> usize {
        let runs_from =
            |offset: u64| self.holes.runs(offset.max(self.head.messages)..self.tail.messages).peekable();
        let (mut runs, mut previous) = (runs_from(self.tail.messages), self.tail.messages);
        let is_retained = |&offset: &u64| {
            if offset < previous || offset - previous > WALK_MAX {
                runs = runs_from(offset);
            }
            previous = offset;
            while runs.next_if(|run| run.end <= offset).is_some() {}
            runs.peek().is_some_and(|run| run.start <= offset)
        };
        offsets.take_while(is_retained).count()
    }

    /// The number of messages from `offset` on, without the erased ones.
    pub fn lag(&self, offset: u64) -> u64 {
        let next = self.holes.first_run(offset.max(self.head.messages)..self.tail.messages).start;
        self.tail.messages - next - self.holes.tombstones.erased_from(next).messages
    }

    /// Returns how many messages the stream loses.
    pub(crate) fn erase(&mut self, tombstones: &[Tombstone]) -> Result<u64, Unchanged> {
        let mut tombstones = tombstones.to_vec();
        tombstones.retain(|t| t.start.messages < t.end.messages && t.end.messages <= self.tail.messages);
        Tombstone::coalesce(&mut tombstones);
        if tombstones.is_empty() {
            // Readers may hold a page with matching messages that retention has removed.
            self.erasures.version += 1;
            return Ok(0);
        }
        let mut erased = self.clone();
        erased.holes.erase(&tombstones);
        erased.move_head(self.head);
        if erased.holes.tombstones.len() > TOMBSTONES_MAX.max(self.holes.tombstones.len()) {
            return Err(Unchanged::Full);
        }
        erased.erasures.pending.insert(&tombstones);
        Ok(self.adopt(erased))
    }

    /// Leaves the offsets before `next` unused. Readers pass them like erased ones.
    pub(crate) fn skip_to(&mut self, next: u64) {
        if next > self.tail.messages {
            let mut skipped = Self { tail: Size { messages: next, ..self.tail }, ..self.clone() };
            skipped.holes.erase(&[Tombstone { start: self.tail, end: skipped.tail }]);
            skipped.move_head(self.head);
            self.adopt(skipped);
        }
    }

    pub(crate) fn purge(&mut self) -> u64 {
        let mut erased = Self { head: self.tail, holes: Holes::default(), ..self.clone() };
        erased.erasures.pending = Tombstones::default();
        if self.tail.messages > 0 {
            erased.erasures.pending.insert(&[Tombstone { start: Size::default(), end: self.tail }]);
        }
        self.adopt(erased)
    }

    /// Becomes the result of an erasure, and returns how many messages that has removed.
    fn adopt(&mut self, mut erased: Self) -> u64 {
        erased.erasures.version += 1;
        erased.erasures.before_head += erased.head.messages - self.head.messages;
        (std::mem::replace(self, erased).size() - self.size()).messages
    }
}

/// Decides which queued messages must not be delivered.
pub(crate) struct Revoked<'a>(BTreeMap<FeedId, &'a Erasures>);

impl<'a> Revoked<'a> {
    pub(crate) fn new(streams: &'a Streams) -> Self {
        Self(streams.iter().map(|(_, stream)| (stream.feed, &stream.erasures)).collect())
    }

    pub(crate) fn contains(&self, Address { feed, position }: Address) -> bool {
        feed & BY_TOPIC != 0 && self.0.get(&feed).is_none_or(|erasures| erasures.pending.contains(position))
    }

    pub(crate) fn is_requested(&self, feed: FeedId) -> bool {
        self.0.get(&feed).is_none_or(|erasures| erasures.is_requested)
    }
}

pub(crate) fn address_of(body: &Body) -> Option<Address> {
    match body {
        Body::Stored { address, .. } => Some(*address),
        Body::Inline(_) => None,
    }
}
