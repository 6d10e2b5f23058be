//! Replaces the inline messages of sessions by references to the store. The entries keep their places and packet IDs.

use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use mqtt::Message;

use super::memory::QueuedMessage;
use super::payloads::shareable;
use super::{Entry, Queue, Queues};
use crate::limits::SPILL_PAGE;
use crate::{Address, Body, Cluster, Effect, FeedId, Size};

/// One `Command::Spill`. Its records form a feed of their own, which exists only in the references to them.
pub(crate) struct Spill<'a> {
    cluster: &'a Cluster,
    queues: &'a mut Queues,
    effects: &'a mut Vec<Effect>,
    feed: FeedId,
    tail: Size,
    /// The replacements so far, so that a message in several queues is stored once.
    stored: HashMap<*const QueuedMessage, Arc<QueuedMessage>, RandomState>,
}

impl<'a> Spill<'a> {
    pub(crate) fn new(cluster: &'a Cluster, queues: &'a mut Queues, effects: &'a mut Vec<Effect>) -> Self {
        // All its records may be garbage before the janitor has seen a reference to one.
        queues.feeds.note_release();
        let feed = queues.feeds.next_id();
        Self { cluster, queues, effects, feed, tail: Size::default(), stored: HashMap::default() }
    }

    pub(crate) fn queue(&mut self, queue: &mut Queue) {
        queue.held.edit_if_any(|held| {
            let behind = held.behind.iter_mut().map(|(_, entry)| entry);
            for entry in held.window.values_mut().chain(held.waiting.iter_mut()).chain(behind) {
                if let Some(stored) = self.store(entry) {
                    entry.queued_message = stored;
                }
            }
            held.withheld.edit_if_any(|withheld| {
                for entry in withheld.iter_mut() {
                    if let Some(stored) = self.store(entry) {
                        entry.queued_message = stored;
                    }
                }
            });
        });
    }

    fn store(&mut self, entry: &Entry) -> Option<Arc<QueuedMessage>> {
        let (message, queued) = (entry.spillable()?, entry.message());
        if let Some(stored) = self.stored.get(&Arc::as_ptr(queued)) {
            return Some(Arc::clone(stored));
        }
        if self.tail.bytes >= SPILL_PAGE.bytes {
            return None;
        }
        let body = Body::Stored {
            address: Address { feed: self.feed, position: self.tail.messages },
            size_bytes: u32::try_from(queued.size_bytes()).ok()?,
            expires_at_ms: message.expires_at_ms,
        };
        self.queues.feeds.append_to(self.feed, &mut self.tail, queued.size_bytes());
        self.queues.feeds.commit(message, self.cluster, self.effects);
        let stored = QueuedMessage::new(body, queued.received, false, &self.queues.memory);
        self.stored.insert(Arc::as_ptr(queued), Arc::clone(&stored));
        Some(stored)
    }
}

impl Entry {
    /// `apply` needs a message of a shared subscription to reassign it. A reader's notices and the placeholders of
    /// discarded messages are recognized by being inline.
    fn spillable(&self) -> Option<&Arc<Message>> {
        let is_plain = self.group().is_none() && self.queued_message.reader.is_none();
        self.queued_message.inline().filter(|message| is_plain && !message.topic().is_empty())
    }
}

/// What spilling a queue would do on this node.
#[derive(Default)]
pub(crate) struct Spillable {
    /// What it would write.
    pub bytes: u64,
    /// The queue's part of the memory that these messages take: one that other queues have too is divided among them.
    pub own_bytes: u64,
    /// When the oldest of them arrived.
    pub oldest_ms: u64,
}

impl Queue {
    pub(crate) fn spillable(&self) -> Spillable {
        let mut found = Spillable { oldest_ms: u64::MAX, ..Spillable::default() };
        for queued in self.entries().filter(|entry| entry.spillable().is_some()).map(Entry::message) {
            // The retained store usually holds one of the references to a shareable message.
            let replays = shareable(&queued.body, queued.is_shared)
                .map_or(1, |message| (Arc::strong_count(message) - 1).max(1));
            found.bytes += queued.size_bytes() as u64;
            found.own_bytes += (queued.size_bytes() / (replays * Arc::strong_count(queued))) as u64;
            found.oldest_ms = found.oldest_ms.min(queued.received_ms());
        }
        found
    }
}
