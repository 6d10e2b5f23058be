//! The entries of `$reader` subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::memory::{QueuedMessage, Received};
use super::{Entry, Queue, Queues};
use crate::{Body, Filled, READER_PREFIX, ReaderDelivery, ReaderTag};

impl Queues {
    /// A session's entry for a page of a stream.
    pub(crate) fn tagged_entry_of(&self, filled: &Filled, tag: Option<Arc<ReaderTag>>) -> Entry {
        let received = Received::At(filled.received_ms);
        let message = QueuedMessage::tagged(filled.body.clone(), received, false, tag, &self.memory);
        Entry::new(message, filled.qos, filled.retain, filled.ids.as_slice().into())
    }
}

impl Entry {
    pub(super) fn is_cancelled(&self) -> bool {
        self.queued_message.reader.as_ref().is_some_and(|tag| tag.is_cancelled)
    }

    pub(super) fn reader_delivery(&self) -> Option<ReaderDelivery> {
        let tag = self.queued_message.reader.clone()?;
        let offset = match self.queued_message.body {
            Body::Stored { address, .. } => Some(address.position),
            Body::Inline(_) => None,
        };
        Some(ReaderDelivery { tag, offset })
    }
}

impl Queue {
    /// Drops what the `$reader` subscriptions among `filters` have read ahead. The stream still has it, so nothing is
    /// lost. Only the owner knows which entries of the window it has sent, so those are marked for it to skip.
    pub(crate) fn cancel_readers(&mut self, filters: &[Box<str>], queues: &Queues) {
        let of_readers = filters.iter().filter(|filter| filter.starts_with(READER_PREFIX));
        let digests: BTreeSet<u64> = of_readers.map(|filter| ReaderTag::digest_of(filter)).collect();
        if digests.is_empty() {
            return;
        }
        let is_affected = |entry: &Entry| {
            entry
                .queued_message
                .reader
                .as_ref()
                .is_some_and(|tag| !tag.is_cancelled && digests.contains(&tag.digest))
        };
        self.held.edit_if_any(|held| {
            held.take_waiting(is_affected);
            for entry in held.window.values_mut().filter(|entry| is_affected(entry)) {
                let QueuedMessage { body, received, reader, .. } = &*entry.queued_message;
                let tag =
                    reader.as_deref().map(|tag| Arc::new(ReaderTag { is_cancelled: true, ..tag.clone() }));
                entry.queued_message =
                    QueuedMessage::tagged(body.clone(), *received, false, tag, &queues.memory);
            }
            held.remove_behind(is_affected);
            held.remove_withheld(is_affected);
        });
    }
}
