//! Deliveries from the replicated queue of a persistent session.

use std::sync::Arc;

use mqtt::{QoS, ReasonCode};
use state::{QueueSeq, QueuedDelivery};

use super::sender::{Outgoing, Sender};
use super::window::{Awaits, packet_id_of};
use super::{Copies, is_expired};
use crate::{Conn, Metric};

/// Sends a persistent session's queue to its client.
#[derive(Clone, Copy, Debug)]
pub struct QueuedDeliveries<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl QueuedDeliveries<'_> {
    /// Sends the queue of a persistent session in order, as far as the client's window and the outbox allow.
    /// Returns how many of `items` were taken. Positions below [`Self::next_seq`] were taken before and are
    /// skipped, so two threads may call this at once. If not all were taken,
    /// [`Service::wants_more`](crate::Service::wants_more) follows. `items` must begin at or below `next_seq`
    /// and include every unfinished position.
    pub fn deliver(self, items: &[QueuedDelivery], now_ms: u64) -> usize {
        let conn = self.conn;
        if !conn.is_accepted() {
            return 0;
        }
        let limits = conn.limits();
        let (mut sent, mut skipped) = ([0; 3], false);
        let taken = conn.with_out(|out| {
            for (index, item) in items.iter().enumerate() {
                if out.is_closing() {
                    return index;
                }
                let maximum = out.receive_maximum;
                let room = out.backlog_bytes() < limits.outbox_max_bytes as usize;
                let window = &mut out.sending().window;
                if item.seq < window.next() {
                    continue;
                }
                // PUBREL takes no part in flow control [MQTT-4.9.0-3].
                if !room
                    || !(item.received || window.has_room(maximum))
                    || window.has_job(packet_id_of(item.seq))
                {
                    out.cold().wants_more = true;
                    out.falls_behind(conn.context().service.monotonic_ms());
                    return index;
                }
                if item.received {
                    window.push(item.seq, Awaits::Comp, None);
                    Sender::new(conn, out).append_pubrel(packet_id_of(item.seq), ReasonCode::Success);
                } else if let Err(why) = append(Sender::new(conn, out), item, now_ms) {
                    Sender::new(conn, out).report_dropped(&item.message, why);
                    // Counts as delivered [MQTT-3.1.2-25].
                    let sending = out.sending();
                    sending.window.skip(item.seq);
                    sending.skipped.push(item.seq);
                    skipped = true;
                } else {
                    out.sending().window.push(item.seq, Awaits::first(item.qos), None);
                    sent[item.qos as usize] += 1;
                }
            }
            items.len()
        });
        for (qos, n) in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().zip(sent) {
            if n > 0 {
                conn.context().counters.add_publishes_sent(qos, n);
            }
        }
        if skipped {
            conn.wake();
        }
        taken
    }

    /// Takes a position without sending anything. All earlier ones must have been taken. Returns false if it was taken
    /// before; otherwise the caller has to record that the delivery is over.
    pub fn skip(self, seq: QueueSeq) -> bool {
        let mut out = self.conn.out.lock();
        if out.is_closing() || seq < out.sending().window.next() {
            return false;
        }
        out.sending().window.skip(seq);
        true
    }

    /// As [`Self::skip`], for a delivery that the client's ACL denies.
    pub fn skip_denied(self, item: &QueuedDelivery) -> bool {
        let is_skipped = self.skip(item.seq);
        if is_skipped {
            self.conn.deliveries().count_denied(&item.message.borrow());
        }
        is_skipped
    }

    /// The first queue position that this connection has not taken. The cluster records it when the session is
    /// released: nothing from there on was sent.
    pub fn next_seq(self) -> QueueSeq {
        self.conn.out.lock().try_sending().map_or(0, |sending| sending.window.next())
    }

    /// Sends PUBREL for these positions, because their PUBRECs are recorded.
    pub fn pubrel(self, seqs: &[QueueSeq]) {
        self.conn.with_out(|out| {
            for seq in seqs {
                let Some(sending) = out.try_sending_mut() else { return };
                if sending.window.awaits(*seq) == Some(Awaits::Record) {
                    sending.window.advance(*seq, Awaits::Comp);
                    Sender::new(self.conn, out).append_pubrel(packet_id_of(*seq), ReasonCode::Success);
                }
            }
        });
    }

    /// Takes the deliveries that were skipped since the last call.
    pub(crate) fn take_skipped(self) -> Vec<QueueSeq> {
        let mut out = self.conn.out.lock();
        out.try_sending_mut().map(|sending| std::mem::take(&mut sending.skipped)).unwrap_or_default()
    }
}

/// Appends the PUBLISH of a queued delivery, or returns why it is dropped.
fn append(mut sender: Sender<'_>, item: &QueuedDelivery, now_ms: u64) -> Result<(), Metric> {
    let &QueuedDelivery { seq, qos, retain, dup, ref message, ref subscription_ids, .. } = item;
    if !dup && is_expired(message.expires_at_ms, now_ms) {
        return Err(Metric::DroppedExpired);
    }
    let (publication, packet_id) = (&message.borrow(), packet_id_of(seq));
    let outgoing = Outgoing { publication, subscription_ids, qos, retain, dup, packet_id };
    sender.append_publish(&outgoing, &Copies::default(), now_ms).then_some(()).ok_or(Metric::DroppedTooLarge)
}
