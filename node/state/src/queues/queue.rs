//! The queue of a persistent session: incomplete deliveries at QoS 1 and 2.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::QoS;
use smallvec::SmallVec;

use super::cow_queue::CowQueue;
use super::memory::QueuedMessage;
use crate::limits::{
    LOAD_BYTES, PACKET_IDS, QueueLimits, REPLAY_BELOW, REPLAY_BELOW_BYTES, RESERVED_MAX, WhenFull,
};
use crate::{DeliveryStep, QueueSeq, Stored};

/// One delivery.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(super) queued_message: Arc<QueuedMessage>,
    /// Rarely used fields, kept apart to make entries small.
    extra: Option<Arc<Extra>>,
    /// Effective QoS, 1 or 2.
    pub(super) qos: QoS,
    pub(super) retain: bool,
    /// QoS 2: PUBREC is recorded.
    pub(super) received: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extra {
    /// Subscription identifiers.
    pub ids: SmallVec<[u32; 4]>,
    /// The shared subscription (whole filter) that it came through.
    pub group: Option<Arc<str>>,
    /// How many members of it refused the message.
    pub moves: u8,
}

impl Entry {
    /// A delivery for ordinary subscriptions with these identifiers.
    #[inline]
    pub(crate) fn new(
        queued_message: Arc<QueuedMessage>,
        qos: QoS,
        retain: bool,
        ids: SmallVec<[u32; 4]>,
    ) -> Self {
        Self::with(queued_message, qos, retain, Extra { ids, ..Extra::default() })
    }

    /// A delivery through the shared subscription `group`, which `moves` members have refused. `id` 0: no identifier.
    pub(crate) fn shared(
        queued_message: &Arc<QueuedMessage>,
        qos: QoS,
        retain: bool,
        id: u32,
        group: &Arc<str>,
        moves: u8,
    ) -> Self {
        let ids = std::iter::once(id).filter(|id| *id != 0).collect();
        Self::with(
            Arc::clone(queued_message),
            qos,
            retain,
            Extra { ids, group: Some(Arc::clone(group)), moves },
        )
    }

    pub(super) fn with(queued_message: Arc<QueuedMessage>, qos: QoS, retain: bool, extra: Extra) -> Self {
        let extra = (extra != Extra::default()).then(|| Arc::new(extra));
        Self { queued_message, extra, qos, retain, received: false }
    }

    pub(crate) fn message(&self) -> &Arc<QueuedMessage> {
        &self.queued_message
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        self.extra.as_ref().map_or_else(Vec::new, |extra| extra.ids.to_vec())
    }

    pub(crate) fn is_expired(&self, clock_ms: u64) -> bool {
        self.queued_message.is_expired(clock_ms)
    }

    pub(crate) fn group(&self) -> Option<&Arc<str>> {
        self.extra.as_ref()?.group.as_ref()
    }

    pub(crate) fn moves(&self) -> u8 {
        self.extra.as_ref().map_or(0, |extra| extra.moves)
    }
}

/// A page of a queue for its owner.
#[derive(Clone, Debug, Default)]
pub struct StoredPage {
    /// In sequence; finished positions and `expired` ones are left out.
    pub items: Vec<Stored>,
    /// Positions whose message expired before this owner sent it. The owner must not send them
    /// and reports them as `Done`, which frees the positions.
    pub expired: Vec<QueueSeq>,
    /// Spilled messages that must be loaded before the queue can be read at `next`.
    pub spilled: Vec<Arc<QueuedMessage>>,
    /// Where to continue reading.
    pub next: QueueSeq,
}

/// An incomplete delivery at QoS 1 or 2 to a persistent session.
#[derive(Clone, Debug)]
pub struct Pending {
    /// For a message without a position, the one that it will get if nothing overtakes it.
    pub position: QueueSeq,
    /// It has its position, and may have been sent.
    pub reserved: bool,
    /// An earlier connection may have sent it.
    pub dup: bool,
    pub qos: QoS,
    pub queued_message: Arc<QueuedMessage>,
}

