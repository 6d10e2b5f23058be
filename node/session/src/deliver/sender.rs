//! Appends PUBLISH and PUBREL to a locked outbox.

use std::sync::Arc;

use mqtt::{Message, Publication, PublishOut, QoS, ReasonCode, Version, encode};

use super::sending::Queued;
use super::window::{Awaits, Unacknowledged, packet_id_of};
use super::{Copies, Delivered, Delivery, DeliveryStage, GroupDelivery, SentMessage, is_expired};
use crate::outbound::Outbound;
use crate::{Conn, Event, Metric};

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
        if self.out.backlog_bytes() >= self.conn.limits().outbox_max_bytes as usize {
            return Err(Metric::DroppedOutboxFull);
        }
        let fits = self.append_publish(&Outgoing::of(delivery, 0), copies, now_ms);
        fits.then_some(Delivered::Sent).ok_or(Metric::DroppedTooLarge)
    }

    fn send_or_queue(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let limits = self.conn.limits();
        let maximum = self.out.receive_maximum;
        let backlogged = self.out.backlog_bytes() >= limits.outbox_max_bytes as usize;
        let sending = self.out.sending();
        if backlogged || !sending.has_room_at_once(maximum) {
            if sending.enqueue(delivery, copies, limits)? {
                self.out.falls_behind(self.conn.context().service.monotonic_ms());
            }
            return Ok(Delivered::Queued);
        }
        let seq = sending.window.next_free();
        if !self.append_publish(&Outgoing::of(delivery, packet_id_of(seq)), copies, now_ms) {
            return Err(Metric::DroppedTooLarge);
        }
        let kept = keep(delivery.share, delivery.qos, || copies.owned(delivery.publication));
        self.out.sending().window.push(seq, Awaits::first(delivery.qos), kept);
        Ok(Delivered::Sent)
    }

    /// Sends queued deliveries as far as the window and the outbox have room.
    pub fn send_queued(&mut self) {
        if !self.out.try_sending().is_some_and(|sending| sending.has_queued()) || self.out.is_closing() {
            return;
        }
        let context = self.conn.context();
        let now_ms = context.service.clock_ms();
        while self.out.backlog_bytes() < self.conn.limits().outbox_max_bytes as usize {
            let maximum = self.out.receive_maximum;
            let Some((seq, queued)) = self.out.sending().dequeue(maximum) else { return };
            let Queued { message, subscription_ids, share, qos, retain } = &queued;
            if is_expired(message.expires_at_ms, now_ms) {
                self.report_dropped(message, Metric::DroppedExpired);
                continue;
            }
            let (publication, packet_id) = (&message.borrow(), packet_id_of(seq));
            let outgoing =
                Outgoing { publication, subscription_ids, qos: *qos, retain: *retain, dup: false, packet_id };
            if self.append_publish(&outgoing, &Copies::default(), now_ms) {
                let kept = keep(*share, *qos, || message.clone());
                self.out.sending().window.push(seq, Awaits::first(*qos), kept);
                context.counters.add_publishes_sent(*qos, 1);
            } else {
                self.report_dropped(message, Metric::DroppedTooLarge);
            }
        }
    }

    /// Calls the function `append_publish`, and reports the packet to traces and delivery events.
    #[inline]
    pub(super) fn append_publish(&mut self, outgoing: &Outgoing<'_>, copies: &Copies, now_ms: u64) -> bool {
        let fits = append_publish(self.out, self.conn.version(), outgoing, copies, now_ms);
        if fits {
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
            let sent = SentMessage { message: copies.owned(publication), qos, retain, dup };
            if !self.out.sending().tracker.get_or_insert_default().track(stage, packet_id, sent, max_bytes) {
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
    version: Version,
    outgoing: &Outgoing<'_>,
    copies: &Copies,
    now_ms: u64,
) -> bool {
    let publication = outgoing.publication;
    let mut publish = PublishOut {
        version,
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
        let aliases = out.sending().aliases.get_or_insert_default();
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
    if copies.encode(out.publish_buffer(outgoing.retain), &publish).is_err() {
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

fn keep(
    share: Option<GroupDelivery>,
    qos: QoS,
    message: impl FnOnce() -> Arc<Message>,
) -> Option<Box<Unacknowledged>> {
    share.map(|share| Box::new(Unacknowledged { share, qos, message: message(), sent: true }))
}
