//! Message queues of persistent sessions and of shared subscriptions.
//!
//! Only this module knows how entries and payloads are held. A consumer has a [`Queue`] of opaque [`Entry`]s, and
//! [`Queues`] stores each payload once, however many queues refer to it.

mod cow_queue;
mod memory;
mod queue;
mod snapshot;

use std::sync::Arc;

use mqtt::Message;

pub use memory::{QueueMemory, QueuedMessage, SpillStore, SpilledMessage};
pub(crate) use queue::{Entry, Queue};
pub use queue::{Pending, StoredPage};
pub(crate) use snapshot::{BacklogItem, MessageItem, QueueDecoder, QueueEncoder, QueueItem};

/// The store of all queued messages of this node.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    memory: Arc<QueueMemory>,
}

impl Queues {
    pub(crate) fn new(memory: Arc<QueueMemory>) -> Self {
        Self { memory }
    }

    /// Stores a message for the entries that will refer to it.
    pub(crate) fn store(&self, message: &Arc<Message>) -> Arc<QueuedMessage> {
        QueuedMessage::new(Arc::clone(message), &self.memory)
    }

    /// As [`Self::store`], for a shared subscription: the [head](QueuedMessage::head) stays in memory.
    pub(crate) fn store_shared(&self, message: &Arc<Message>) -> Arc<QueuedMessage> {
        QueuedMessage::make(Arc::clone(message), &self.memory, true)
    }

    /// Updates the replicated clock, from which new messages take their arrival time.
    pub(crate) fn set_clock(&self, clock_ms: u64) {
        self.memory.set_clock(clock_ms);
    }

    #[cfg(test)]
    pub(crate) fn dropped(&self) -> u64 {
        self.memory.dropped()
    }
}

pub(crate) fn is_expired(expires_at_ms: u64, clock_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= clock_ms
}
