//! Queues in snapshots. Messages come first, once each, and entries refer to them by number.

use std::io;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet, hash_map};
use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};

use super::entry::Extra;
use super::memory::{QueuedMessage, Received};
use super::{Entry, Queue, Queues};
use crate::backlog::cursors::Cursors;
use crate::snapshot::damaged;
use crate::{Body, Offset, QueueSeq, ReaderTag};

/// A queued message of a cluster without a message store.
#[derive(Serialize, Deserialize)]
pub(crate) struct MessageItem {
    /// It came through a shared subscription.
    is_shared: bool,
    pub message: Arc<Message>,
}

/// A queued message.
#[derive(Serialize, Deserialize)]
pub(crate) struct TimedMessageItem {
    is_shared: bool,
    /// `None`: it was queued at an earlier feature level.
    received_ms: Option<u64>,
    pub body: Body,
    /// It follows the item, in a record of another kind.
    #[serde(skip)]
    pub reader: Option<Arc<ReaderTag>>,
}

impl From<MessageItem> for TimedMessageItem {
    fn from(MessageItem { is_shared, message }: MessageItem) -> Self {
        Self { is_shared, received_ms: None, body: Body::Inline(message), reader: None }
    }
}

impl TryFrom<TimedMessageItem> for MessageItem {
    type Error = io::Error;

    fn try_from(item: TimedMessageItem) -> io::Result<Self> {
        match item.body {
            Body::Inline(message) => Ok(Self { is_shared: item.is_shared, message }),
            Body::Stored { .. } => Err(io::Error::other("a stored message below the store's feature level")),
        }
    }
}

/// A queue's backlog.
#[derive(Serialize, Deserialize)]
pub(crate) struct OverflowItem {
    pub cursors: Cursors,
    behind: Vec<(Offset, EntryItem)>,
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
        mut write: impl FnMut(TimedMessageItem) -> io::Result<()>,
    ) -> io::Result<()> {
        for message in queue.entries().map(Entry::message) {
            let next = self.numbers.len() as u32;
            if let hash_map::Entry::Vacant(vacant) = self.numbers.entry(Arc::as_ptr(message)) {
                vacant.insert(next);
                let received_ms = match message.received {
                    Received::At(ms) => Some(ms),
                    Received::NoLaterThan(_) => None,
                };
                write(TimedMessageItem {
                    is_shared: message.is_shared,
                    received_ms,
                    body: message.body.clone(),
                    reader: message.reader.clone(),
                })?;
            }
        }
        Ok(())
    }

    pub(crate) fn queue(&self, queue: &Queue) -> QueueItem {
        let BacklogItem { dropped, waiting } = self.backlog(queue);
        let window = queue.held.window.iter().map(|(seq, entry)| (*seq, self.entry(entry))).collect();
        QueueItem { dup_upto: queue.dup_upto, sent_upto: queue.next, dropped, window, waiting }
    }

    pub(crate) fn backlog(&self, queue: &Queue) -> BacklogItem {
        BacklogItem {
            dropped: queue.dropped,
            waiting: queue.held.waiting.iter().map(|entry| self.entry(entry)).collect(),
        }
    }

    pub(crate) fn overflow(&self, queue: &Queue) -> Option<OverflowItem> {
        let cursors = queue.cursors()?;
        let behind = queue.held.behind.iter().map(|(offset, entry)| (*offset, self.entry(entry))).collect();
        Some(OverflowItem { cursors: cursors.clone(), behind })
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
    /// Holds the next message.
    pub(crate) fn message(&mut self, item: TimedMessageItem, queues: &Queues, clock_ms: u64) {
        let received = item.received_ms.map_or(Received::NoLaterThan(clock_ms), Received::At);
        self.messages.push(QueuedMessage::tagged(
            item.body,
            received,
            item.is_shared,
            item.reader,
            &queues.memory,
        ));
    }

    /// Adds its backlog to a decoded queue.
    pub(crate) fn overflow(
        &mut self,
        queue: &mut Queue,
        item: Option<OverflowItem>,
        queues: &mut Queues,
    ) -> io::Result<()> {
        let Some(OverflowItem { mut cursors, behind }) = item else { return Ok(()) };
        if !cursors.restore(&mut queues.feeds) {
            return Err(damaged("the snapshot has a cursor outside its feed"));
        }
        for (offset, entry) in behind {
            let entry = self.entry(entry)?;
            queue.held.edit(|held| held.push_behind(offset, entry));
        }
        queue.cursors = Some(cursors);
        Ok(())
    }

    pub(crate) fn queue(&mut self, item: QueueItem) -> io::Result<Queue> {
        let QueueItem { dup_upto, sent_upto, dropped, window, waiting } = item;
        let mut queue =
            Queue { dup_upto, next: sent_upto, ..self.backlog(BacklogItem { dropped, waiting })? };
        for (seq, entry) in window {
            if queue.held.window.contains_key(&seq) {
                return Err(damaged("the snapshot has two deliveries at one position"));
            }
            let entry = self.entry(entry)?;
            queue.held.edit(|held| held.put_in_window(seq, entry));
        }
        Ok(queue)
    }

    pub(crate) fn backlog(&mut self, item: BacklogItem) -> io::Result<Queue> {
        let mut queue = Queue { dropped: item.dropped, ..Queue::default() };
        for entry in item.waiting {
            queue.append_waiting(self.entry(entry)?);
        }
        Ok(queue)
    }

    fn entry(&mut self, item: EntryItem) -> io::Result<Entry> {
        let message = self.messages.get(item.message as usize).cloned();
        let message = message.ok_or_else(|| damaged("the snapshot refers to a missing message"))?;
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
