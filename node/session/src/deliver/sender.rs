//! Appends PUBLISH and PUBREL to a locked outbox.

use std::sync::Arc;

use accounting::{Priority, Reservation};
use mqtt::{Message, Publication, PublishOut, QoS, ReasonCode, encode};

use super::aliases::Aliases;
use super::copies::Names;
use super::sending::{Queued, Sending};
use super::window::{Awaits, Unacknowledged, packet_id_of};
use super::{Copies, Delivered, Delivery, DeliveryStage, GroupDelivery, SentMessage, is_expired};
use crate::charge::{ALLOWANCE_BYTES, held_bytes};
use crate::outbound::{Outbound, packet_bytes};
use crate::{Conn, Event, Metric};

/// A client counts as keeping up while its deliveries have waited for less than this, and are smaller.
const BURST_MS: u64 = 1_000;
const BURST_BYTES: usize = 1 << 20;
/// One large message fills the socket of a healthy client too, so this many may wait behind it at normal priority.
const BURST_MESSAGES: usize = 3;

/// A PUBLISH as it will be encoded.
pub(super) struct Outgoing<'a> {
    pub publication: &'a Publication<'a>,
    pub subscription_ids: &'a [u32],
    pub qos: QoS,
    pub retain: bool,
    pub dup: bool,
    pub packet_id: u16,
}

impl<'a> Outgoing<'a> {
    fn of(delivery: &Delivery<'a>, packet_id: u16) -> Self {
        let &Delivery { publication, qos, retain, subscription_ids, .. } = delivery;
        Self { publication, subscription_ids, qos, retain, dup: false, packet_id }
    }

    fn event(&self) -> Event<'_> {
        let packet_id = (self.qos != QoS::AtMostOnce).then_some(self.packet_id);
        let detail = match (self.dup, self.retain) {
            (true, _) => "again",
            (false, true) => "retained",
            (false, false) => "",
        };
        Event {
            topic: Some(self.publication.topic),
            qos: Some(self.qos),
            packet_id,
            payload: Some(self.publication.payload),
            properties: self.publication.properties,
            ..Event::sent("PUBLISH").saying(detail)
        }
    }
}

/// A connection whose outbox is locked.
pub(crate) struct Sender<'a> {
    pub(super) conn: &'a Conn,
    pub(super) out: &'a mut Outbound,
}

impl<'a> Sender<'a> {
    pub fn new(conn: &'a Conn, out: &'a mut Outbound) -> Self {
        Self { conn, out }
    }

    /// Sends the message, queues it, or returns why not.
    #[inline]
    pub(super) fn send(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        if self.out.is_closing() {
            return Err(Metric::DroppedClosed);
        }
        if delivery.qos != QoS::AtMostOnce {
            return self.send_or_queue(delivery, copies, now_ms);
        }
        if !self.out.reserve(self.conn, packet_bytes(delivery.publication)) {
            return self.overflow(delivery, copies);
        }
        let fits = self.append_publish(&Outgoing::of(delivery, 0), copies, now_ms);
        fits.then_some(Delivered::Sent).ok_or(Metric::DroppedTooLarge)
    }

    /// Lets a QoS 0 delivery wait for memory, within the limit of the outbox.
    #[cold]
    fn overflow(&mut self, delivery: &Delivery<'_>, copies: &Copies) -> Result<Delivered, Metric> {
        if self.out.is_full(self.conn) {
            return Err(Metric::DroppedOutboxFull);
        }
        let charge = self.hold(delivery.publication, copies).ok_or(Metric::DroppedOutboxFull)?;
        self.out.push_overflow(self.conn, Queued::new(delivery, copies, charge));
        Ok(Delivered::Queued)
    }

    fn send_or_queue(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let (publication, maximum) = (delivery.publication, self.out.receive_maximum);
        if !self.out.sending().has_room_at_once(maximum)
            || !self.out.reserve(self.conn, in_flight_bytes(publication, delivery.share))
        {
            if !self.out.sending().can_enqueue(publication.size_bytes(), self.conn.limits()) {
                return Err(Metric::DroppedQueueFull);
            }
            let charge = self.hold(publication, copies).ok_or(Metric::DroppedQueueFull)?;
            if self.out.sending().enqueue(Queued::new(delivery, copies, charge)) {
                self.out.falls_behind(self.conn.context().service.monotonic_ms());
            }
            return Ok(Delivered::Queued);
        }
        let seq = self.out.sending().window.next_free();
        if !self.append_publish(&Outgoing::of(delivery, packet_id_of(seq)), copies, now_ms) {
            return Err(Metric::DroppedTooLarge);
        }
        let kept = keep(delivery.share, delivery.qos, || copies.owned(delivery.publication));
        self.out.sending().window.push(seq, Awaits::first(delivery.qos), kept);
        Ok(Delivered::Sent)
    }

