//! Removes from a queue the stored messages that no node can read.

use std::sync::Arc;

use mqtt::{Message, QoS};

use super::memory::QueuedMessage;
use super::{Entry, Queue, Queues};
use crate::{Body, Gap};

impl Queue {
    /// Returns how many deliveries are lost.
    pub(crate) fn discard(&mut self, gaps: &[Gap], queues: &mut Queues) -> u64 {
        let is_lost = |entry: &Entry| {
            let Body::Stored { address, .. } = entry.queued_message.body else { return false };
            gaps.iter().any(|gap| gap.feed == address.feed && gap.positions.contains(&address.position))
        };
        let mut count = self.take_waiting(is_lost).len() as u64;
        let in_window: Vec<_> = self.window.extract_if(.., |_, entry| is_lost(entry)).collect();
        for (seq, mut entry) in in_window {
            count += u64::from(!entry.received);
            self.bytes -= entry.queued_message.size_bytes();
            self.window_bytes -= entry.queued_message.size_bytes();
            // The client may hold the packet id, and would take a later message with that id for a duplicate. Only a
            // PUBREL releases it, which needs no payload.
            if entry.qos == QoS::ExactlyOnce && (entry.received || seq < self.dup_upto) {
                let (body, received) = (Body::Inline(Arc::new(placeholder())), entry.queued_message.received);
                entry.queued_message = QueuedMessage::new(body, received, false, &queues.memory);
                entry.received = true;
                self.bytes += entry.queued_message.size_bytes();
                self.window_bytes += entry.queued_message.size_bytes();
                self.window.insert(seq, entry);
            }
        }
        let Some(overflow) = &mut self.overflow else { return count };
        let (lost, kept): (Vec<_>, Vec<_>) =
            std::mem::take(&mut overflow.behind).into_iter().partition(|(_, entry)| is_lost(entry));
        let bytes: usize = lost.iter().map(|(_, entry)| entry.queued_message.size_bytes()).sum();
        overflow.behind = kept.into_iter().collect();
        overflow.behind_bytes -= bytes;
        self.bytes -= bytes;
        count + lost.len() as u64 + overflow.cursors.discard(gaps, &mut queues.feeds)
    }
}

fn placeholder() -> Message {
    Message {
        topic: Box::default(),
        payload: Default::default(),
        properties: Box::default(),
        qos: QoS::ExactlyOnce,
        retain: false,
        expires_at_ms: 0,
        publisher: Default::default(),
    }
}
