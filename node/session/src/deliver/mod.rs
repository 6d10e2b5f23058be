//! Messages to a client: live ones here, those of a persistent session in `queued.rs`, retained ones in `retained.rs`,
//! those of streams and work queues in `paced.rs`.

mod aliases;
mod copies;
mod paced;
mod payload;
mod queued;
mod retained;
mod sender;
mod sending;
mod shared;
mod tracker;
mod wait_queue;
mod window;
mod withheld;
mod withheld_live;

use std::sync::Arc;

use mqtt::{Ack, Message, Publication, QoS, ReasonCode};
use state::{DeliveryStep, QueueSeq};

pub use self::copies::Copies;
pub use self::paced::{JobNotSent, JobTicket, PacedDeliveries};
pub use self::queued::QueuedDeliveries;
pub use self::retained::{RetainedDeliveries, Take};
pub(super) use self::sender::Sender;
use self::sending::Acked;
pub(super) use self::sending::{ClientAck, Sending};
pub use self::sending::{Outstanding, Unsettled};
pub(super) use self::shared::{SharedIndex, SharedMessage};
pub use self::tracker::{DeliveryInterest, DeliveryStage, SentMessage};
pub use self::window::Unacknowledged;
pub use self::withheld_live::{Unsent, Verdict, WithheldLive};
use super::{Conn, Event, Metric};

/// One message for one client.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    pub publication: &'a Publication<'a>,
    /// The lower of the published and the granted QoS [MQTT-3.8.4-8].
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: &'a [u32],
    /// Set for a member of a shared subscription. The message is then kept for another member until this one
    /// acknowledges it.
    pub share: Option<GroupDelivery>,
}

impl<'a> Delivery<'a> {
    fn event(&self, what: &'static str) -> Event<'a> {
        Event { topic: Some(self.publication.topic), qos: Some(self.qos), ..Event::here(what) }
    }
}

/// Data that the caller attaches to a delivery to a member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupDelivery {
    /// The caller's number of the shared subscription.
    pub group: u32,
    /// How often the message was passed on, because a member refused it or could not take it.
    pub moves: u8,
}

/// The result of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    /// In the outbox.
    Sent,
    /// Waits for room in the client's window, or for memory.
    Queued,
    /// Not delivered, and counted with its reason.
    Dropped,
    /// Not delivered: a retained message of the topic must be sent first, see
    /// [`RetainedDeliveries::deliver_after`].
    TooEarly,
}

fn is_expired(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
}

/// Why a message was not delivered, for people.
pub fn drop_reason(metric: Metric) -> &'static str {
    match metric {
        Metric::DroppedExpired => "the message has expired",
        Metric::DroppedOutboxFull => "slow subscriber: its outbox is full",
        Metric::DroppedQueueFull => "the client is not acknowledging: its queue is full",
        Metric::DroppedTooLarge => "larger than the client's Maximum Packet Size",
        Metric::DroppedDenied => "denied by the ACL",
        _ => "the connection is not open",
    }
}