    /// Charges a message that has to wait in this connection. `None`: the connection is above its share.
    fn hold(&mut self, publication: &Publication<'_>, copies: &Copies) -> Option<Arc<Reservation>> {
        let held_bytes = self.out.try_sending().map_or(0, Sending::held_bytes) + self.out.overflow_bytes();
        // A client that only waits for memory is not to blame for it.
        let is_lagging = self.out.is_blocked() || (self.out.has_in_flight() && self.is_behind(held_bytes));
        let size_bytes = publication.size_bytes();
        let priority = match is_lagging {
            false => Priority::High,
            true if held_bytes + size_bytes <= ALLOWANCE_BYTES.max(BURST_MESSAGES * size_bytes) => {
                Priority::Normal
            }
            true => Priority::Low,
        };
        self.out.hold(self.conn, publication, copies, priority)
    }

    /// Whether the client has more to acknowledge than a burst explains.
    fn is_behind(&self, held_bytes: usize) -> bool {
        let since_ms = self.out.cold.as_ref().and_then(|cold| cold.behind_since_ms);
        held_bytes > BURST_BYTES
            || since_ms.is_some_and(|since_ms| {
                self.conn.context().service.monotonic_ms() >= since_ms.get() + BURST_MS
            })
    }

    /// Sends waiting deliveries as far as the window, the outbox and memory have room.
    pub fn send_queued(&mut self) {
        let waits = self.out.overflow_bytes() > 0 || self.out.try_sending().is_some_and(Sending::has_queued);
        if !waits || self.out.is_closing() {
            return;
        }
        let (maximum, now_ms) = (self.out.receive_maximum, self.conn.context().service.clock_ms());
        while let Some(queued) = self.out.pop_overflow(self.conn) {
            self.append_queued(&queued, 0, now_ms);
        }
        while let Some(next) = self.out.try_sending().and_then(|sending| sending.next_queued(maximum)) {
            let bytes = in_flight_bytes(&next.message.borrow(), next.share);
            if !self.out.reserve(self.conn, bytes) {
                return;
            }
            let Some((seq, queued)) = self.out.sending().dequeue(maximum) else { return };
            if self.append_queued(&queued, packet_id_of(seq), now_ms) {
                let kept = keep(queued.share, queued.qos, || queued.message.clone());
                self.out.sending().window.push(seq, Awaits::first(queued.qos), kept);
            }
        }
    }

    /// Returns false if the delivery is dropped instead.
    fn append_queued(&mut self, queued: &Queued, packet_id: u16, now_ms: u64) -> bool {
        let &Queued { ref message, ref subscription_ids, qos, retain, .. } = queued;
        if is_expired(message.expires_at_ms, now_ms) {
            self.report_dropped(message, Metric::DroppedExpired);
            return false;
        }
        let publication = &message.borrow();
        let outgoing = Outgoing { publication, subscription_ids, qos, retain, dup: false, packet_id };
        let fits = self.append_publish(&outgoing, &Copies::default(), now_ms);
        if fits {
            self.conn.context().counters.add_publishes_sent(qos, 1);
        } else {
            self.report_dropped(message, Metric::DroppedTooLarge);
        }
        fits
    }

    /// Calls the function `append_publish`, and reports the packet to traces and delivery events.
    #[inline]
    pub(super) fn append_publish(&mut self, outgoing: &Outgoing<'_>, copies: &Copies, now_ms: u64) -> bool {
        let fits = match self.conn.tenant() {
            None => append_publish(self.out, self.conn, outgoing, (copies, Names::Global), now_ms),
            // A topic outside the tenant has no form that its client could be sent.
            Some(tenant) => tenant.unmount(outgoing.publication.topic).is_some_and(|topic| {
                let publication = &Publication { topic: &topic, ..*outgoing.publication };
                let outgoing = Outgoing { publication, ..*outgoing };
                append_publish(self.out, self.conn, &outgoing, (copies, Names::Local), now_ms)
            }),
        };
        if fits {
            self.conn.traffic.add_message_sent();
            let context = self.conn.context();
            if context.is_traced() {
                context.service.trace(self.conn, &outgoing.event());
            }
            if !context.delivery_interest.is_empty() {
                self.track(outgoing, copies);
            }
        }
        fits
    }

