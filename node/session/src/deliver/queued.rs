//! Deliveries from the replicated queue of a persistent session.

use std::sync::Arc;

use mqtt::{QoS, ReasonCode};
use state::{AclDigest, QueueSeq, QueuedDelivery, packet_id_of};

use super::payload::Payload;
use super::sender::{Outgoing, Sender};
use super::window::Awaits;
use super::{Copies, Delivery, is_expired};
use crate::outbound::{HEADER_BYTES, Outbound, Request, packet_bytes};
use crate::{Conn, Fence, Metric};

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
    ///
    /// `withheld_under` is what [`Self::withheld_under`] said before the items were judged. If another thread has withheld
    /// a delivery since, they might overtake it, and that thread continues instead.
    pub fn deliver(
        self,
        _: &Fence,
        items: &[QueuedDelivery],
        withheld_under: Option<AclDigest>,
        now_ms: u64,
    ) -> usize {
        let conn = self.conn;
        if !conn.is_accepted() {
            return 0;
        }
        let (mut sent, mut skipped) = ([0; 3], false);
        let taken = conn.with_out(|out| {
            for (index, item) in items.iter().enumerate() {
                if out.is_closing() || !out.sending().may_deliver(withheld_under) {
                    return index;
                }
                let maximum = out.receive_maximum;
                let window = &mut out.sending().window;
                if item.seq < window.next() {
                    continue;
                }
                // PUBREL takes no part in flow control [MQTT-4.9.0-3].
                let fits_window =
                    (item.received || window.has_room(maximum)) && !window.has_job(packet_id_of(item.seq));
                let publication = item.message.borrow();
                let delivery = Delivery {
                    publication: &publication,
                    qos: item.qos,
                    retain: item.retain,
                    subscription_ids: &item.subscription_ids,
                    share: None,
                };
                let copies = Copies::of(item.message.clone());
                let payload = if fits_window { reserve(conn, out, item, &delivery, &copies) } else { None };
                let Some(payload) = payload else {
                    out.cold().wants_more = true;
                    out.falls_behind(conn.context().service.monotonic_ms());
                    return index;
                };
                let outgoing = Outgoing {
                    dup: item.dup,
                    queued: Some(item),
                    ..Outgoing::of(&delivery, packet_id_of(item.seq), payload)
                };
                if item.received {
                    out.sending().window.push(item.seq, Awaits::Comp, None);
                    Sender::new(conn, out).append_pubrel(packet_id_of(item.seq), ReasonCode::Success);
                } else if let Err(why) = append(Sender::new(conn, out), &outgoing, &copies, now_ms) {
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

    /// How many deliveries the client's window has room for.
    pub fn room(self) -> usize {
        let out = self.conn.out.lock();
        out.try_sending()
            .map_or(out.receive_maximum.into(), |sending| sending.window.room(out.receive_maximum) as usize)
    }

    /// How many bytes of stored messages to read for the client; the first message may be larger. `None`: a read is under
    /// way, or the outbox has to be written first and [`Service::wants_more`](crate::Service::wants_more) follows.
    pub fn load_limit(self) -> Option<usize> {
        self.conn.with_memory(|out| {
            if out.is_closing() {
                return None;
            }
            if (out.is_blocked() || out.is_offloaded()) && out.has_in_flight() {
                out.cold().wants_more = true;
                return None;
            }
            out.load_limit(self.conn)
        })
    }

    /// Reserves the outbox space for stored messages before they are read, until [`Self::finish_load`]. False: a read is
    /// under way, or there is no room and [`Service::wants_more`](crate::Service::wants_more) follows.
    pub fn begin_load(self, messages: usize, bytes: usize) -> bool {
        self.conn.with_memory(|out| {
            !out.is_closing() && out.begin_load(self.conn, bytes + messages * HEADER_BYTES)
        })
    }

    /// Hands the reserved space to `deliver`, and releases what that leaves.
    pub fn finish_load<R>(self, deliver: impl FnOnce() -> R) -> R {
        self.conn.out.lock().end_load();
        let result = deliver();
        self.conn.unlock(self.conn.out.lock());
        result
    }

    /// Takes a position without sending anything. All earlier ones must have been taken. Returns false if it was taken
    /// before; otherwise the caller has to record that the delivery is over.
    pub fn skip(self, seq: QueueSeq) -> bool {
        let mut out = self.conn.out.lock();
        if out.is_closing() || !out.sending().can_take(seq) {
            return false;
        }
        out.sending().window.skip(seq);
        true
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

/// Makes room for a queued delivery. PUBREL needs no memory.
fn reserve<'c>(
    conn: &Conn,
    out: &mut Outbound,
    item: &QueuedDelivery,
    delivery: &Delivery<'_>,
    copies: &'c Copies,
) -> Option<Payload<'c>> {
    if item.received {
        return (!out.is_full(conn)).then_some(Payload::Copied);
    }
    // With nothing in flight it does not yield, or QoS 0 traffic that keeps the socket full would starve the queue.
    if (out.is_congested() || out.awaits_offload(conn, packet_bytes(delivery.publication)))
        && out.has_in_flight()
    {
        return None;
    }
    Sender::new(conn, out).reserve(delivery, copies, Request::Deferrable)
}

/// Appends the PUBLISH of a queued delivery, or returns why it is dropped.
fn append(
    mut sender: Sender<'_>,
    outgoing: &Outgoing<'_>,
    copies: &Copies,
    now_ms: u64,
) -> Result<(), Metric> {
    if !outgoing.dup && is_expired(outgoing.publication.expires_at_ms, now_ms) {
        return Err(Metric::DroppedExpired);
    }
    sender.append_publish(outgoing, copies, now_ms).then_some(()).ok_or(Metric::DroppedTooLarge)
}
