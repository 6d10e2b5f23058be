//! Deliveries that the ACL denies, set aside until it changes.
//!
//! Only the session's owner can evaluate the ACL. The state keeps the entries, and the digest by which the owner notices that
//! they need a second look. An entry gives up its position, so that it blocks nothing, and remembers two things of it: its
//! order, and the packet ID if the client may hold that.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::QoS;
use serde::{Deserialize, Serialize};

use super::cow_queue::CowQueue;
use super::discard::placeholder;
use super::held::Held;
use super::memory::QueuedMessage;
use super::{Entry, Queue, QueueContext, Queues};
use crate::compact::Vacant;
use crate::limits::{PACKET_IDS, WITHHELD_FOR_S, WITHHELD_MAX, WITHHELD_UNDER_PRESSURE, WhenFull};
use crate::{Body, Cluster, QueueSeq, Size};

/// Identifies the ACL as it applies to one client. Opaque to the state.
pub type AclDigest = u64;

/// The packet ID of a position. It is the same on every connection of the session [MQTT-4.4.0-1].
#[inline]
pub fn packet_id_of(seq: QueueSeq) -> u16 {
    // At most 65,535, so it fits.
    (1 + seq % PACKET_IDS) as u16
}

#[derive(Clone, Debug)]
pub(super) struct Withheld {
    /// With their last positions, which give their order.
    entries: CowQueue<(QueueSeq, Entry)>,
    bytes: usize,
    /// The ACL that denied the first entry.
    pub acl: AclDigest,
    pub timer: Timer,
    /// The packet IDs that the client may hold, and that no position has. They outlive their entries until a PUBREL.
    pub packet_ids: BTreeSet<u16>,
}

/// In seconds of the session clock; 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timer {
    /// When the current ACL first denied a delivery.
    since_s: u32,
    /// When entries expire next. The session table indexes it.
    due_s: u32,
}

impl Timer {
    const OFF: Self = Self { since_s: 0, due_s: 0 };

    /// Whether the same ACL has denied for so long that it is no mistake.
    fn has_run_out(self, now_s: u32) -> bool {
        self.since_s != 0 && self.since_s.saturating_add(WITHHELD_FOR_S) <= now_s
    }
}

fn now_s(cluster: &Cluster) -> u32 {
    u32::try_from(cluster.session_clock_ms() / 1_000).unwrap_or(u32::MAX).max(1)
}

impl Vacant for Withheld {
    fn empty() -> &'static Self {
        static EMPTY: Withheld = Withheld {
            entries: CowQueue::new(),
            bytes: 0,
            acl: 0,
            timer: Timer::OFF,
            packet_ids: BTreeSet::new(),
        };
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        !self.is_denying() && self.packet_ids.is_empty()
    }
}

impl Withheld {
    fn is_denying(&self) -> bool {
        self.entries.len() > 0 || self.timer != Timer::OFF
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|(_, entry)| entry)
    }

    /// The size of an entry must stay the same.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().map(|(_, entry)| entry)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = QueueSeq> {
        self.entries.iter().map(|(seq, _)| *seq)
    }

    pub(super) fn push(&mut self, seq: QueueSeq, entry: Entry) {
        self.bytes += entry.message().size_bytes();
        self.entries.push_back((seq, entry));
    }

    pub(super) fn take_entries(&mut self) -> Vec<(QueueSeq, Entry)> {
        self.bytes = 0;
        std::mem::take(&mut self.entries).into_iter().collect()
    }

    fn pop_if(&mut self, wanted: impl FnOnce(&Entry) -> bool) -> Option<Entry> {
        let (_, entry) = self.entries.pop_front_if(|(_, oldest)| wanted(oldest))?;
        self.bytes -= entry.message().size_bytes();
        Some(entry)
    }

    fn size(&self) -> Size {
        Size { messages: self.entries.len() as u64, bytes: self.bytes as u64 }
    }

    /// Drops the oldest entries while they have expired or exceed `limit`. The newest stays, however large it is.
    fn trim(&mut self, limit: Size, mut evictions: usize, qcx: &mut QueueContext) -> u64 {
        let mut evicted = 0;
        loop {
            let is_over = evictions > 0 && self.entries.len() > 1 && self.size().exceeds(limit);
            let Some(oldest) = self.pop_if(|oldest| is_over || oldest.is_expired(qcx.clock_ms)) else {
                return evicted;
            };
            evicted += u64::from(qcx.note_dropped(&oldest));
            evictions = evictions.saturating_sub(1);
        }
    }

    /// Drops the entries whose time is up, returns how many, and sets the timer.
    fn expire(&mut self, now_s: u32) -> u64 {
        let is_final = self.timer.has_run_out(now_s);
        let ends_s = |since_s: u32| since_s.saturating_add(WITHHELD_FOR_S);
        let is_over = |entry: &Entry| is_final || ends_s(entry.withheld_at_s) <= now_s;
        let count = std::iter::from_fn(|| self.pop_if(is_over)).count();
        let oldest_s = self.iter().next().map(|entry| entry.withheld_at_s.min(self.timer.since_s));
        self.timer.due_s = oldest_s.map_or(0, ends_s);
        count as u64
    }
}