    #[cold]
    fn track(&mut self, outgoing: &Outgoing<'_>, copies: &Copies) {
        let Outgoing { publication, qos, retain, dup, packet_id, .. } = *outgoing;
        let (context, max_bytes) = (self.conn.context(), self.conn.limits().queue_max_bytes as usize);
        let acked = (qos != QoS::AtMostOnce).then_some(DeliveryStage::Acked);
        let stages = std::iter::once(DeliveryStage::Delivered).chain(acked);
        for stage in stages.filter(|stage| context.delivery_interest.contains(*stage)) {
            let is_tracked = self.hold(publication, copies).is_some_and(|charge| {
                let sent = SentMessage { message: copies.owned(publication), qos, retain, dup };
                self.out.sending().tracker.get_or_insert_default().track(
                    stage,
                    packet_id,
                    (sent, charge),
                    max_bytes,
                )
            });
            if !is_tracked {
                context.service.delivery_untracked(stage);
            }
        }
    }

    pub(super) fn append_pubrel(&mut self, packet_id: u16, reason: ReasonCode) {
        self.conn.trace(|| Event::sent("PUBREL").of(packet_id, reason));
        self.out.append(|buf| encode::pubrel(buf, self.conn.version(), packet_id, reason));
    }

    /// Reports a queued or stored message that is dropped.
    pub(super) fn report_dropped(&self, message: &Message, why: Metric) {
        self.conn.report_dropped(&message.borrow(), message.qos, why);
    }
}

/// The rest of a message's expiry interval [MQTT-3.3.2-6], rounded to the nearest second. Rounding up could
/// exceed what the publisher set, if the clock of its node is ahead of ours. A message that has not expired
/// is not sent with 0.
fn left_s(left_ms: u64) -> u32 {
    let nearest = left_ms.saturating_add(500) / 1000;
    u32::try_from(nearest).unwrap_or(u32::MAX).max(u32::from(left_ms > 0))
}

/// Appends a PUBLISH. Returns false and appends nothing if the packet exceeds the client's Maximum Packet
/// Size [MQTT-3.1.2-24] or the limit of MQTT.
fn append_publish(
    out: &mut Outbound,
    conn: &Conn,
    outgoing: &Outgoing<'_>,
    (copies, names): (&Copies, Names),
    now_ms: u64,
) -> bool {
    let publication = outgoing.publication;
    let mut publish = PublishOut {
        version: conn.version(),
        message: publication,
        qos: outgoing.qos,
        dup: outgoing.dup,
        retain: outgoing.retain,
        packet_id: outgoing.packet_id,
        subscription_ids: outgoing.subscription_ids,
        topic_alias: None,
        expiry_s: (publication.expires_at_ms != 0)
            .then(|| left_s(publication.expires_at_ms.saturating_sub(now_ms))),
    };
    if out.alias_maximum > 0 {
        let maximum = out.alias_maximum;
        let aliases = out.sending().aliases.get_or_insert_with(|| Box::new(Aliases::new(conn)));
        publish.topic_alias = aliases.choose(publication.topic, maximum);
    }
    let maximum = out.maximum_packet();
    let fits =
        |publish: &PublishOut<'_>| maximum == u32::MAX || encode::publish_len(publish) <= maximum as usize;
    if !fits(&publish) {
        // A new alias makes this packet longer, so try without it.
        let is_new = publish.topic_alias.is_some_and(|(_, is_new)| is_new);
        publish.topic_alias = publish.topic_alias.filter(|_| !is_new);
        if !is_new || !fits(&publish) {
            return false;
        }
    }
    if copies.encode(out.publish_buffer(outgoing.retain), &publish, names).is_err() {
        return false;
    }
    out.packets = out.packets.saturating_add(1);
    if let Some((alias, true)) = publish.topic_alias
        && let Some(aliases) = &mut out.sending().aliases
    {
        aliases.assign(publication.topic, alias);
    }
    true
}

/// The packet, and the copy that a shared subscription [keeps](keep) until the acknowledgement.
#[inline]
fn in_flight_bytes(publication: &Publication<'_>, share: Option<GroupDelivery>) -> usize {
    packet_bytes(publication) + share.map_or(0, |_| held_bytes(publication))
}

fn keep(
    share: Option<GroupDelivery>,
    qos: QoS,
    message: impl FnOnce() -> Arc<Message>,
) -> Option<Box<Unacknowledged>> {
    share.map(|share| Box::new(Unacknowledged { share, qos, message: message(), sent: true }))
}
