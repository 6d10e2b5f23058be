//! Queues in snapshots. Messages come first, once each, and entries refer to them by number.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet, hash_map};
use mqtt::QoS;
use serde::{Deserialize, Serialize};

use super::entry::Extra;
use super::memory::{QueuedMessage, Received};
use super::payloads::{FirstItems, Interner, shareable};
use super::withheld::Timer;
use super::{AclDigest, Entry, Queue, Queues};
use crate::backlog::cursors::Cursors;
use crate::{Address, Body, Offset, QueueSeq, ReaderTag};

/// Describes why decoded items are inconsistent.
pub(crate) type Corruption = &'static str;

/// A queued message.
#[derive(Serialize, Deserialize)]
pub(crate) struct MessageItem {
    /// It came through a shared subscription.
    pub is_shared: bool,
    /// `None`: it was queued before the cluster had a message store.
    pub received_ms: Option<u64>,
    pub body: Body,
    #[serde(skip)]
    pub reader: Option<Arc<ReaderTag>>,
    /// The position of an earlier item with the same message. `body` then has only its size.
    #[serde(skip)]
    pub same_as: Option<u32>,
}

impl MessageItem {
    pub(crate) fn new(is_shared: bool, body: Body) -> Self {
        Self { is_shared, received_ms: None, body, reader: None, same_as: None }
    }
}

/// A queue's backlog.
#[derive(Serialize, Deserialize)]
pub(crate) struct OverflowItem {
    pub cursors: Cursors,
    behind: Vec<(Offset, EntryItem)>,
}

/// A session's withheld deliveries.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WithheldItem {
    acl: AclDigest,
    entries: Vec<EntryItem>,
}