/// Delivers live messages to a client, and handles its acknowledgements of all deliveries.
#[derive(Clone, Copy, Debug)]
pub struct Deliveries<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl Deliveries<'_> {
    /// Delivers to a clean session, or at QoS 0 to any session. All deliveries of a message at one time get the
    /// same `copies`. `now_ms` is the cluster's clock.
    ///
    /// A message is dropped if it has expired, if it exceeds the client's Maximum Packet Size, and if the
    /// connection is not accepted yet or is closing; at QoS 0 also while the outbox is above its limit, at
    /// QoS 1 and 2 while the queue is full. Both limits shrink to the connection's share when memory is short.
    /// QoS 1 and 2 to a persistent session are dropped too, because
    /// [`QueuedDeliveries::deliver`] delivers them.
    pub fn deliver(self, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> Delivered {
        let delivered = self.attempt(delivery, copies, now_ms);
        record(self.conn, delivery, delivered)
    }

    /// As [`Self::deliver`], for a message that another client can get instead.
    ///
    /// # Errors
    /// The message was not delivered. The metric says why, and is not incremented.
    pub fn offer(self, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> Result<Delivered, Metric> {
        let delivered = self.attempt(delivery, copies, now_ms).inspect_err(|why| {
            let detail = format!("{}; trying another member", drop_reason(*why));
            self.conn.trace(|| delivery.event("not taken").saying(detail));
        })?;
        Ok(record(self.conn, delivery, Ok(delivered)))
    }

    fn attempt(self, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> Result<Delivered, Metric> {
        if is_expired(delivery.publication.expires_at_ms, now_ms) {
            return Err(Metric::DroppedExpired);
        }
        let stored = self.conn.is_persistent() && delivery.qos != QoS::AtMostOnce;
        if stored || !self.conn.is_accepted() {
            return Err(Metric::DroppedClosed);
        }
        self.conn.with_out(|out| {
            // A publish with RETAIN replaces the retained message that is still to be sent.
            let is_newer = !delivery.publication.retain;
            if is_newer && out.replays().is_some_and(|replays| replays.is_ahead(delivery.publication.topic)) {
                return Ok(Delivered::TooEarly);
            }
            Sender::new(self.conn, out).send(delivery, copies, now_ms)
        })
    }

    /// How many QoS 1 and 2 deliveries a clean session can be sent at once; 0 while anything is queued. For
    /// QoS 0: 1 if one can be sent.
    pub fn room(self, qos: QoS) -> u32 {
        if !self.conn.is_accepted() {
            return 0;
        }
        self.conn.with_memory(|out| {
            let room = match out.try_sending() {
                _ if qos == QoS::AtMostOnce => 1,
                None => u32::from(out.receive_maximum),
                Some(sending) if sending.has_queued() => 0,
                Some(sending) => u32::from(out.receive_maximum).saturating_sub(sending.window.open()),
            };
            if room > 0 && !out.is_closing() && out.has_room(self.conn) { room } else { 0 }
        })
    }

    /// Sends what waits for memory in this connection. Returns whether it may have memory timers to run.
    pub(super) fn retry_waiting(self) -> bool {
        let is_charged = self.conn.out.lock().is_charged();
        if is_charged {
            self.conn.with_out(|out| Sender::new(self.conn, out).send_queued());
        }
        is_charged
    }

    /// Counts and traces a message that is not sent because the client's ACL denies it.
    pub fn count_denied(self, publication: &Publication<'_>) {
        self.conn.report_dropped(publication, publication.qos, Metric::DroppedDenied);
    }

    /// Handles PUBACK, PUBREC or PUBCOMP. Adds to `steps` what the cluster has to record. Returns whether
    /// more queued deliveries can be sent now.
    ///
    /// # Errors
    /// The delivery does not await this packet.
    pub(super) fn acknowledged(
        self,
        ack: ClientAck,
        packet: &Ack<'_>,
        steps: &mut Vec<(QueueSeq, DeliveryStep)>,
    ) -> Result<bool, ReasonCode> {
        let (conn, packet_id, code) = (self.conn, packet.packet_id, packet.reason);
        let mut tracked = None;
        let (acked, wants_more) = conn.with_out(|out| {
            let Some(sending) = out.try_sending_mut() else { return Ok((Acked::UnknownPacketId, false)) };
            let acked = sending.acknowledge(ack, packet_id, code, steps)?;
            if let Some(tracker) = &mut sending.tracker {
                tracked = tracker.take_unacked(packet_id);
            }
            if !matches!(acked, Acked::UnknownPacketId) {
                out.note_progress();
            }
            match acked {
                Acked::Received => Sender::new(conn, out).append_pubrel(packet_id, ReasonCode::Success),
                Acked::Finished { .. } | Acked::Job(_) => {
                    out.clear_refusal();
                    Sender::new(conn, out).send_queued();
                    return Ok((acked, out.wants_more()));
                }
                Acked::UnknownPacketId | Acked::Recording => {}
            }
            Ok::<_, ReasonCode>((acked, false))
        })?;
        if let Some(sent) = tracked.filter(|_| !code.is_error()) {
            conn.context().service.delivery_acked(conn, sent, packet);
        }
        match acked {
            Acked::Finished { refused: Some(refused) } => conn.context().service.refused(conn, *refused),
            Acked::Job(ticket) => conn.context().service.job_acknowledged(conn, *ticket, code),
            Acked::UnknownPacketId => {
                conn.context().counters.increment(Metric::UnknownPacketIds);
                if ack == ClientAck::Rec && !code.is_error() {
                    let reason = ReasonCode::PacketIdentifierNotFound;
                    conn.with_out(|out| Sender::new(conn, out).append_pubrel(packet_id, reason));
                }
            }
            _ => {}
        }
        Ok(wants_more)
    }

    /// How many queued deliveries end with this connection, and the newest one. Another member can take those of
    /// shared subscriptions, so they do not count.
    pub fn unsent(self) -> Option<(usize, Arc<Message>)> {
        self.conn.out.lock().try_sending()?.unsent()
    }

    /// Takes the messages of shared subscriptions that this client has not acknowledged, oldest first, so
    /// that other members can get them. For [`Service::ended`](super::Service::ended).
    pub fn take_unacknowledged(self) -> Vec<Unacknowledged> {
        self.conn.out.lock().try_sending_mut().map(Sending::take_unacknowledged).unwrap_or_default()
    }

    /// Up to `max` of the deliveries that [`Conn::backlog`] counts, starting at position `from`.
    pub fn unsettled(self, from: QueueSeq, max: usize) -> Vec<Unsettled> {
        let out = self.conn.out.lock();
        out.try_sending().map(|sending| sending.unsettled(from).take(max).collect()).unwrap_or_default()
    }
}

impl Conn {
    /// Counts a delivery that is dropped, and reports it to the broker. The connection may be locked.
    #[cold]
    pub fn report_dropped(&self, publication: &Publication<'_>, qos: QoS, why: Metric) {
        let context = self.context();
        context.counters.increment(why);
        context.service.dropped(self, publication, qos, why);
    }
}

/// Counts and traces the result of a delivery.
fn record(conn: &Conn, delivery: &Delivery<'_>, delivered: Result<Delivered, Metric>) -> Delivered {
    let counters = &conn.context().counters;
    match delivered {
        Ok(Delivered::Sent) => counters.add_publishes_sent(delivery.qos, 1),
        Ok(Delivered::Queued) => {
            conn.trace(|| delivery.event("waiting").saying("for the client's earlier messages"));
        }
        Ok(_) => {}
        Err(metric) => conn.report_dropped(delivery.publication, delivery.qos, metric),
    }
    delivered.unwrap_or(Delivered::Dropped)
}
