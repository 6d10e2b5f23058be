//! The queue of a persistent session or a shared subscription: incomplete deliveries at QoS 1 and 2.

use mqtt::QoS;
use serde::{Deserialize, Serialize};

use super::held::Held;
use super::{Entry, QueueContext, packet_id_of};
use crate::backlog::cursors::Cursors;
use crate::backlog::feeds::Feeds;
use crate::compact::Sparse;
use crate::limits::{PACKET_IDS, QueueLimits, REPLAY_BELOW, REPLAY_BELOW_BYTES, RESERVED_MAX, WhenFull};
use crate::{Body, QueueSeq, Size};

/// Progress of one delivery to a persistent session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryStep {
    /// QoS 2: the client sent PUBREC; PUBREL may go out.
    Received,
    /// PUBACK, PUBCOMP, or an error acknowledgement: the delivery is over.
    Done,
    /// An error acknowledgement of a shared subscription's message: another member gets it.
    Refused,
}

/// A *window* of deliveries that have a position for sending, followed by messages that *wait* for one, and by a
/// backlog in the store while the consumer is offline or behind.
///
/// A message gets its position, and with it its packet id, only when it is reserved: a waiting message can be
/// dropped or expire without leaving a gap. A reserved one may have been sent, and stays until it is
/// acknowledged. Positions grow. One whose packet id is still in use is skipped, so that a delivery that is
/// never acknowledged blocks no other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    pub(super) held: Sparse<Held>,
    /// The backlog.
    pub(super) cursors: Option<Cursors>,
    /// Where to look for the next position to reserve.
    pub(super) next: QueueSeq,
    /// An earlier owner may have sent positions below this one.
    pub(super) dup_upto: QueueSeq,
    pub(super) dropped: u64,
}

impl Queue {
    /// Position of the oldest incomplete delivery, or of the next one if there is none.
    pub(crate) fn head(&self) -> QueueSeq {
        self.held.window.first_key_value().map_or(self.next, |(seq, _)| *seq)
    }

    /// Positions below this one may be sent.
    pub(crate) fn sent_upto(&self) -> QueueSeq {
        self.next
    }

