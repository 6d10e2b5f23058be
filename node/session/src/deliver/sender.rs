//! Appends PUBLISH and PUBREL to a locked outbox.

use std::sync::Arc;

use accounting::Priority;
use mqtt::{Message, Publication, PublishOut, QoS, ReasonCode, encode};
use site_link::{Annotation, Frame as _, Notice};
use state::{QueuedDelivery, packet_id_of};

use super::aliases::Aliases;
use super::copies::Names;
use super::payload::Payload;
use super::sending::Sending;
use super::window::{Awaits, Unacknowledged};
use super::{Copies, Delivered, Delivery, DeliveryStage, SentMessage, SharedMessage, is_expired};
use crate::charge::ALLOWANCE_BYTES;
use crate::outbound::{Outbound, Request, packet_bytes};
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
    pub payload: Payload<'a>,
    /// Set for a delivery from the replicated queue.
    pub queued: Option<&'a QueuedDelivery>,
}

impl<'a> Outgoing<'a> {
    pub fn of(delivery: &Delivery<'a>, packet_id: u16, payload: Payload<'a>) -> Self {
        let &Delivery { publication, qos, retain, subscription_ids, .. } = delivery;
        Self { publication, subscription_ids, qos, retain, dup: false, packet_id, payload, queued: None }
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
        self.out.reclaim_for(self.conn, delivery.publication);
        match self.try_send(delivery, copies, now_ms) {
            Some(result) => result,
            None if delivery.qos == QoS::AtMostOnce => self.send_urgently(delivery, copies, now_ms),
            None => self.enqueue(delivery, copies),
        }
    }

    /// Sends the message if the window and the outbox have room. `None`: it has to wait.
    #[inline(always)]
    pub(super) fn try_send(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Option<Result<Delivered, Metric>> {
        let maximum = self.out.receive_maximum;
        if delivery.qos != QoS::AtMostOnce && !self.out.sending().has_room_at_once(maximum) {
            return None;
        }
        let payload = self.reserve(delivery, copies, Request::Deferrable)?;
        Some(self.append_delivery(delivery, payload, copies, now_ms))
    }

    /// Sends a QoS 0 delivery that found no room at the first attempt. It cannot wait, so it gets the priority that a queued
    /// message would get.
    #[cold]
    fn send_urgently(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let request = Request::Urgent(self.waiting_priority(delivery.publication));
        let payload = self.reserve(delivery, copies, request).ok_or(Metric::DroppedOutboxFull)?;
        self.out.add_urgent_bytes(self.conn, packet_bytes(delivery.publication));
        self.append_delivery(delivery, payload, copies, now_ms)
    }

    #[inline(never)]
    fn enqueue(&mut self, delivery: &Delivery<'_>, copies: &Copies) -> Result<Delivered, Metric> {
        if !self.out.sending().queue.has_room(delivery.publication.size_bytes(), self.conn.limits()) {
            return Err(Metric::DroppedQueueFull);
        }
        let shared = self.hold(delivery.publication, copies).ok_or(Metric::DroppedQueueFull)?;
        let queue = &mut self.out.sending().queue;
        queue.push(delivery, shared);
        if queue.len() == 1 {
            self.out.falls_behind(self.conn.context().service.monotonic_ms());
        }
        Ok(Delivered::Queued)
    }

    /// Appends a live delivery that has room, and puts it in flight.
    #[inline(always)]
    fn append_delivery(
        &mut self,
        delivery: &Delivery<'_>,
        payload: Payload<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let &Delivery { publication, qos, share, .. } = delivery;
        let seq = (qos != QoS::AtMostOnce).then(|| self.out.sending().window.next_free());
        if !self.append_publish(&Outgoing::of(delivery, seq.map_or(0, packet_id_of), payload), copies, now_ms)
        {
            return Err(Metric::DroppedTooLarge);
        }
        if let Some(seq) = seq {
            let kept = share.map(|share| {
                Box::new(Unacknowledged { share, qos, message: copies.owned(publication), sent: true })
            });
            self.out.sending().window.push(seq, Awaits::first(qos), kept);
        }
        Ok(Delivered::Sent)
    }

    /// Charges a message that has to wait in this connection. `None`: the connection is above its share.
    fn hold(&mut self, publication: &Publication<'_>, copies: &Copies) -> Option<Arc<SharedMessage>> {
        let priority = self.waiting_priority(publication);
        // A refusal at low priority is what evicts the stalled clients that have exhausted it.
        if priority == Priority::Normal
            && let Some(shared) = self.out.hold(self.conn, publication, copies, Priority::Low)
        {
            return Some(shared);
        }
        self.out.hold(self.conn, publication, copies, priority)
    }

    /// The priority of a message that is dropped if it gets no memory.
    fn waiting_priority(&self, publication: &Publication<'_>) -> Priority {
        let held_bytes = self.out.try_sending().map_or(0, Sending::held_bytes) + self.out.urgent_bytes();
        // A client that only waits for memory is not to blame for it.
        let is_lagging = self.out.is_blocked() || (self.out.has_in_flight() && self.is_behind(held_bytes));
        let size_bytes = publication.size_bytes();
        match is_lagging {
            false => Priority::High,
            true if held_bytes + size_bytes <= ALLOWANCE_BYTES.max(BURST_MESSAGES * size_bytes) => {
                Priority::Normal
            }
            true => Priority::Low,
        }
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
    #[inline]
    pub fn send_queued(&mut self) {
        if self.out.try_sending().is_some_and(Sending::has_queued) && !self.out.is_closing() {
            self.drain_queue();
        }
    }

    #[inline(never)]
    fn drain_queue(&mut self) {
        let maximum = self.out.receive_maximum;
        let now_ms = self.conn.context().service.clock_ms();
        while self.out.sending().window.has_room(maximum) {
            let Some((shared, options)) = self.out.sending().queue.front() else { return };
            let options = options.clone();
            let message = shared.message.clone();
            let copies = Copies::of_shared(shared.clone());
            let publication = message.borrow();
            let delivery = options.delivery(&publication);
            let result = if is_expired(message.expires_at_ms, now_ms) {
                Err(Metric::DroppedExpired)
            } else {
                let Some(payload) = self.reserve(&delivery, &copies, Request::Queued) else { return };
                self.append_delivery(&delivery, payload, &copies, now_ms)
            };
            self.out.sending().queue.remove_front();
            match result {
                Ok(_) => self.conn.context().counters.add_publishes_sent(delivery.qos, 1),
                Err(why) => self.report_dropped(&message, why),
            }
        }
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

/// Tells a site how to recognize a redelivery of the next PUBLISH, and when that expires.
#[cold]
fn annotate(out: &mut Outbound, outgoing: &Outgoing<'_>) {
    let annotation = Annotation {
        packet_id: outgoing.packet_id,
        queued: outgoing.queued.map(|queued| (queued.seq, queued.received_ms)),
        deadline_ms: outgoing.publication.expires_at_ms,
        is_upgraded: outgoing.retain && outgoing.qos > outgoing.publication.qos,
    };
    if annotation != Annotation::default() {
        Notice::Delivery(annotation).write_packet(out.publish_buffer(outgoing.retain));
    }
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
    if conn.is_link() {
        annotate(out, outgoing);
    }
    let encoded = match outgoing.payload {
        Payload::Copied => copies.encode(out.publish_buffer(outgoing.retain), &publish, names),
        Payload::Shared(shared) => out.append_shared(&publish, shared),
    };
    if encoded.is_err() {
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