impl Held {
    /// Removes withheld entries, and returns how many.
    pub(super) fn remove_withheld(&mut self, is_lost: impl Fn(&Entry) -> bool) -> u64 {
        if !self.withheld.iter().any(&is_lost) {
            return 0;
        }
        self.withheld.edit(|withheld| {
            let (lost, kept): (Vec<_>, Vec<_>) =
                withheld.take_entries().into_iter().partition(|(_, entry)| is_lost(entry));
            kept.into_iter().for_each(|(seq, entry)| withheld.push(seq, entry));
            lost.len() as u64
        })
    }
}

impl Queue {
    pub(crate) fn withheld(&self) -> Size {
        self.held.withheld.size()
    }

    pub(super) fn withheld_under(&self) -> Option<AclDigest> {
        self.held.withheld.is_denying().then_some(self.held.withheld.acl)
    }

    /// When a sweep has to [expire](Self::expire_withheld) entries, by the session clock.
    #[inline]
    pub(crate) fn withheld_due_ms(&self) -> Option<u64> {
        Some(u64::from(self.held.withheld.timer.due_s) * 1_000).filter(|due_ms| *due_ms != 0)
    }

    /// Whether a denied delivery has to stay where it is, and with it all that follow.
    pub(crate) fn is_withholding_full(&self, is_memory_short: bool) -> bool {
        self.withheld().exceeds(if is_memory_short { WITHHELD_UNDER_PRESSURE } else { WITHHELD_MAX })
    }

    /// Takes a delivery that this connection has not sent out of the window.
    pub(crate) fn unposition(&mut self, seq: QueueSeq, cluster: &Cluster) -> Option<Entry> {
        let dup_upto = self.dup_upto;
        self.held.edit_if_any(|held| {
            let entry = held.take_from_window(seq)?;
            let may_hold_id = entry.qos == QoS::ExactlyOnce && entry.may_have_been_sent(seq, dup_upto);
            if !may_hold_id || !cluster.withholds_without_loss() {
                return Some(entry);
            }
            held.withheld.edit(|withheld| withheld.packet_ids.insert(packet_id_of(seq)));
            Some(entry.with_packet_id(packet_id_of(seq)))
        })
    }

    /// Sets aside an entry that had position `seq`. Returns how many deliveries were dropped because their time is up.
    pub(crate) fn withhold(
        &mut self,
        (seq, mut entry): (QueueSeq, Entry),
        acl: AclDigest,
        cluster: &Cluster,
        qcx: &mut QueueContext,
    ) -> u64 {
        // A revoked entry has been counted, and has no message to keep.
        if entry.is_revoked() {
            return 0;
        }
        let (limits, pressure, now_s) = (qcx.limits, cluster.pressure(), now_s(cluster));
        let (evicted, expired) = self.held.edit(|held| {
            held.withheld.edit(|withheld| {
                if !withheld.is_denying() {
                    withheld.acl = acl;
                }
                // Pressure may be brief: shrink towards its bound instead of dropping all at once.
                let mut trim = |withheld: &mut Withheld, limit, max| {
                    withheld.trim(limit, usize::MAX, qcx) + withheld.trim(max, 2, qcx)
                };
                if !cluster.withholds_without_loss() {
                    withheld.push(0, entry);
                    let max =
                        if pressure.memory || pressure.disk { WITHHELD_UNDER_PRESSURE } else { WITHHELD_MAX };
                    return (trim(withheld, limits.size(), max), 0);
                }
                if withheld.timer.since_s == 0 {
                    withheld.timer.since_s = now_s;
                    // Release 0.4 recorded no time.
                    withheld.iter_mut().for_each(|earlier| earlier.withheld_at_s = now_s);
                }
                if entry.withheld_at_s == 0 {
                    entry.withheld_at_s = now_s;
                }
                withheld.push(seq, entry);
                // Only the operator's choice to drop the oldest, and a full disk, which would refuse publishers.
                let limit = if limits.when_full == WhenFull::DropOldest { limits.size() } else { Size::MAX };
                let max = if pressure.disk { WITHHELD_UNDER_PRESSURE } else { Size::MAX };
                (trim(withheld, limit, max), withheld.expire(now_s))
            })
        });
        self.dropped += evicted;
        expired
    }

