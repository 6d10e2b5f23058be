//! The messages that queue entries refer to, and how much memory they take on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use mqtt::Message;
use parking_lot::Mutex;
use util::heap;

use super::payloads::shareable;
use crate::record::is_expired;
use crate::{Body, ReaderTag};

/// What the allocations of a queued message take besides its bytes.
const MESSAGE_OVERHEAD: u64 = 256;
/// What a reference to a stored message takes.
const REFERENCE_BYTES: u64 = 96;
/// What one queue takes for a delivery: the mean of a slot among the waiting ones and one in a half-full node of the window.
const ENTRY_BYTES: u64 = 48;
/// What an entry with subscription identifiers or a shared subscription takes in addition.
const EXTRA_BYTES: u64 = 64;

/// Counts the queued messages in this node's memory. Not replicated.
#[derive(Debug, Default)]
pub struct QueueMemory {
    messages: AtomicU64,
    held_bytes: AtomicU64,
    /// The same, rounded up to the allocator's size classes.
    block_bytes: AtomicU64,
    saved_bytes: AtomicU64,
    references: AtomicU64,
    /// A broadcast is held once, but has an entry in every queue.
    entry_bytes: AtomicU64,
    /// How many queued messages hold each [shareable] message, by its address.
    holders: Mutex<HashMap<usize, u32, RandomState>>,
}

impl QueueMemory {
    /// What a queue takes for a message that is in the store.
    pub const STORED_ENTRY_BYTES: u64 = REFERENCE_BYTES + ENTRY_BYTES;

    /// A message in several queues counts once.
    pub fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Their topics, payloads, properties and publishers.
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// What they would take in addition if they shared no payloads.
    pub fn saved_bytes(&self) -> u64 {
        self.saved_bytes.load(Ordering::Relaxed)
    }

    /// Entries whose message is in the store.
    pub fn references(&self) -> u64 {
        self.references.load(Ordering::Relaxed)
    }

    /// An estimate of all memory that the queues take.
    pub fn footprint_bytes(&self) -> u64 {
        self.block_bytes.load(Ordering::Relaxed)
            + self.messages() * MESSAGE_OVERHEAD
            + self.references() * REFERENCE_BYTES
            + self.entry_bytes.load(Ordering::Relaxed)
    }

    /// Adds or removes a holder of an inline message. Returns whether no other one holds it.
    #[inline]
    fn is_only_holder(&self, body: &Body, is_shared: bool, change: i32) -> bool {
        let Some(message) = shareable(body, is_shared) else { return true };
        let address = Arc::as_ptr(message).addr();
        let mut holders = self.holders.lock();
        let before = holders.remove(&address).unwrap_or(0);
        let after = before.saturating_add_signed(change);
        if after > 0 {
            holders.insert(address, after);
        }
        before == 0 || after == 0
    }
}

/// When a message was published, by the replicated clock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Received {
    At(u64),
    /// It was queued before snapshots had the time. This is when this node got it, so nodes may disagree.
    NoLaterThan(u64),
}

impl Default for Received {
    fn default() -> Self {
        Self::NoLaterThan(0)
    }
}

/// A message in any number of queues.
#[derive(Debug)]
pub(crate) struct QueuedMessage {
    memory: Arc<QueueMemory>,
    size_bytes: usize,
    pub(super) received: Received,
    /// It came through a shared subscription.
    pub(super) is_shared: bool,
    pub(super) body: Body,
    /// Set if a `$reader` subscription has queued it.
    pub(super) reader: Option<Arc<ReaderTag>>,
}

impl QueuedMessage {
    pub(super) fn new(
        body: Body,
        received: Received,
        is_shared: bool,
        memory: &Arc<QueueMemory>,
    ) -> Arc<Self> {
        Self::tagged(body, received, is_shared, None, memory)
    }

    pub(super) fn tagged(
        body: Body,
        received: Received,
        is_shared: bool,
        reader: Option<Arc<ReaderTag>>,
        memory: &Arc<QueueMemory>,
    ) -> Arc<Self> {
        if let Some(tag) = &reader {
            // The entries of a page share their tag, but a page may have only one.
            memory.entry_bytes.fetch_add(tag.heap_bytes(), Ordering::Relaxed);
        }
        let size_bytes = body.size_bytes();
        if let Body::Inline(_) = body {
            memory.messages.fetch_add(1, Ordering::Relaxed);
            if memory.is_only_holder(&body, is_shared, 1) {
                memory.held_bytes.fetch_add(size_bytes as u64, Ordering::Relaxed);
                memory.block_bytes.fetch_add(heap::block(size_bytes) as u64, Ordering::Relaxed);
            } else {
                memory.saved_bytes.fetch_add(size_bytes as u64, Ordering::Relaxed);
            }
        } else {
            memory.references.fetch_add(1, Ordering::Relaxed);
        }
        Arc::new(Self { memory: Arc::clone(memory), size_bytes, received, is_shared, body, reader })
    }

    /// Counts an entry that refers to this message.
    #[inline]
    pub(super) fn add_entry(&self, has_extra: bool) {
        self.memory.entry_bytes.fetch_add(entry_bytes(has_extra), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn remove_entry(&self, has_extra: bool) {
        self.memory.entry_bytes.fetch_sub(entry_bytes(has_extra), Ordering::Relaxed);
    }

    /// Bytes of the message, for limits.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(super) fn received_ms(&self) -> u64 {
        let (Received::At(ms) | Received::NoLaterThan(ms)) = self.received;
        ms
    }

    pub(super) fn is_expired(&self, clock_ms: u64) -> bool {
        is_expired(self.body.expires_at_ms(), clock_ms)
    }

    /// The message, unless it is in the store. Those of shared subscriptions never are.
    pub(crate) fn inline(&self) -> Option<&Arc<Message>> {
        match &self.body {
            Body::Inline(message) => Some(message),
            Body::Stored { .. } => None,
        }
    }
}

fn entry_bytes(has_extra: bool) -> u64 {
    ENTRY_BYTES + if has_extra { EXTRA_BYTES } else { 0 }
}

impl Drop for QueuedMessage {
    fn drop(&mut self) {
        if let Some(tag) = &self.reader {
            self.memory.entry_bytes.fetch_sub(tag.heap_bytes(), Ordering::Relaxed);
        }
        if let Body::Inline(_) = self.body {
            self.memory.messages.fetch_sub(1, Ordering::Relaxed);
            if self.memory.is_only_holder(&self.body, self.is_shared, -1) {
                self.memory.held_bytes.fetch_sub(self.size_bytes as u64, Ordering::Relaxed);
                self.memory.block_bytes.fetch_sub(heap::block(self.size_bytes) as u64, Ordering::Relaxed);
            } else {
                self.memory.saved_bytes.fetch_sub(self.size_bytes as u64, Ordering::Relaxed);
            }
        } else {
            self.memory.references.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use mqtt::QoS;
    use smallvec::SmallVec;

    use super::*;
    use crate::Address;
    use crate::queues::Entry;

    #[test]
    fn every_entry_counts_although_its_message_is_shared() {
        let memory = Arc::<QueueMemory>::default();
        let body =
            Body::Stored { address: Address { feed: 1, position: 0 }, size_bytes: 10, expires_at_ms: 0 };
        let message = QueuedMessage::new(body, Received::default(), false, &memory);
        let entries = vec![Entry::new(message, QoS::AtLeastOnce, false, SmallVec::new()); 1_000];
        assert!(memory.footprint_bytes() > size_of_val(&entries[..]) as u64);
        drop(entries);
        assert_eq!(memory.footprint_bytes(), 0);
    }
}
