//! Message queues of persistent sessions and of shared subscriptions.
//!
//! Only this module knows how entries and payloads are held. A consumer has a [`Queue`] of opaque [`Entry`]s. What does
//! not fit in memory is in the feeds of [`crate::backlog`].

mod context;
mod cow_queue;
mod discard;
mod entry;
mod held;
mod memory;
mod overflow;
mod page;
mod payloads;
mod queue;
mod readers;
mod snapshot;
mod spill;
mod withheld;

use std::sync::Arc;

use mqtt::Message;

use self::memory::Received;
use self::payloads::Interner;
use crate::backlog::feeds::Feeds;
use crate::{Body, Cluster};

pub(crate) use context::QueueContext;
pub(crate) use entry::Entry;
pub use memory::QueueMemory;
pub(crate) use memory::QueuedMessage;
pub use page::{DeliveryPage, Loaded, Pending, QueuedDelivery};
pub use queue::DeliveryStep;
pub(crate) use queue::Queue;
pub(crate) use snapshot::{
    BacklogItem, Corruption, MessageItem, OverflowItem, QueueDecoder, QueueEncoder, QueueItem, WithheldItem,
    WithholdingItem,
};
pub(crate) use spill::Spill;
pub use withheld::{AclDigest, packet_id_of};

/// What all queues share.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    pub feeds: Feeds,
    memory: Arc<QueueMemory>,
    payloads: Interner,
    /// The time of a message that arrives now.
    now: Received,
}

impl Queues {
    pub(crate) fn new(memory: Arc<QueueMemory>) -> Self {
        Self { memory, ..Self::default() }
    }

    /// Holds a message in memory for the entries that will refer to it.
    pub(crate) fn hold(&self, message: &Arc<Message>) -> Arc<QueuedMessage> {
        QueuedMessage::new(Body::Inline(Arc::clone(message)), self.now, false, &self.memory)
    }

    /// As [`Self::hold`], for a shared subscription.
    pub(crate) fn hold_shared(&self, message: &Arc<Message>) -> Arc<QueuedMessage> {
        QueuedMessage::new(Body::Inline(Arc::clone(message)), self.now, true, &self.memory)
    }

    /// Call this when the replicated clock or the feature level has changed.
    pub(crate) fn set_clock(&mut self, cluster: &Cluster) {
        let clock_ms = cluster.clock_ms();
        self.now = if cluster.has_store() { Received::At(clock_ms) } else { Received::NoLaterThan(clock_ms) };
    }
}