/// A *window* of deliveries that have a position for sending, followed by messages that *wait* for one.
///
/// A message gets its position, and with it its packet id, only when it is reserved: a waiting message can be
/// dropped or expire without leaving a gap. A reserved one may have been sent, and stays until it is
/// acknowledged. Positions grow. One whose packet id is still in use is skipped, so that a delivery that is
/// never acknowledged blocks no other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    /// Reserved and incomplete.
    pub(super) window: BTreeMap<QueueSeq, Entry>,
    /// Where to look for the next position to reserve.
    pub(super) next: QueueSeq,
    pub(super) waiting: CowQueue<Entry>,
    /// An earlier owner may have sent positions below this one.
    pub(super) dup_upto: QueueSeq,
    pub(super) bytes: usize,
    /// The part of `bytes` that is in the window.
    pub(super) window_bytes: usize,
    pub(super) dropped: u64,
}

impl Queue {
    /// Position of the oldest incomplete delivery, or of the next one if there is none.
    pub(crate) fn head(&self) -> QueueSeq {
        self.window.first_key_value().map_or(self.next, |(seq, _)| *seq)
    }

    /// Positions below this one may be sent.
    pub(crate) fn sent_upto(&self) -> QueueSeq {
        self.next
    }

    /// Incomplete deliveries.
    pub(crate) fn len(&self) -> usize {
        self.window.len() + self.waiting.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether one more retained message of a new subscription may be appended. Half of the limits is left to
    /// other messages. If there is no room, there are deliveries whose acknowledgement will make some.
    pub(crate) fn has_room_for_retained(&self, limits: &QueueLimits) -> bool {
        let is_low = self.waiting.len() < REPLAY_BELOW && self.bytes < REPLAY_BELOW_BYTES;
        self.len() == 0 || (is_low && !limits.are_exceeded_by(2 * (self.len() + 1), 2 * self.bytes))
    }

    /// Appends a message regardless of the limits.
    pub(crate) fn append(&mut self, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.waiting.push_back(entry);
    }

    /// Messages lost to the limits.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Appends a message. If the queue is full, either the message is refused (returns false), or the oldest
    /// waiting ones are dropped, as `limits` say. The new message itself is never dropped, so that one larger
    /// than the limit gets its turn; nor is anything in the window.
    pub(crate) fn push(&mut self, entry: Entry, limits: &QueueLimits, clock_ms: u64) -> bool {
        if !self.accepts(entry.queued_message.size_bytes(), limits, clock_ms) {
            self.note_dropped(&entry);
            return false;
        }
        self.append(entry);
        while self.waiting.len() > 1 && limits.are_exceeded_by(self.len(), self.bytes) {
            let Some(oldest) = self.waiting.pop_front() else { break };
            self.bytes -= oldest.queued_message.size_bytes();
            if !oldest.is_expired(clock_ms) {
                self.note_dropped(&oldest);
            }
        }
        self.check_invariants();
        true
    }

    fn note_dropped(&mut self, entry: &Entry) {
        self.dropped += 1;
        entry.queued_message.note_dropped();
    }

    /// Whether a message of this size would be accepted. Removes expired ones to make room.
    pub(crate) fn accepts(&mut self, size_bytes: usize, limits: &QueueLimits, clock_ms: u64) -> bool {
        if limits.when_full == WhenFull::DropOldest {
            return true;
        }
        self.drop_expired(clock_ms);
        self.has_room(size_bytes, limits)
    }

    /// Removes expired messages from the front of those that wait.
    fn drop_expired(&mut self, clock_ms: u64) {
        while let Some(oldest) = self.waiting.pop_front_if(|oldest| oldest.is_expired(clock_ms)) {
            self.bytes -= oldest.queued_message.size_bytes();
        }
    }

    /// Gives positions to waiting messages while fewer than `most` deliveries have one, and removes expired
    /// ones. `most` is less than the number of packet ids. Returns whether there is something new to send.
    ///
    /// What has a position is never dropped, so all of it has to be within the `limits`; a single message may
    /// be larger.
    pub(crate) fn reserve(&mut self, most: usize, limits: &QueueLimits, clock_ms: u64) -> bool {
        let before = self.next;
        while self.window.len() < most {
            let fits = |entry: &Entry| {
                let bytes = self.window_bytes + entry.queued_message.size_bytes();
                self.window.is_empty() || !limits.are_exceeded_by(self.window.len() + 1, bytes)
            };
            let next = self.waiting.pop_front_if(|entry| entry.is_expired(clock_ms) || fits(entry));
            let Some(entry) = next else { break };
            if entry.is_expired(clock_ms) {
                self.bytes -= entry.queued_message.size_bytes();
                continue;
            }
            while self.is_packet_id_in_use(self.next) {
                self.next += 1;
            }
            self.window_bytes += entry.queued_message.size_bytes();
            self.window.insert(self.next, entry);
            self.next += 1;
        }
        self.check_invariants();
        self.next > before
    }

    /// Whether a delivery in the window uses the packet id of this position, which is beyond all of them.
    fn is_packet_id_in_use(&self, seq: QueueSeq) -> bool {
        let before = |seq: &QueueSeq| seq.checked_sub(PACKET_IDS).filter(|seq| *seq >= self.head());
        std::iter::successors(before(&seq), before).any(|seq| self.window.contains_key(&seq))
    }

    /// There is a new owner: the earlier one may have sent all that is reserved.
    pub(crate) fn claimed(&mut self) {
        self.dup_upto = self.next;
    }

    /// For a queue from a backup. The client may have got other messages since, with the packet ids that come
    /// next, and would take new messages with these ids for duplicates. So half of all ids are skipped.
    pub(crate) fn skip_packet_ids(&mut self) {
        self.next += PACKET_IDS / 2;
    }

    /// The owner sent nothing from `sent` on: frees those positions, except those that earlier owners may
    /// have sent.
    pub(crate) fn unreserve(&mut self, sent: QueueSeq) {
        let upto = sent.max(self.dup_upto);
        while let Some(last) = self.window.last_entry() {
            if *last.key() < upto || last.get().received {
                break;
            }
            let entry = last.remove();
            self.window_bytes -= entry.queued_message.size_bytes();
            self.waiting.push_front(entry);
        }
        let free = self.window.last_key_value().map_or(0, |(last, _)| last + 1);
        self.next = self.next.min(upto.max(free));
        self.check_invariants();
    }

    /// Records an acknowledgement, and returns the delivery if that completes it. Positions that are complete
    /// or were never reserved are ignored.
    pub(crate) fn progress(&mut self, seq: QueueSeq, step: DeliveryStep) -> Option<Entry> {
        match step {
            DeliveryStep::Received => {
                if let Some(entry) = self.window.get_mut(&seq) {
                    entry.received = entry.qos == QoS::ExactlyOnce;
                }
                None
            }
            DeliveryStep::Done | DeliveryStep::Refused => {
                let over = self.window.remove(&seq);
                if let Some(entry) = &over {
                    self.bytes -= entry.queued_message.size_bytes();
                    self.window_bytes -= entry.queued_message.size_bytes();
                }
                over
            }
        }
    }

    /// Up to `max` deliveries from position `from` on.
    pub(crate) fn page(&self, from: QueueSeq, max: usize, clock_ms: u64) -> StoredPage {
        let mut page = StoredPage { next: from.max(self.next), ..StoredPage::default() };
        for (seq, entry) in self.window.range(from..) {
            if page.items.len() + page.expired.len() >= max {
                page.next = *seq;
                break;
            }
            let dup = *seq < self.dup_upto;
            if !dup && !entry.received && entry.is_expired(clock_ms) {
                page.expired.push(*seq);
                continue;
            }
            let Some(message) = entry.queued_message.here() else {
                page.next = *seq;
                page.spilled = self.spilled_from(*seq, max);
                break;
            };
            page.items.push(Stored {
                seq: *seq,
                message,
                qos: entry.qos,
                retain: entry.retain,
                subscription_ids: entry.ids(),
                dup,
                received: entry.received,
            });
        }
        page
    }

    /// The next spilled messages from position `from` on, to be loaded.
    fn spilled_from(&self, from: QueueSeq, max: usize) -> Vec<Arc<QueuedMessage>> {
        let (mut spilled, mut bytes) = (Vec::new(), 0);
        for (_, entry) in self.window.range(from..).take(max) {
            if !spilled.is_empty() && bytes + entry.queued_message.size_bytes() > LOAD_BYTES {
                break;
            }
            if !entry.queued_message.is_in_memory() {
                bytes += entry.queued_message.size_bytes();
                spilled.push(Arc::clone(&entry.queued_message));
            }
        }
        spilled
    }

    /// The deliveries of an ended session that another member of a shared subscription may get. QoS 2
    /// messages that may have been sent are not among them [MQTT-4.8.2-5].
    pub(crate) fn into_reassignable(self) -> impl Iterator<Item = Entry> {
        let sent = self.window.into_values().filter(|e| e.qos == QoS::AtLeastOnce);
        sent.chain(self.waiting).filter(|e| e.group().is_some())
    }

    /// Whether anything in it came through a shared subscription.
    pub(crate) fn has_reassignable(&self) -> bool {
        self.entries().any(|e| e.group().is_some())
    }

    /// Removes and returns messages of shared subscriptions that were never sent, oldest first: other members
    /// may get them at once.
    pub(crate) fn take_waiting_shared(&mut self) -> Vec<Entry> {
        if self.waiting.iter().all(|entry| entry.group().is_none()) {
            return Vec::new();
        }
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (shared, own): (Vec<_>, Vec<_>) = waiting.partition(|entry| entry.group().is_some());
        self.waiting = own.into_iter().collect();
        self.bytes -= shared.iter().map(|entry| entry.queued_message.size_bytes()).sum::<usize>();
        self.check_invariants();
        shared
    }

    /// Whether a message of this size could be appended without dropping or refusing one.
    pub(crate) fn has_room(&self, size_bytes: usize, limits: &QueueLimits) -> bool {
        self.len() == 0 || !limits.are_exceeded_by(self.len() + 1, self.bytes + size_bytes)
    }

    /// Takes the first waiting message.
    pub(crate) fn take_first(&mut self) -> Option<Entry> {
        let entry = self.waiting.pop_front()?;
        self.bytes -= entry.queued_message.size_bytes();
        Some(entry)
    }

    /// Puts an entry back in front of the waiting ones, regardless of the limits.
    pub(crate) fn put_first(&mut self, entry: Entry) {
        self.bytes += entry.queued_message.size_bytes();
        self.waiting.push_front(entry);
    }

    /// Incomplete deliveries from a position on, for listings.
    pub(crate) fn pending(&self, from: QueueSeq) -> impl Iterator<Item = Pending> {
        let reserved = self.window.range(from..).map(|(seq, entry)| (*seq, entry));
        let skipped = usize::try_from(from.saturating_sub(self.next)).unwrap_or(usize::MAX);
        let waiting = (self.next..).zip(self.waiting.iter()).skip(skipped);
        reserved.chain(waiting).map(|(position, entry)| Pending {
            position,
            reserved: position < self.next,
            dup: position < self.dup_upto,
            qos: entry.qos,
            queued_message: Arc::clone(&entry.queued_message),
        })
    }

    /// The window, then the waiting messages.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.window.values().chain(self.waiting.iter())
    }

    #[inline]
    fn check_invariants(&self) {
        debug_assert!(self.dup_upto <= self.next, "only reserved positions can have been sent");
        debug_assert!(self.window.last_key_value().is_none_or(|(last, _)| *last < self.next));
        debug_assert!(self.window.len() <= RESERVED_MAX, "a packet id is always free");
        debug_assert!(self.window_bytes <= self.bytes);
        debug_assert!(!self.window.is_empty() || self.window_bytes == 0);
        debug_assert!(self.waiting.len() > 0 || self.bytes == self.window_bytes);
    }
}
