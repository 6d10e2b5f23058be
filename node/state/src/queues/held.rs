//! The entries of a queue that are in memory. Most queues have none.

use std::collections::BTreeMap;

use super::Entry;
use super::cow_queue::CowQueue;
use super::withheld::Withheld;
use crate::compact::{Sparse, Vacant};
use crate::{Offset, QueueSeq};

#[derive(Clone, Debug)]
pub(super) struct Held {
    /// Reserved and incomplete.
    pub window: BTreeMap<QueueSeq, Entry>,
    pub waiting: CowQueue<Entry>,
    /// Queued while older messages were in the store. Each precedes the records from its offset on.
    pub behind: CowQueue<(Offset, Entry)>,
    /// Of all entries.
    pub bytes: usize,
    /// The part of `bytes` that is in the window.
    pub window_bytes: usize,
    /// The part of `bytes` that is behind the backlog.
    pub behind_bytes: usize,
    /// Not part of `bytes` or [`Self::len`], so that it takes no room from other messages.
    pub withheld: Sparse<Withheld>,
}

impl Vacant for Held {
    fn empty() -> &'static Self {
        static EMPTY: Held = Held {
            window: BTreeMap::new(),
            waiting: CowQueue::new(),
            behind: CowQueue::new(),
            bytes: 0,
            window_bytes: 0,
            behind_bytes: 0,
            withheld: Sparse::EMPTY,
        };
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        self.len() == 0 && self.withheld.is_empty()
    }
}

impl Held {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.window.len() + self.waiting.len() + self.behind.len()
    }

    #[inline]
    pub(super) fn push_waiting(&mut self, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.waiting.push_back(entry);
    }

    pub(super) fn push_behind(&mut self, offset: Offset, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.behind_bytes += entry.queued_message.size_bytes();
        self.behind.push_back((offset, entry));
    }

    /// Takes the first waiting entry if it is `wanted`.
    #[inline]
    pub(super) fn pop_waiting_if(&mut self, wanted: impl FnOnce(&Entry) -> bool) -> Option<Entry> {
        let entry = self.waiting.pop_front_if(wanted)?;
        self.bytes -= entry.queued_message.size_bytes();
        Some(entry)
    }

    pub(super) fn put_first(&mut self, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.waiting.push_front(entry);
    }

    #[inline]
    pub(super) fn put_in_window(&mut self, seq: QueueSeq, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.window_bytes += entry.queued_message.size_bytes();
        self.window.insert(seq, entry);
    }

    #[inline]
    pub(super) fn take_from_window(&mut self, seq: QueueSeq) -> Option<Entry> {
        let entry = self.window.remove(&seq)?;
        self.bytes -= entry.queued_message.size_bytes();
        self.window_bytes -= entry.queued_message.size_bytes();
        Some(entry)
    }

    /// Removes and returns the entries of the window that are `wanted`.
    pub(super) fn extract_from_window(&mut self, wanted: impl Fn(&Entry) -> bool) -> Vec<(QueueSeq, Entry)> {
        let taken: Vec<_> = self.window.extract_if(.., |_, entry| wanted(entry)).collect();
        let bytes: usize = taken.iter().map(|(_, entry)| entry.queued_message.size_bytes()).sum();
        self.bytes -= bytes;
        self.window_bytes -= bytes;
        taken
    }

    /// Removes and returns the waiting entries that are `wanted`, oldest first.
    pub(super) fn take_waiting(&mut self, wanted: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        if !self.waiting.iter().any(&wanted) {
            return Vec::new();
        }
        let (taken, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut self.waiting).into_iter().partition(wanted);
        self.waiting = kept.into_iter().collect();
        self.bytes -= taken.iter().map(|entry| entry.queued_message.size_bytes()).sum::<usize>();
        taken
    }

    /// Removes entries from behind the backlog, and returns how many.
    pub(super) fn remove_behind(&mut self, is_lost: impl Fn(&Entry) -> bool) -> u64 {
        let (lost, kept): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.behind).into_iter().partition(|(_, entry)| is_lost(entry));
        let bytes: usize = lost.iter().map(|(_, entry)| entry.queued_message.size_bytes()).sum();
        self.behind = kept.into_iter().collect();
        self.behind_bytes -= bytes;
        self.bytes -= bytes;
        lost.len() as u64
    }

    /// Moves the entries that precede the record at `offset` to the waiting ones.
    pub(super) fn release_behind(&mut self, offset: Offset) {
        while let Some((_, entry)) = self.behind.pop_front_if(|(before, _)| *before <= offset) {
            self.behind_bytes -= entry.queued_message.size_bytes();
            self.waiting.push_back(entry);
        }
    }
}