    /// Incomplete deliveries in memory.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.held.len()
    }

    pub(crate) fn in_memory(&self) -> Size {
        Size { messages: self.len() as u64, bytes: self.held.bytes as u64 }
    }

    /// Messages that can get a position now.
    pub(crate) fn waiting_len(&self) -> usize {
        self.held.waiting.len()
    }

    /// Whether nothing is left, in memory or in the store.
    pub(crate) fn is_drained(&self) -> bool {
        self.len() == 0 && !self.has_backlog()
    }

    /// Whether one more retained message of a new subscription may be appended. Half of the limits is left to
    /// other messages. If there is no room, there are deliveries whose acknowledgement will make some.
    pub(crate) fn has_room_for_retained(&self, limits: &QueueLimits) -> bool {
        let is_low =
            self.len() - self.held.window.len() < REPLAY_BELOW && self.held.bytes < REPLAY_BELOW_BYTES;
        self.len() == 0 || (is_low && !limits.are_exceeded_by(2 * (self.len() + 1), 2 * self.held.bytes))
    }

    /// Appends a message regardless of the limits.
    #[inline]
    pub(crate) fn append(&mut self, entry: Entry, qcx: &QueueContext) {
        if self.has_backlog() {
            self.held.edit(|held| held.push_behind(qcx.next_offset, entry));
        } else {
            self.append_waiting(entry);
        }
    }

    /// As [`Self::append`], but ahead of the backlog.
    pub(crate) fn append_waiting(&mut self, entry: Entry) {
        self.held.edit(|held| held.push_waiting(entry));
    }

    /// Messages lost to the limits.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Appends a message. If the queue is full, either the message is refused (returns false), or the oldest
    /// waiting ones are dropped, as the limits say.
    pub(crate) fn push(&mut self, entry: Entry, qcx: &mut QueueContext) -> bool {
        if !self.accepts(entry.queued_message.size_bytes(), qcx) {
            self.reject(&entry, qcx);
            return false;
        }
        self.append(entry, qcx);
        // With a backlog, each `Advance` enforces the limits.
        if qcx.limits.when_full == WhenFull::DropOldest && !self.has_backlog() {
            self.evict(Size::default(), qcx);
        }
        true
    }

    /// As [`Self::push`], for a message that a shared subscription has assigned to this session. It goes ahead of the
    /// session's own backlog, from where it can still be handed to another member.
    pub(crate) fn push_assigned(&mut self, entry: Entry, qcx: &mut QueueContext) -> bool {
        if !self.has_backlog() {
            return self.push(entry, qcx);
        }
        self.append_waiting(entry);
        true
    }

    /// Drops the oldest waiting messages while the queue and `stored` together exceed the limits. The newest message
    /// stays, so that one larger than the limit gets its turn; so does the window.
    #[inline]
    pub(super) fn evict(&mut self, stored: Size, qcx: &mut QueueContext) {
        while (self.in_memory() + stored).exceeds(qcx.limits.size())
            && (self.len() - self.held.window.len()) as u64 + stored.messages > 1
            && let Some(oldest) = self.take_first()
        {
            self.reject(&oldest, qcx);
        }
        self.check_invariants();
    }

    /// Counts a message that there is no room for.
    pub(crate) fn reject(&mut self, entry: &Entry, qcx: &mut QueueContext) {
        self.dropped += u64::from(qcx.note_dropped(entry));
    }

    /// Whether a message of this size would be accepted. Removes expired ones to make room.
    pub(crate) fn accepts(&mut self, size_bytes: usize, qcx: &mut QueueContext) -> bool {
        if qcx.limits.when_full == WhenFull::DropOldest {
            return true;
        }
        self.drop_expired(qcx);
        // With the store, a publish is refused as a whole before it reaches any queue.
        qcx.has_store || self.has_room(size_bytes, &qcx.limits)
    }

    /// Whether one more message would exceed the limits, once the expired ones at the front are gone.
    pub(crate) fn is_full(&self, size_bytes: usize, feeds: &Feeds, qcx: &QueueContext) -> bool {
        let expired = self.held.waiting.iter().take_while(|entry| entry.is_expired(qcx.clock_ms));
        let left =
            expired.fold(self.total(feeds), |left, entry| left - Size::of(entry.message().size_bytes()));
        // A queue that only waits for the ACL must not hold up publishers.
        left.messages > 0
            && (left + Size::of(size_bytes)).exceeds(qcx.limits.size())
            && !(self.withheld_due_ms().is_some() && self.is_withholding_full(qcx.is_memory_short))
    }

    /// Removes expired messages from the front of the waiting ones.
    pub(crate) fn drop_expired(&mut self, qcx: &mut QueueContext) {
        self.held.edit_if_any(|held| {
            while let Some(oldest) = held.pop_waiting_if(|oldest| oldest.is_expired(qcx.clock_ms)) {
                qcx.note_dropped(&oldest);
            }
        });
    }

    /// Gives positions to waiting messages while fewer than `most` deliveries have one, and removes expired
    /// ones. `most` is less than the number of packet ids. Returns whether there is something new to send.
    ///
    /// What has a position is never dropped, so all of it has to be within the limits; a single message may
    /// be larger.
    pub(crate) fn reserve(&mut self, most: usize, qcx: &mut QueueContext) -> bool {
        let (before, limits, clock_ms) = (self.next, qcx.window_limits, qcx.clock_ms);
        self.held.edit_if_any(|held| {
            while held.window.len() < most {
                let (len, bytes) = (held.window.len(), held.window_bytes);
                let is_id_free = len + held.withheld.packet_ids.len() < PACKET_IDS as usize;
                let fits = |entry: &Entry| {
                    (len == 0 || !limits.are_exceeded_by(len + 1, bytes + entry.queued_message.size_bytes()))
                        && (is_id_free || entry.packet_id().is_some())
                };
                let next = held.pop_waiting_if(|entry| entry.is_expired(clock_ms) || fits(entry));
                let Some(entry) = next else { break };
                if entry.is_expired(clock_ms) {
                    qcx.note_dropped(&entry);
                    continue;
                }
                if let Some(packet_id) = entry.packet_id() {
                    held.withheld.edit(|withheld| withheld.packet_ids.remove(&packet_id));
                    self.next +=
                        (PACKET_IDS + u64::from(packet_id) - u64::from(packet_id_of(self.next))) % PACKET_IDS;
                }
                while is_packet_id_in_use(held, self.next) {
                    self.next += 1;
                }
                held.put_in_window(self.next, entry);
                self.next += 1;
            }
        });
        self.check_invariants();
        self.next > before
    }

    /// There is a new owner: the earlier one may have sent all that is reserved.
    pub(crate) fn claimed(&mut self) {
        self.dup_upto = self.next;
    }

    /// For a queue from a backup. The client may have got other messages since, with the packet ids that come
    /// next, and would take new messages with these ids for duplicates. So this skips the golden section of all IDs:
    /// two restores that each skip half of them would return to the start.
    pub(crate) fn skip_packet_ids(&mut self) {
        self.next += PACKET_IDS * 382 / 1_000;
    }

    /// The owner sent nothing from `sent` on: frees those positions, except those that earlier owners may
    /// have sent.
    pub(crate) fn unreserve(&mut self, sent: QueueSeq) {
        let upto = sent.max(self.dup_upto);
        self.held.edit_if_any(|held| {
            while let Some((&last, entry)) = held.window.last_key_value()
                && last >= upto
                && !entry.received
                && entry.packet_id().is_none()
                && let Some(entry) = held.take_from_window(last)
            {
                held.put_first(entry);
            }
        });
        let free = self.held.window.last_key_value().map_or(0, |(last, _)| last + 1);
        self.next = self.next.min(upto.max(free));
        self.check_invariants();
    }

    /// Records an acknowledgement, and returns the delivery if that completes it. Positions that are complete
    /// or were never reserved are ignored.
    pub(crate) fn progress(&mut self, seq: QueueSeq, step: DeliveryStep) -> Option<Entry> {
        self.held.edit_if_any(|held| match step {
            DeliveryStep::Received => {
                if let Some(entry) = held.window.get_mut(&seq) {
                    entry.received = entry.qos == QoS::ExactlyOnce;
                }
                None
            }
            DeliveryStep::Done | DeliveryStep::Refused => held.take_from_window(seq),
        })
    }

    /// The deliveries of an ended session that another member of a shared subscription may get. QoS 2
    /// messages that may have been sent are not among them [MQTT-4.8.2-5].
    pub(crate) fn into_reassignable(self) -> impl Iterator<Item = Entry> {
        let Held { window, waiting, withheld, .. } = self.held.into_inner();
        let withheld = withheld.into_inner().take_entries().into_iter().map(|(_, entry)| entry);
        let sent = window.into_values().filter(|e| e.qos == QoS::AtLeastOnce);
        withheld.chain(sent).chain(waiting).filter(Entry::is_reassignable)
    }

    /// How many deliveries are lost if the session ends now, and the topic of one. The client has those with a PUBREC.
    pub(crate) fn undelivered(&self, feeds: &Feeds) -> (u64, Option<Box<str>>) {
        let is_lost =
            |e: &&Entry| !e.received && !e.is_revoked() && (e.group().is_none() || e.qos == QoS::ExactlyOnce);
        let unsent = self.held.withheld.iter().chain(self.held.waiting.iter()).chain(self.behind());
        let unsent = unsent.filter(|e| !e.is_reassignable() && !e.received && !e.is_revoked());
        let mut lost = self.held.window.values().filter(is_lost).chain(unsent).peekable();
        let topic = lost.peek().and_then(|entry| entry.topic());
        (lost.count() as u64 + (self.total(feeds) - self.in_memory()).messages, topic)
    }

    /// Whether anything in it came through a shared subscription.
    pub(crate) fn has_reassignable(&self) -> bool {
        self.entries().any(|e| e.group().is_some())
    }

    /// Removes and returns messages of shared subscriptions that were never sent, oldest first: other members
    /// may get them at once.
    pub(crate) fn take_waiting_shared(&mut self) -> Vec<Entry> {
        self.take_waiting(Entry::is_reassignable)
    }

    /// Removes and returns the waiting entries that are `wanted`, oldest first.
    pub(super) fn take_waiting(&mut self, wanted: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let taken = self.held.edit_if_any(|held| held.take_waiting(wanted));
        self.check_invariants();
        taken
    }

    /// Whether a message of this size could be appended without dropping or refusing one.
    pub(crate) fn has_room(&self, size_bytes: usize, limits: &QueueLimits) -> bool {
        self.len() == 0 || !limits.are_exceeded_by(self.len() + 1, self.held.bytes + size_bytes)
    }

    /// Takes the first waiting message.
    pub(crate) fn take_first(&mut self) -> Option<Entry> {
        self.held.edit_if_any(|held| held.pop_waiting_if(|_| true))
    }

    /// Puts an entry back in front of the waiting ones, regardless of the limits.
    pub(crate) fn put_first(&mut self, entry: Entry) {
        self.held.edit(|held| held.put_first(entry));
    }

    pub(super) fn behind(&self) -> impl Iterator<Item = &Entry> {
        self.held.behind.iter().map(|(_, entry)| entry)
    }

    /// All entries in memory, in order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        let Held { withheld, window, waiting, .. } = &*self.held;
        withheld.iter().chain(window.values()).chain(waiting.iter()).chain(self.behind())
    }

    pub(crate) fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.entries().map(|entry| &entry.queued_message.body)
    }

    #[inline]
    fn check_invariants(&self) {
        debug_assert!(self.dup_upto <= self.next, "only reserved positions can have been sent");
        debug_assert!(self.held.window.last_key_value().is_none_or(|(last, _)| *last < self.next));
        debug_assert!(self.held.window.len() <= RESERVED_MAX, "a packet id is always free");
        debug_assert!(self.held.window_bytes <= self.held.bytes);
        debug_assert!(self.has_backlog() || self.held.behind.len() == 0);
        debug_assert!(!self.held.window.is_empty() || self.held.window_bytes == 0);
        debug_assert!(self.len() > self.held.window.len() || self.held.bytes == self.held.window_bytes);
    }
}

/// Whether another delivery uses the packet id of this position, which is beyond the window.
fn is_packet_id_in_use(held: &Held, seq: QueueSeq) -> bool {
    if held.withheld.packet_ids.contains(&packet_id_of(seq)) {
        return true;
    }
    let Some((head, _)) = held.window.first_key_value() else { return false };
    let before = |seq: &QueueSeq| seq.checked_sub(PACKET_IDS).filter(|seq| seq >= head);
    std::iter::successors(before(&seq), before).any(|seq| held.window.contains_key(&seq))
}
