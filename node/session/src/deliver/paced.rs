//! Deliveries from a stream or a work queue. Their source keeps them, so they are never queued here: the broker sends
//! what the client has room for, and the rest later.

use std::sync::Arc;

use mqtt::{Message, QoS};
use state::{FeedId, JobId};

use super::sender::{Outgoing, Sender};
use super::{Copies, Delivery, record};
use crate::outbound::{Outbound, Request};
use crate::{Conn, Fence, Metric};

/// Identifies the delivery of a job until its worker acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobTicket {
    /// Of the work queue.
    pub feed: FeedId,
    pub job: JobId,
    /// Tells deliveries of the same job apart.
    pub serial: u64,
}

/// Why a job was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobNotSent {
    NoRoom,
    /// It exceeds the client's Maximum Packet Size.
    TooLarge,
}

#[derive(Clone, Copy, Debug)]
pub struct PacedDeliveries<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl PacedDeliveries<'_> {
    /// How many messages the client can be sent at once, as far as its window tells. 0 while its socket is congested or
    /// its share of memory is used up, and until it has its SUBACKs: some clients ignore earlier messages.
    pub fn room(self, qos: QoS) -> u32 {
        self.conn.with_memory(|out| self.room_in(out, qos))
    }

    /// As [`Self::room`]. If there is none, [`Service::wants_more`](crate::Service::wants_more) follows.
    pub fn room_or_wait(self, qos: QoS) -> u32 {
        self.conn.with_memory(|out| {
            let room = if out.is_offloaded() { 0 } else { self.room_in(out, qos) };
            if room == 0 {
                out.cold().wants_more = true;
            }
            room
        })
    }

    fn room_in(self, out: &mut Outbound, qos: QoS) -> u32 {
        let room = self.window_room(out, qos);
        if room > 0 && !out.is_congested() && out.has_room(self.conn) { room } else { 0 }
    }

    fn window_room(self, out: &Outbound, qos: QoS) -> u32 {
        if !self.conn.is_accepted()
            || out.is_closing()
            || out.try_receiving().is_some_and(|receiving| receiving.subscriptions > 0)
        {
            return 0;
        }
        match out.try_sending() {
            _ if qos == QoS::AtMostOnce => u32::MAX,
            None => out.receive_maximum.into(),
            Some(sending) if sending.has_queued() => 0,
            Some(sending) => sending.window.room(out.receive_maximum),
        }
    }

    /// Sends messages in order while there is room, and returns how many it has taken. One that has expired or is too
    /// large is taken, and counted as dropped. For a persistent session, only at QoS 0.
    pub fn send<'m>(self, _: &Fence, deliveries: impl Iterator<Item = Delivery<'m>>, now_ms: u64) -> usize {
        self.conn.with_out(|out| {
            deliveries.take_while(|delivery| self.send_in(out, delivery, &Copies::default(), now_ms)).count()
        })
    }

    /// As [`Self::send`], for one message whose `copies` other clients share. Returns whether it was taken.
    pub fn send_shared(self, _: &Fence, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> bool {
        self.conn.with_out(|out| self.send_in(out, delivery, copies, now_ms))
    }

    fn send_in(self, out: &mut Outbound, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> bool {
        let conn = self.conn;
        debug_assert!(!conn.is_persistent() || delivery.qos == QoS::AtMostOnce);
        if self.window_room(out, delivery.qos) == 0 || out.is_congested() || out.is_offloaded() {
            return false;
        }
        let sent = match super::is_expired(delivery.publication.expires_at_ms, now_ms) {
            true => Some(Err(Metric::DroppedExpired)),
            false => Sender::new(conn, out).try_send(delivery, copies, now_ms),
        };
        let Some(sent) = sent else { return false };
        record(conn, delivery, sent);
        true
    }

    /// Sends a job at QoS 0 or 1. Its PUBACK goes to [`Service::job_acknowledged`](crate::Service::job_acknowledged). It is no
    /// part of a persistent session, so a later connection does not get it again.
    ///
    /// # Errors
    /// See [`JobNotSent`].
    pub fn send_job(
        self,
        _: &Fence,
        message: &Message,
        qos: QoS,
        subscription_ids: &[u32],
        ticket: JobTicket,
        now_ms: u64,
    ) -> Result<(), JobNotSent> {
        let (conn, is_acknowledged) = (self.conn, qos != QoS::AtMostOnce);
        conn.with_out(|out| {
            // The job is leased already, so it does not yield to a congested socket.
            if self.window_room(out, qos) == 0 {
                return Err(JobNotSent::NoRoom);
            }
            let publication = &message.borrow();
            out.reclaim_for(conn, publication);
            let delivery = Delivery { publication, qos, retain: false, subscription_ids, share: None };
            let copies = Copies::default();
            let payload = Sender::new(conn, out)
                .reserve(&delivery, &copies, Request::Deferrable)
                .ok_or(JobNotSent::NoRoom)?;
            let packet_id = if is_acknowledged { out.sending().window.free_job_id(ticket) } else { 0 };
            if !Sender::new(conn, out).append_publish(
                &Outgoing::of(&delivery, packet_id, payload),
                &copies,
                now_ms,
            ) {
                return Err(JobNotSent::TooLarge);
            }
            if is_acknowledged {
                out.sending().window.push_job(packet_id, ticket);
            }
            conn.context().counters.add_publishes_sent(qos, 1);
            Ok(())
        })
    }
}
