//! Removes from a queue the messages that no node can read, or that were erased or purged.

use std::sync::Arc;

use mqtt::{Message, QoS};

use super::memory::QueuedMessage;
use super::{Entry, Queue, Queues};
use crate::{Address, BY_TOPIC, Body, Gap};

/// A revoked entry has expired, so it is dropped if it returns to the waiting ones.
const REVOKED_EXPIRY_MS: u64 = 1;

impl Queue {
    /// Returns how many deliveries are lost.
    pub(crate) fn discard(&mut self, gaps: &[Gap], queues: &mut Queues) -> u64 {
        let is_lost = |entry: &Entry| {
            let Body::Stored { address, .. } = entry.queued_message.body else { return false };
            gaps.iter().any(|gap| gap.feed == address.feed && gap.positions.contains(&address.position))
        };
        let in_memory = self.held.edit_if_any(|held| {
            let mut count = held.take_waiting(is_lost).len() as u64 + held.remove_withheld(is_lost);
            for (seq, mut entry) in held.extract_from_window(is_lost) {
                count += u64::from(!entry.received);
                // The client may hold the packet id, and would take a later message with that id for a duplicate. Only a
                // PUBREL releases it, which needs no payload.
                if entry.qos == QoS::ExactlyOnce
                    && (entry.received || entry.may_have_been_sent(seq, self.dup_upto))
                {
                    let (body, received) =
                        (Body::Inline(Arc::new(placeholder())), entry.queued_message.received);
                    entry.queued_message = QueuedMessage::new(body, received, false, &queues.memory);
                    entry.received = true;
                    held.put_in_window(seq, entry);
                }
            }
            count + held.remove_behind(is_lost)
        });
        in_memory + self.cursors.as_mut().map_or(0, |cursors| cursors.discard(gaps, &mut queues.feeds))
    }

    /// Drops the stored messages that `is_erased`, and returns how many deliveries are lost.
    ///
    /// The client may hold the packet id of an entry in the window. Such an entry stays without its message, until the
    /// client completes it or the owner finds that it need not (see [`Self::page`]).
    pub(crate) fn revoke(
        &mut self,
        is_erased: impl Fn(Address) -> bool,
        is_online: bool,
        queues: &Queues,
    ) -> u64 {
        let is_lost = |entry: &Entry| matches!(entry.queued_message.body, Body::Stored { address, .. } if is_erased(address));
        self.revoke_entries(is_lost, is_online, queues)
    }

    /// As [`Self::revoke`], for all messages except those that belong to a shared subscription or a stream.
    pub(crate) fn purge(&mut self, is_online: bool, queues: &mut Queues) -> u64 {
        let is_lost = |entry: &Entry| {
            let QueuedMessage { body, reader, .. } = &*entry.queued_message;
            let is_of_stream = reader.is_some()
                || matches!(body, Body::Stored { address, .. } if address.feed & BY_TOPIC != 0);
            !is_of_stream && entry.group().is_none() && !entry.is_revoked()
        };
        let mut count = self.revoke_entries(is_lost, is_online, queues);
        if let Some(cursors) = &mut self.cursors {
            count += cursors.pending(&queues.feeds).messages;
            let moves: Vec<_> = (0..).zip(cursors.spans(&queues.feeds).map(|span| span.end)).collect();
            cursors.advance(&moves, &mut queues.feeds);
        }
        count
    }

    fn revoke_entries(
        &mut self,
        is_lost: impl Fn(&Entry) -> bool + Copy,
        is_online: bool,
        queues: &Queues,
    ) -> u64 {
        self.held.edit_if_any(|held| {
            let mut count = held.take_waiting(is_lost).len() as u64 + held.remove_behind(is_lost);
            count += held.remove_withheld(is_lost);
            for (seq, mut entry) in held.extract_from_window(is_lost) {
                count += u64::from(!entry.received);
                if is_online || entry.qos == QoS::ExactlyOnce {
                    let body =
                        Body::Inline(Arc::new(Message { expires_at_ms: REVOKED_EXPIRY_MS, ..placeholder() }));
                    entry.queued_message =
                        QueuedMessage::new(body, entry.queued_message.received, false, &queues.memory);
                    held.put_in_window(seq, entry);
                }
            }
            count
        })
    }
}

impl Entry {
    /// Whether [`Queue::revoke`] has removed its message, and counted it as dropped. No real message has an empty topic.
    pub(super) fn is_revoked(&self) -> bool {
        let message = self.queued_message.inline();
        message
            .is_some_and(|message| message.expires_at_ms == REVOKED_EXPIRY_MS && message.topic().is_empty())
    }
}

pub(super) fn placeholder() -> Message {
    Message {
        content: mqtt::Content::new("", &[], &[], ""),
        qos: QoS::ExactlyOnce,
        retain: false,
        expires_at_ms: 0,
    }
}
