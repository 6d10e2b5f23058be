//! Queues in snapshots. Messages come first, once each, and entries refer to them by number.

use std::io;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet, hash_map};
use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};

use super::Queues;
use super::memory::QueuedMessage;
use super::queue::{Entry, Extra, Queue};
use crate::QueueSeq;
use crate::snapshot::damaged;

/// A queued message.
#[derive(Serialize, Deserialize)]
pub(crate) struct MessageItem {
    /// It came through a shared subscription.
    is_shared: bool,
    pub message: Arc<Message>,
}

#[derive(Serialize, Deserialize)]
struct EntryItem {
    /// Position among the message items.
    message: u32,
    qos: QoS,
    retain: bool,
    received: bool,
    ids: Vec<u32>,
    group: Option<Arc<str>>,
    moves: u8,
}

/// The queue of a session.
#[derive(Serialize, Deserialize)]
pub(crate) struct QueueItem {
    dup_upto: QueueSeq,
    sent_upto: QueueSeq,
    dropped: u64,
    window: Vec<(QueueSeq, EntryItem)>,
    waiting: Vec<EntryItem>,
}

/// The queue of a shared subscription, which reserves no positions.
#[derive(Serialize, Deserialize)]
pub(crate) struct BacklogItem {
    dropped: u64,
    waiting: Vec<EntryItem>,
}

#[derive(Default)]
pub(crate) struct QueueEncoder {
    numbers: HashMap<*const QueuedMessage, u32, RandomState>,
}

impl QueueEncoder {
    /// Numbers and writes the messages of `queue` that no earlier queue had. Must precede encoding the queue.
    pub(crate) fn messages(
        &mut self,
        queue: &Queue,
        mut write: impl FnMut(&MessageItem) -> io::Result<()>,
    ) -> io::Result<()> {
        for message in queue.entries().map(Entry::message) {
            let next = self.numbers.len() as u32;
            if let hash_map::Entry::Vacant(vacant) = self.numbers.entry(Arc::as_ptr(message)) {
                vacant.insert(next);
                write(&MessageItem { is_shared: message.is_shared(), message: message.read()? })?;
            }
        }
        Ok(())
    }

    pub(crate) fn queue(&self, queue: &Queue) -> QueueItem {
        let BacklogItem { dropped, waiting } = self.backlog(queue);
        let window = queue.window.iter().map(|(seq, entry)| (*seq, self.entry(entry))).collect();
        QueueItem { dup_upto: queue.dup_upto, sent_upto: queue.next, dropped, window, waiting }
    }

    pub(crate) fn backlog(&self, queue: &Queue) -> BacklogItem {
        BacklogItem {
            dropped: queue.dropped,
            waiting: queue.waiting.iter().map(|entry| self.entry(entry)).collect(),
        }
    }

    fn entry(&self, entry: &Entry) -> EntryItem {
        EntryItem {
            message: self.numbers[&Arc::as_ptr(entry.message())],
            qos: entry.qos,
            retain: entry.retain,
            received: entry.received,
            ids: entry.ids(),
            group: entry.group().cloned(),
            moves: entry.moves(),
        }
    }
}

#[derive(Default)]
pub(crate) struct QueueDecoder {
    messages: Vec<Arc<QueuedMessage>>,
    /// Interns the filters of shared subscriptions.
    groups: HashSet<Arc<str>, RandomState>,
}

impl QueueDecoder {
    /// Stores the next message. May block, to spill what exceeds the memory limit.
    pub(crate) fn message(&mut self, item: MessageItem, queues: &Queues) {
        let memory = &queues.memory;
        self.messages.push(QueuedMessage::make(item.message, memory, item.is_shared));
        if memory.is_overfull() {
            // If the disk fails, the messages stay in memory.
            let _ = memory.spill(memory.take_surplus());
        }
    }

    pub(crate) fn queue(&mut self, item: QueueItem) -> io::Result<Queue> {
        let QueueItem { dup_upto, sent_upto, dropped, window, waiting } = item;
        let mut queue =
            Queue { dup_upto, next: sent_upto, ..self.backlog(BacklogItem { dropped, waiting })? };
        for (seq, entry) in window {
            queue.window.insert(seq, self.entry(entry)?);
        }
        queue.window_bytes = queue.window.values().map(|entry| entry.message().size_bytes()).sum();
        queue.bytes += queue.window_bytes;
        Ok(queue)
    }

    pub(crate) fn backlog(&mut self, item: BacklogItem) -> io::Result<Queue> {
        let mut queue = Queue { dropped: item.dropped, ..Queue::default() };
        for entry in item.waiting {
            queue.append(self.entry(entry)?);
        }
        Ok(queue)
    }

    fn entry(&mut self, item: EntryItem) -> io::Result<Entry> {
        let message = self.messages.get(item.message as usize).cloned();
        let message =
            message.ok_or_else(|| damaged("the snapshot refers to a message that it does not have"))?;
        let group = item.group.map(|group| Arc::clone(self.groups.get_or_insert(group)));
        let mut entry = Entry::with(
            message,
            item.qos,
            item.retain,
            Extra { ids: item.ids.into(), group, moves: item.moves },
        );
        entry.received = item.received;
        Ok(entry)
    }
}
