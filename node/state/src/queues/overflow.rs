//! The part of a queue that follows its waiting messages: the backlog in the store, and entries that wait behind it.

use std::sync::Arc;

use arcstr::ArcStr;

use super::memory::{QueuedMessage, Received};
use super::{Entry, Queue, QueueContext, Queues};
use crate::backlog::cursors::Cursors;
use crate::backlog::feeds::Feeds;
use crate::limits::{REJOIN_BELOW, WhenFull};
use crate::subscription::Sub;
use crate::{Advance, ConsumerId, Filled, Offset, Size};

impl Queue {
    pub(crate) fn cursors(&self) -> Option<&Cursors> {
        self.cursors.as_ref()
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.cursors.is_some()
    }

    /// Whether new messages go to the feeds instead of this queue.
    #[inline]
    pub(crate) fn is_following(&self) -> bool {
        self.cursors().is_some_and(Cursors::is_following)
    }

    /// Incomplete deliveries, in memory and in the store.
    pub(crate) fn total(&self, feeds: &Feeds) -> Size {
        self.in_memory() + self.cursors().map(|cursors| cursors.pending(feeds)).unwrap_or_default()
    }

    /// The window and the waiting messages: what can be delivered without reading the backlog.
    pub(crate) fn ahead_of_backlog(&self) -> Size {
        let messages = (self.held.window.len() + self.held.waiting.len()) as u64;
        Size { messages, bytes: (self.held.bytes - self.held.behind_bytes) as u64 }
    }

    /// What is in memory and is not evicted before the stored messages.
    pub(crate) fn protected(&self) -> Size {
        let messages = (self.len() - self.held.waiting.len()) as u64;
        Size { messages, bytes: (self.held.window_bytes + self.held.behind_bytes) as u64 }
    }

    /// Whether one more message may stay in memory, if the unsent ones may be as many as `usually`.
    #[inline]
    pub(crate) fn fits_in_memory(&self, size_bytes: usize, usually: Size, qcx: &QueueContext) -> bool {
        let unsent =
            Size { messages: (self.len() - self.held.window.len()) as u64, bytes: self.held.bytes as u64 };
        !(unsent + Size::of(size_bytes)).exceeds(qcx.memory_max(usually))
            || (self.len() == 0 && !qcx.is_memory_short)
    }

    /// Sends new messages of these subscriptions to the feeds.
    pub(crate) fn follow<'a>(&mut self, subs: impl Iterator<Item = (&'a ArcStr, Sub)>, feeds: &mut Feeds) {
        self.cursors.get_or_insert_default().follow(subs, feeds);
    }

    /// See [`Cursors::resubscribe`].
    pub(crate) fn resubscribe(&mut self, filter: &ArcStr, sub: Option<Sub>, feeds: &mut Feeds) {
        if let Some(cursors) = &mut self.cursors {
            cursors.resubscribe(filter, sub, feeds);
        }
    }

    /// Takes new messages in memory again if little is left in the store. Waiting for the cursors to reach the tail
    /// would not do: under a steady load, the tail has moved by the time an `Advance` is applied.
    pub(crate) fn rejoin(&mut self, feeds: &mut Feeds) {
        let Some(cursors) = &mut self.cursors else { return };
        if cursors.is_following() && !cursors.has_pending(REJOIN_BELOW, feeds) {
            cursors.stop_following(feeds);
        }
        if cursors.is_done() {
            self.held.edit_if_any(|held| held.release_behind(Offset::MAX));
            self.cursors = None;
        }
    }

    /// Applies an `Advance`. False if it is stale; the cursors must then stay as they are, or the next one, which may
    /// have been computed already, would be stale too.
    pub(crate) fn advance(&mut self, advance: &Advance, queues: &mut Queues, qcx: &mut QueueContext) -> bool {
        let Advance { consumer, version, moves, entries, expired, evicted } = advance;
        if !self.cursors().is_some_and(|cursors| cursors.accepts(*version, moves, &queues.feeds)) {
            return false;
        }
        if *evicted > 0 {
            // They are older than what the proposer has evicted. What a shared subscription has assigned is not.
            let is_assigned =
                |entry: &Entry| matches!(consumer, ConsumerId::Session(_)) && entry.group().is_some();
            self.take_waiting(|entry| !is_assigned(entry)).iter().for_each(|entry| self.reject(entry, qcx));
        }
        if let Some(cursors) = &mut self.cursors {
            cursors.advance(moves, &mut queues.feeds);
        }
        self.dropped = self.dropped.saturating_add(*evicted);
        qcx.evicted = qcx.evicted.saturating_add(*evicted);
        qcx.expired = qcx.expired.saturating_add(*expired);
        for filled in entries {
            let entry = match consumer {
                ConsumerId::Group(full) => queues.shared_entry_of(filled, full),
                _ => queues.entry_of(filled),
            };
            self.held.edit(|held| {
                held.release_behind(filled.offset);
                held.push_waiting(entry);
            });
        }
        self.enforce_limits(&queues.feeds, qcx);
        true
    }

    /// Drops waiting messages while the whole queue exceeds the limits. The newest message always stays.
    pub(crate) fn enforce_limits(&mut self, feeds: &Feeds, qcx: &mut QueueContext) {
        // The total walks all cursors.
        if qcx.limits.when_full == WhenFull::DropOldest && qcx.limits.size() != Size::MAX {
            self.evict(self.total(feeds) - self.in_memory(), qcx);
        }
    }
}

impl Queues {
    /// A session's entry for a stored message.
    pub(crate) fn entry_of(&self, filled: &Filled) -> Entry {
        let message =
            QueuedMessage::new(filled.body.clone(), Received::At(filled.received_ms), false, &self.memory);
        Entry::new(message, filled.qos, filled.retain, filled.ids.as_slice().into())
    }

    fn shared_entry_of(&mut self, filled: &Filled, full: &Arc<str>) -> Entry {
        let body = self.payloads.intern_recent(filled.body.clone(), true);
        let message = QueuedMessage::new(body, Received::At(filled.received_ms), true, &self.memory);
        Entry::shared(&message, filled.qos, filled.retain, 0, full, 0)
    }
}