/// What release 0.5 added to [`WithheldItem`] and to the entries that were withheld once.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WithholdingItem {
    timer: Timer,
    packet_ids: BTreeSet<u16>,
    /// Of the withheld entries. Empty: all are 0.
    positions: Vec<QueueSeq>,
    marks: Vec<MarkItem>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct MarkItem {
    /// Position in [`Queue::entries`].
    entry: usize,
    withheld_at_s: u32,
    packet_id: Option<u16>,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct EntryItem {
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
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BacklogItem {
    pub dropped: u64,
    pub waiting: Vec<EntryItem>,
    pub overflow: Option<OverflowItem>,
}

#[derive(Default)]
pub(crate) struct QueueEncoder {
    numbers: HashMap<*const QueuedMessage, u32, RandomState>,
    first_items: FirstItems,
}

impl QueueEncoder {
    /// Numbers and writes the messages of `queue` that no earlier queue had. Must precede encoding the queue.
    pub(crate) fn messages(
        &mut self,
        queue: &Queue,
        mut write: impl FnMut(MessageItem) -> io::Result<()>,
    ) -> io::Result<()> {
        for message in queue.entries().map(Entry::message) {
            let next = self.numbers.len() as u32;
            if let hash_map::Entry::Vacant(vacant) = self.numbers.entry(Arc::as_ptr(message)) {
                vacant.insert(next);
                let received_ms = match message.received {
                    Received::At(ms) => Some(ms),
                    Received::NoLaterThan(_) => None,
                };
                let shared = shareable(&message.body, message.is_shared);
                let same_as = shared.and_then(|shared| self.first_items.earlier(shared, next));
                let body = match same_as {
                    Some(_) => Body::Stored {
                        address: Address { feed: 0, position: 0 },
                        size_bytes: message.size_bytes() as u32,
                        expires_at_ms: 0,
                    },
                    None => message.body.clone(),
                };
                write(MessageItem {
                    is_shared: message.is_shared,
                    received_ms,
                    body,
                    reader: message.reader.clone(),
                    same_as,
                })?;
            }
        }
        Ok(())
    }

    pub(crate) fn queue(&self, queue: &Queue) -> QueueItem {
        QueueItem {
            dup_upto: queue.dup_upto,
            sent_upto: queue.next,
            dropped: queue.dropped,
            window: queue.held.window.iter().map(|(seq, entry)| (*seq, self.entry(entry))).collect(),
            waiting: self.waiting(queue),
        }
    }

    pub(crate) fn backlog(&self, queue: &Queue) -> BacklogItem {
        BacklogItem { dropped: queue.dropped, waiting: self.waiting(queue), overflow: self.overflow(queue) }
    }

    pub(crate) fn withheld(&self, queue: &Queue) -> WithheldItem {
        let entries = queue.held.withheld.iter().map(|entry| self.entry(entry)).collect();
        WithheldItem { acl: queue.withheld_under().unwrap_or_default(), entries }
    }

    pub(crate) fn withholding(queue: &Queue) -> WithholdingItem {
        let withheld = &queue.held.withheld;
        let marks = queue.entries().enumerate().filter_map(|(at, entry)| {
            let (withheld_at_s, packet_id) = (entry.withheld_at_s, entry.packet_id());
            (withheld_at_s != 0 || packet_id.is_some()).then_some(MarkItem {
                entry: at,
                withheld_at_s,
                packet_id,
            })
        });
        let has_positions = withheld.positions().any(|seq| seq != 0);
        WithholdingItem {
            timer: withheld.timer,
            packet_ids: withheld.packet_ids.clone(),
            positions: if has_positions { withheld.positions().collect() } else { Vec::new() },
            marks: marks.collect(),
        }
    }

    fn waiting(&self, queue: &Queue) -> Vec<EntryItem> {
        queue.held.waiting.iter().map(|entry| self.entry(entry)).collect()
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
    /// Format 1 repeats a message for every queue.
    payloads: Interner,
}

impl QueueDecoder {
    /// Holds the next message.
    pub(crate) fn message(
        &mut self,
        item: MessageItem,
        queues: &Queues,
        clock_ms: u64,
    ) -> Result<(), Corruption> {
        let MessageItem { is_shared, received_ms, body, reader, same_as } = item;
        let body = match same_as {
            Some(earlier) => self.numbered(earlier)?.body.clone(),
            None => self.payloads.intern(body, is_shared),
        };
        let received = received_ms.map_or(Received::NoLaterThan(clock_ms), Received::At);
        self.messages.push(QueuedMessage::tagged(body, received, is_shared, reader, &queues.memory));
        Ok(())
    }

    fn numbered(&self, number: u32) -> Result<&Arc<QueuedMessage>, Corruption> {
        self.messages.get(number as usize).ok_or("the snapshot refers to a missing message")
    }

    /// Adds its backlog to a decoded queue.
    pub(crate) fn overflow(
        &mut self,
        queue: &mut Queue,
        item: Option<OverflowItem>,
        queues: &mut Queues,
    ) -> Result<(), Corruption> {
        let Some(OverflowItem { mut cursors, behind }) = item else { return Ok(()) };
        if !cursors.restore(&mut queues.feeds) {
            return Err("the snapshot has a cursor outside its feed");
        }
        for (offset, entry) in behind {
            let entry = self.entry(entry)?;
            queue.held.edit(|held| held.push_behind(offset, entry));
        }
        queue.cursors = Some(cursors);
        Ok(())
    }

    /// Adds its withheld deliveries to a decoded queue.
    pub(crate) fn withheld(
        &mut self,
        queue: &mut Queue,
        item: WithheldItem,
        more: WithholdingItem,
    ) -> Result<(), Corruption> {
        if item.entries.is_empty() && more == WithholdingItem::default() {
            return Ok(());
        }
        let WithholdingItem { timer, packet_ids, positions, marks } = more;
        let entries: Vec<Entry> =
            item.entries.into_iter().map(|entry| self.entry(entry)).collect::<Result<_, _>>()?;
        let mut marks = marks.into_iter().peekable();
        queue.held.edit(|held| {
            held.withheld.edit(|withheld| {
                (withheld.acl, withheld.timer, withheld.packet_ids) = (item.acl, timer, packet_ids);
                let positions = positions.into_iter().chain(std::iter::repeat(0));
                positions.zip(entries).for_each(|(seq, entry)| withheld.push(seq, entry));
                // Nothing behind the backlog was ever withheld.
                let all = withheld.iter_mut().chain(held.window.values_mut()).chain(held.waiting.iter_mut());
                for (at, entry) in all.enumerate() {
                    let Some(mark) = marks.next_if(|mark| mark.entry == at) else { continue };
                    entry.withheld_at_s = mark.withheld_at_s;
                    if let Some(packet_id) = mark.packet_id {
                        *entry = entry.with_packet_id(packet_id);
                    }
                }
            });
        });
        marks.next().map_or(Ok(()), |_| Err("the snapshot marks a delivery that does not exist"))
    }

    pub(crate) fn queue(&mut self, item: QueueItem) -> Result<Queue, Corruption> {
        let QueueItem { dup_upto, sent_upto, dropped, window, waiting } = item;
        let mut queue = Queue { dup_upto, next: sent_upto, ..self.waiting(dropped, waiting)? };
        for (seq, entry) in window {
            if queue.held.window.contains_key(&seq) {
                return Err("the snapshot has two deliveries at one position");
            }
            let entry = self.entry(entry)?;
            queue.held.edit(|held| held.put_in_window(seq, entry));
        }
        Ok(queue)
    }

    pub(crate) fn backlog(&mut self, item: BacklogItem, queues: &mut Queues) -> Result<Queue, Corruption> {
        let mut queue = self.waiting(item.dropped, item.waiting)?;
        self.overflow(&mut queue, item.overflow, queues)?;
        Ok(queue)
    }

    fn waiting(&mut self, dropped: u64, waiting: Vec<EntryItem>) -> Result<Queue, Corruption> {
        let mut queue = Queue { dropped, ..Queue::default() };
        for entry in waiting {
            queue.append_waiting(self.entry(entry)?);
        }
        Ok(queue)
    }

    fn entry(&mut self, item: EntryItem) -> Result<Entry, Corruption> {
        let message = Arc::clone(self.numbered(item.message)?);
        let group = item.group.map(|group| Arc::clone(self.groups.get_or_insert(group)));
        let mut entry = Entry::with(
            message,
            item.qos,
            item.retain,
            Extra { ids: item.ids.into(), group, moves: item.moves, packet_id: None },
        );
        entry.received = item.received;
        Ok(entry)
    }
}
