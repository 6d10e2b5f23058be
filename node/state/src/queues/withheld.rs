//! Deliveries that the ACL denies, set aside until it changes.
//!
//! Only the session's owner can evaluate the ACL. The state keeps the entries in order, without a position, and the digest
//! by which the owner notices that they need a second look.

use mqtt::QoS;

use super::cow_queue::CowQueue;
use super::held::Held;
use super::{Entry, Queue, QueueContext};
use crate::compact::Vacant;
use crate::{QueueSeq, Size};

/// Identifies the ACL as it applies to one client. Opaque to the state.
pub type AclDigest = u64;

#[derive(Clone, Debug)]
pub(super) struct Withheld {
    entries: CowQueue<Entry>,
    bytes: usize,
    /// The ACL that denied the first entry.
    acl: AclDigest,
}

impl Vacant for Withheld {
    fn empty() -> &'static Self {
        static EMPTY: Withheld = Withheld { entries: CowQueue::new(), bytes: 0, acl: 0 };
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }
}

impl Withheld {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// The size of an entry must stay the same.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut()
    }

    pub(super) fn push(&mut self, entry: Entry, acl: AclDigest) {
        if self.is_empty() {
            self.acl = acl;
        }
        self.bytes += entry.message().size_bytes();
        self.entries.push_back(entry);
    }

    fn size(&self) -> Size {
        Size { messages: self.entries.len() as u64, bytes: self.bytes as u64 }
    }

    /// Drops the oldest entries while they have expired or exceed `limit`. The newest stays, however large it is.
    fn trim(&mut self, limit: Size, mut evictions: usize, qcx: &mut QueueContext) -> u64 {
        let mut evicted = 0;
        loop {
            let is_over = evictions > 0 && self.entries.len() > 1 && self.size().exceeds(limit);
            let oldest = self.entries.pop_front_if(|oldest| is_over || oldest.is_expired(qcx.clock_ms));
            let Some(oldest) = oldest else { return evicted };
            self.bytes -= oldest.message().size_bytes();
            evicted += u64::from(qcx.note_dropped(&oldest));
            evictions = evictions.saturating_sub(1);
        }
    }
}

impl Held {
    /// Removes withheld entries, and returns how many.
    pub(super) fn remove_withheld(&mut self, is_lost: impl Fn(&Entry) -> bool) -> u64 {
        if !self.withheld.iter().any(&is_lost) {
            return 0;
        }
        let Withheld { entries, acl, .. } = std::mem::take(&mut self.withheld).into_inner();
        let mut count = 0;
        for entry in entries {
            if is_lost(&entry) {
                count += 1;
            } else {
                self.withheld.edit(|withheld| withheld.push(entry, acl));
            }
        }
        count
    }
}

impl Queue {
    pub(crate) fn withheld(&self) -> Size {
        self.held.withheld.size()
    }

    pub(super) fn withheld_under(&self) -> Option<AclDigest> {
        (!self.held.withheld.is_empty()).then_some(self.held.withheld.acl)
    }

    /// Moves a delivery from the window to the withheld ones, which stay within `max` and the queue's limits.
    pub(crate) fn withhold(&mut self, seq: QueueSeq, acl: AclDigest, max: Size, qcx: &mut QueueContext) {
        let limits = qcx.limits.size();
        let evicted = self.held.edit_if_any(|held| {
            // A revoked entry has been counted, and has no message to keep.
            let Some(entry) = held.take_from_window(seq).filter(|entry| !entry.is_revoked()) else {
                return 0;
            };
            held.withheld.edit(|withheld| {
                withheld.push(entry, acl);
                // `max` is lower under pressure, which may be brief: shrink towards it instead of dropping all at once.
                withheld.trim(limits, usize::MAX, qcx) + withheld.trim(max, 2, qcx)
            })
        });
        self.dropped += evicted;
    }

    /// Puts the withheld entries in front of all that the owner has not sent. The positions from `sent` on are not used
    /// again, because the owner may still hold a page that has them.
    pub(crate) fn readmit(&mut self, sent: QueueSeq) {
        if self.held.withheld.is_empty() {
            return;
        }
        let from = sent.max(self.pinned_upto());
        self.held.edit(|held| {
            let mut entries: Vec<Entry> =
                std::mem::take(&mut held.withheld).into_inner().entries.into_iter().collect();
            let unsent: Vec<QueueSeq> = held.window.range(from..).map(|(seq, _)| *seq).collect();
            entries.extend(unsent.into_iter().filter_map(|seq| held.take_from_window(seq)));
            entries.into_iter().rev().for_each(|entry| held.put_first(entry));
        });
    }

    /// See [`SessionsView::pinned_upto`](crate::SessionsView::pinned_upto).
    pub(crate) fn pinned_upto(&self) -> QueueSeq {
        let mut resent = self.held.window.range(..self.dup_upto);
        resent.rfind(|(_, entry)| entry.qos == QoS::ExactlyOnce).map_or(0, |(seq, _)| seq + 1)
    }

    /// See [`SessionsView::position_from`](crate::SessionsView::position_from).
    pub(crate) fn position_from(&self, from: QueueSeq) -> QueueSeq {
        self.held.window.range(from..).next().map_or(self.next, |(seq, _)| *seq)
    }
}