    /// Drops the withheld deliveries whose time is up, and returns how many.
    pub(crate) fn expire_withheld(&mut self, cluster: &Cluster) -> u64 {
        self.held.edit_if_any(|held| held.withheld.edit_if_any(|withheld| withheld.expire(now_s(cluster))))
    }

    /// The time between a backup and its restore does not count: nobody could revert a rule.
    pub(crate) fn postpone_withheld(&mut self, by_ms: u64) {
        let by_s = u32::try_from(by_ms / 1_000).unwrap_or(u32::MAX);
        let postpone = |at_s: &mut u32| *at_s = if *at_s == 0 { 0 } else { at_s.saturating_add(by_s) };
        self.held.edit_if_any(|held| {
            held.withheld.edit_if_any(|withheld| {
                withheld.iter_mut().for_each(|entry| postpone(&mut entry.withheld_at_s));
                postpone(&mut withheld.timer.since_s);
                postpone(&mut withheld.timer.due_s);
            });
        });
    }

    /// Returns the withheld entries, and all that the owner has not sent, to the waiting ones in their original order. The
    /// positions from `sent` on are not used again, because the owner may still hold a page that has them.
    pub(crate) fn readmit(&mut self, sent: QueueSeq, cluster: &Cluster) {
        if !self.held.withheld.is_denying() {
            return;
        }
        let mut resent = self.held.window.range(..self.dup_upto);
        let from = match resent.rfind(|(_, entry)| entry.qos == QoS::ExactlyOnce) {
            // They could keep their packet IDs only by keeping their positions.
            Some((last, _)) if !cluster.withholds_without_loss() => sent.max(last + 1),
            _ => sent,
        };
        let mut entries = self.held.edit(|held| {
            held.withheld.edit(|withheld| {
                withheld.timer = Timer::OFF;
                withheld.take_entries()
            })
        });
        let unsent: Vec<QueueSeq> = self.held.window.range(from..).map(|(seq, _)| *seq).collect();
        entries.extend(unsent.into_iter().filter_map(|seq| Some((seq, self.unposition(seq, cluster)?))));
        // What was in flight when a connection broke is older than what that connection has withheld.
        entries.sort_by_key(|(seq, _)| *seq);
        entries.into_iter().rev().for_each(|(_, entry)| self.put_first(entry));
    }

    /// Queues a PUBREL for each packet ID whose entry was dropped. The client would otherwise take a later message with
    /// that ID for a duplicate.
    #[inline]
    pub(crate) fn release_packet_ids(&mut self, queues: &Queues) {
        let Held { withheld, waiting, .. } = &*self.held;
        if withheld.packet_ids.is_empty() || withheld.entries.len() + waiting.len() > 0 {
            return;
        }
        let message =
            QueuedMessage::new(Body::Inline(Arc::new(placeholder())), queues.now, false, &queues.memory);
        let mut pubrel = Entry::new(message, QoS::ExactlyOnce, false, Default::default());
        pubrel.received = true;
        for packet_id in withheld.packet_ids.clone() {
            self.append_waiting(pubrel.with_packet_id(packet_id));
        }
    }

    /// See [`SessionsView::position_from`](crate::SessionsView::position_from).
    pub(crate) fn position_from(&self, from: QueueSeq) -> QueueSeq {
        self.held.window.range(from..).next().map_or(self.next, |(seq, _)| *seq)
    }
}
