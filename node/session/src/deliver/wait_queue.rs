//! The QoS 1 and 2 deliveries of a clean session that wait for room.

use std::collections::VecDeque;
use std::sync::Arc;

use mqtt::{Publication, QoS};

use super::{Delivery, GroupDelivery, SharedMessage};
use crate::Limits;

/// Everything about a delivery except its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Options {
    subscription_ids: Box<[u32]>,
    pub share: Option<GroupDelivery>,
    pub qos: QoS,
    retain: bool,
}

impl Options {
    pub fn delivery<'a>(&'a self, publication: &'a Publication<'a>) -> Delivery<'a> {
        let &Self { ref subscription_ids, share, qos, retain } = self;
        Delivery { publication, qos, retain, subscription_ids, share }
    }
}

/// Consecutive deliveries with the same options.
#[derive(Debug)]
struct Run {
    options: Options,
    len: usize,
}

/// A FIFO whose options are run-length encoded, so that a delivery usually costs one pointer. In a fan-out of small
/// messages, the slots of all queues would otherwise outweigh the messages.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    messages: VecDeque<Arc<SharedMessage>>,
    runs: VecDeque<Run>,
    bytes: usize,
}

/// What a message of this size counts toward the queue's limit.
fn limited_bytes(message_bytes: usize) -> usize {
    size_of::<Arc<SharedMessage>>() + size_of::<Run>() + message_bytes
}

impl WaitQueue {
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The queue's memory without the messages, which have their own charge.
    pub fn allocated_bytes(&self) -> usize {
        self.messages.capacity() * size_of::<Arc<SharedMessage>>() + self.runs.capacity() * size_of::<Run>()
    }

    /// Whether the limits allow one more message of this size.
    pub fn has_room(&self, message_bytes: usize, limits: &Limits) -> bool {
        self.len() < limits.queue_max as usize
            && (self.bytes + limited_bytes(message_bytes) <= limits.queue_max_bytes as usize
                || self.is_empty())
    }

    pub fn push(&mut self, delivery: &Delivery<'_>, shared: Arc<SharedMessage>) {
        let &Delivery { qos, retain, subscription_ids, share, .. } = delivery;
        let options = Options { subscription_ids: subscription_ids.into(), share, qos, retain };
        match self.runs.back_mut() {
            Some(run) if run.options == options => run.len += 1,
            _ => self.runs.push_back(Run { options, len: 1 }),
        }
        self.bytes += limited_bytes(shared.message.size_bytes());
        self.messages.push_back(shared);
    }

    pub fn front(&self) -> Option<(&Arc<SharedMessage>, &Options)> {
        Some((self.messages.front()?, &self.runs.front()?.options))
    }

    pub fn remove_front(&mut self) {
        let Some(shared) = self.messages.pop_front() else { return };
        self.bytes -= limited_bytes(shared.message.size_bytes());
        self.runs[0].len -= 1;
        if self.runs[0].len == 0 {
            self.runs.pop_front();
        }
    }

    /// The deliveries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<SharedMessage>, &Options)> {
        self.messages.iter().zip(self.runs.iter().flat_map(|run| std::iter::repeat_n(&run.options, run.len)))
    }
}
