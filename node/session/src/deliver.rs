//! Messages to a client: the in-flight window of QoS 1 and 2, the queue for it, and the encoding per
//! receiver.

use std::collections::VecDeque;
use std::sync::Arc;

use mqtt::{Message, Publication, PublishOut, QoS, ReasonCode, Version, encode};
use state::{DeliveryStep, QueueSeq, Stored};

use super::aliases::Aliases;
use super::copies::Copies;
use super::outbound::{Flags, Outbound};
use super::window::{Awaits, Unacknowledged, Window, packet_id_of};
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
    /// Waits for room in the client's window.
    Queued,
    /// Not delivered, and counted with its reason.
    Dropped,
    /// Not delivered: a retained message of the topic must be sent first, see
    /// [`Conn::deliver_after_retained`].
    TooEarly,
}

/// A delivery of a clean session that waits for room.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) message: Arc<Message>,
    subscription_ids: Box<[u32]>,
    share: Option<GroupDelivery>,
    pub(super) qos: QoS,
    retain: bool,
}

impl Waiting {
    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.message.size_bytes()
    }
}

/// State of the deliveries to one client.
#[derive(Debug)]
pub(super) struct Sending {
    pub(super) window: Window,
    pub(super) waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    aliases: Option<Box<Aliases>>,
    /// Stored deliveries that were skipped, and are not reported yet.
    passed_over: Vec<QueueSeq>,
    /// The window's positions are those of the replicated queue.
    stored: bool,
}

impl Default for Sending {
    fn default() -> Self {
        Self {
            window: Window::starting_at(0),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            aliases: None,
            passed_over: Vec::new(),
            stored: false,
        }
    }
}

impl Sending {
    pub fn stored_from(head: QueueSeq) -> Self {
        Self { window: Window::starting_at(head), stored: true, ..Self::default() }
    }

    pub fn has_room(&self, maximum: u16) -> bool {
        self.window.has_room(maximum)
    }

    /// Whether a delivery could be sent without waiting for others.
    pub fn has_room_at_once(&self, maximum: u16) -> bool {
        self.waiting.is_empty() && self.has_room(maximum)
    }

    pub fn is_idle(&self) -> bool {
        !self.stored && self.window.is_empty() && self.waiting.is_empty() && self.aliases.is_none()
    }
}

/// An acknowledgement by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAck {
    Ack,
    Rec,
    Comp,
}

/// A PUBLISH as it will be encoded.
struct Form<'a> {
    publication: &'a Publication<'a>,
    subscription_ids: &'a [u32],
    qos: QoS,
    retain: bool,
    dup: bool,
    packet_id: u16,
}

fn is_expired(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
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
    form: &Form<'_>,
    copies: &Copies,
    now_ms: u64,
) -> bool {
    let publication = form.publication;
    let mut publish = PublishOut {
        version,
        message: publication,
        qos: form.qos,
        dup: form.dup,
        retain: form.retain,
        packet_id: form.packet_id,
        subscription_ids: form.subscription_ids,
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
    if copies.encode(out.publish_buffer(form.retain), &publish).is_err() {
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

/// Why a message was not delivered, for people.
pub fn drop_reason(metric: Metric) -> &'static str {
    match metric {
        Metric::DroppedExpired => "the message has expired",
        Metric::DroppedOutboxFull => "the client does not read: its outbox is full",
        Metric::DroppedQueueFull => "the client does not acknowledge: its queue is full",
        Metric::DroppedTooLarge => "it is larger than the client takes",
        Metric::DroppedDenied => "the rules do not let the client read the topic",
        _ => "the connection is not open",
    }
}

fn dropped(message: &Message, why: Metric) -> Event<'_> {
    let (topic, qos) = (Some(&*message.topic), Some(message.qos));
    Event { topic, qos, ..Event::here("dropped").saying(drop_reason(why)) }
}

impl Conn {
    /// Calls the function `append_publish`, and traces the packet.
    fn append_publish(&self, out: &mut Outbound, form: &Form<'_>, copies: &Copies, now_ms: u64) -> bool {
        let fits = append_publish(out, self.version(), form, copies, now_ms);
        if fits {
            self.trace(|| form.event());
        }
        fits
    }

    fn report_dropped(&self, message: &Message, why: Metric) {
        self.trace(|| dropped(message, why));
        self.context().service.dropped(self, &message.borrow(), why);
    }

    fn append_pubrel(&self, out: &mut Outbound, packet_id: u16, reason: ReasonCode) {
        self.trace(|| Event::sent("PUBREL").of(packet_id, reason));
        let version = self.version();
        out.append(|buf| encode::pubrel(buf, version, packet_id, reason));
    }

    /// Delivers to a clean session, or at QoS 0 to any session. All deliveries of a message at one time get the
    /// same `copies`. `now_ms` is the cluster's clock.
    ///
    /// A message is dropped if it has expired, if it exceeds the client's Maximum Packet Size, and if the
    /// connection is not accepted yet or is closing; at QoS 0 also while the outbox is above its limit, at
    /// QoS 1 and 2 while the queue is full. QoS 1 and 2 to a persistent session are dropped too, because
    /// [`Conn::deliver_stored`] delivers them.
    pub fn deliver(self: &Arc<Self>, delivery: &Delivery<'_>, copies: &Copies, now_ms: u64) -> Delivered {
        let delivered = self.attempt(delivery, copies, now_ms);
        self.count(delivery, delivered)
    }

    /// As [`Conn::deliver`], for a message that another client can get instead.
    ///
    /// # Errors
    /// The message was not delivered. The metric says why, and is not incremented.
    pub fn offer(
        self: &Arc<Self>,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let delivered = self.attempt(delivery, copies, now_ms).inspect_err(|why| {
            let detail = format!("{}; another member is asked", drop_reason(*why));
            self.trace(|| delivery.event("not taken").saying(detail));
        })?;
        Ok(self.count(delivery, Ok(delivered)))
    }

    fn attempt(
        self: &Arc<Self>,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        if is_expired(delivery.publication.expires_at_ms, now_ms) {
            return Err(Metric::DroppedExpired);
        }
        let stored = self.is_persistent() && delivery.qos != QoS::AtMostOnce;
        if stored || !self.is_accepted() {
            return Err(Metric::DroppedClosed);
        }
        self.with_out(|out| {
            // A publish with RETAIN replaces the retained message that is still to be sent.
            let is_newer = !delivery.publication.retain;
            if is_newer && out.replays().is_some_and(|replays| replays.is_ahead(delivery.publication.topic)) {
                return Ok(Delivered::TooEarly);
            }
            self.append(out, delivery, copies, now_ms)
        })
    }

    /// How many QoS 1 and 2 deliveries a clean session can be sent at once; 0 while anything is queued. For
    /// QoS 0: 1 if one can be sent.
    pub fn room(&self, qos: QoS) -> u32 {
        if !self.is_accepted() {
            return 0;
        }
        let outbox_max = self.limits().outbox_max_bytes as usize;
        let out = self.out.lock();
        if out.is_closing() || out.backlog_bytes() >= outbox_max {
            return 0;
        }
        let sending = out.cold.as_ref().and_then(|cold| cold.sending.as_ref());
        match sending {
            _ if qos == QoS::AtMostOnce => 1,
            None => u32::from(out.receive_maximum),
            Some(sending) if !sending.waiting.is_empty() => 0,
            Some(sending) => u32::from(out.receive_maximum).saturating_sub(sending.window.open()),
        }
    }

    /// Sends the message, queues it, or returns why not. Called with the outbox locked.
    pub(super) fn append(
        &self,
        out: &mut Outbound,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        if out.is_closing() {
            return Err(Metric::DroppedClosed);
        }
        if delivery.qos != QoS::AtMostOnce {
            return self.send_or_queue(out, delivery, copies, now_ms);
        }
        if out.backlog_bytes() >= self.limits().outbox_max_bytes as usize {
            return Err(Metric::DroppedOutboxFull);
        }
        let fits = self.append_publish(out, &delivery.form(0), copies, now_ms);
        fits.then_some(Delivered::Sent).ok_or(Metric::DroppedTooLarge)
    }

    fn send_or_queue(
        &self,
        out: &mut Outbound,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Result<Delivered, Metric> {
        let limits = self.limits();
        let message = || copies.owned(delivery.publication);
        let maximum = out.receive_maximum;
        let backlogged = out.backlog_bytes() >= limits.outbox_max_bytes as usize;
        let sending = out.sending();
        if backlogged || !sending.waiting.is_empty() || !sending.window.has_room(maximum) {
            if sending.waiting.len() >= limits.queue_max as usize {
                return Err(Metric::DroppedQueueFull);
            }
            let waiting = Waiting {
                message: message(),
                subscription_ids: delivery.subscription_ids.into(),
                share: delivery.share,
                qos: delivery.qos,
                retain: delivery.retain,
            };
            let bytes = sending.waiting_bytes + waiting.size_bytes();
            if bytes > limits.queue_max_bytes as usize && !sending.waiting.is_empty() {
                return Err(Metric::DroppedQueueFull);
            }
            sending.waiting_bytes = bytes;
            sending.waiting.push_back(waiting);
            if sending.waiting.len() == 1 {
                out.falls_behind(self.context().service.monotonic_ms());
            }
            return Ok(Delivered::Queued);
        }
        let seq = sending.window.next_free();
        if !self.append_publish(out, &delivery.form(packet_id_of(seq)), copies, now_ms) {
            return Err(Metric::DroppedTooLarge);
        }
        let kept = keep(delivery.share, delivery.qos, message);
        out.sending().window.push(seq, awaits_first(delivery.qos), kept);
        Ok(Delivered::Sent)
    }

    pub(super) fn count(&self, delivery: &Delivery<'_>, delivered: Result<Delivered, Metric>) -> Delivered {
        let counters = &self.context().counters;
        match delivered {
            Ok(Delivered::Sent) => counters.add_publishes_sent(delivery.qos, 1),
            Ok(Delivered::Queued) => {
                self.trace(|| delivery.event("waiting").saying("for the client's earlier messages"));
            }
            Ok(_) => {}
            Err(metric) => {
                self.trace(|| delivery.event("dropped").saying(drop_reason(metric)));
                self.context().service.dropped(self, delivery.publication, metric);
                counters.increment(metric);
            }
        }
        delivered.unwrap_or(Delivered::Dropped)
    }

    /// Sends the queue of a persistent session in order, as far as the client's window and the outbox allow.
    /// Returns how many of `items` were taken. Positions below [`Conn::next_seq`] were taken before and are
    /// skipped, so two threads may call this at once. If not all were taken,
    /// [`Service::wants_more`](super::Service::wants_more) follows. `items` must begin at or below `next_seq`
    /// and include every unfinished position.
    pub fn deliver_stored(self: &Arc<Self>, items: &[Stored], now_ms: u64) -> usize {
        if !self.is_accepted() {
            return 0;
        }
        let limits = self.limits();
        let mut passed_over = false;
        let (mut sent, mut expired, mut too_large) = ([0; 3], 0, 0);
        let taken = self.with_out(|out| {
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
                if !room || !(item.received || window.has_room(maximum)) {
                    out.flags.set(Flags::WANTS_MORE);
                    out.falls_behind(self.context().service.monotonic_ms());
                    return index;
                }
                let packet_id = packet_id_of(item.seq);
                if item.received {
                    window.push(item.seq, Awaits::Comp, None);
                    self.append_pubrel(out, packet_id, ReasonCode::Success);
                    continue;
                }
                let fits = if !item.dup && is_expired(item.message.expires_at_ms, now_ms) {
                    self.report_dropped(&item.message, Metric::DroppedExpired);
                    expired += 1;
                    false
                } else {
                    let publication = item.message.borrow();
                    let form = Form {
                        publication: &publication,
                        subscription_ids: &item.subscription_ids,
                        qos: item.qos,
                        retain: item.retain,
                        dup: item.dup,
                        packet_id,
                    };
                    let fits = self.append_publish(out, &form, &Copies::default(), now_ms);
                    if !fits {
                        self.report_dropped(&item.message, Metric::DroppedTooLarge);
                    }
                    too_large += u64::from(!fits);
                    fits
                };
                let sending = out.sending();
                if fits {
                    sending.window.push(item.seq, awaits_first(item.qos), None);
                    sent[item.qos as usize] += 1;
                } else {
                    // Counts as delivered [MQTT-3.1.2-25].
                    sending.window.skip(item.seq);
                    sending.passed_over.push(item.seq);
                    passed_over = true;
                }
            }
            items.len()
        });
        let counters = &self.context().counters;
        for (metric, n) in [(Metric::DroppedExpired, expired), (Metric::DroppedTooLarge, too_large)] {
            if n > 0 {
                counters.add(metric, n);
            }
        }
        for (qos, n) in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().zip(sent) {
            if n > 0 {
                counters.add_publishes_sent(qos, n);
            }
        }
        if passed_over {
            self.wake();
        }
        taken
    }

    /// Takes a stored delivery without sending it, because the client's ACL denies it. All earlier ones must have been
    /// taken. Returns false if it was taken before; otherwise the caller has to record that it is over.
    pub fn skip_denied(&self, item: &Stored) -> bool {
        let mut out = self.out.lock();
        if out.is_closing() || item.seq < out.sending().window.next() {
            return false;
        }
        out.sending().window.skip(item.seq);
        drop(out);
        self.count_denied(&item.message.borrow());
        true
    }

    /// Counts and traces a message that is not sent because the client's ACL denies it.
    pub fn count_denied(&self, publication: &Publication<'_>) {
        let delivery =
            Delivery { publication, qos: publication.qos, retain: false, subscription_ids: &[], share: None };
        self.count(&delivery, Err(Metric::DroppedDenied));
    }

    /// The first queue position of a persistent session that this connection has not taken.
    pub fn next_seq(&self) -> QueueSeq {
        self.out
            .lock()
            .cold
            .as_ref()
            .and_then(|cold| cold.sending.as_ref())
            .map_or(0, |sending| sending.window.next())
    }

    /// The first queue position that may not have been sent. The cluster is told it when the session is
    /// released. Equal to [`Conn::next_seq`].
    pub fn sent_upto(&self) -> QueueSeq {
        self.next_seq()
    }

    /// Sends PUBREL for these positions, because their PUBRECs are recorded.
    pub fn received(self: &Arc<Self>, seqs: &[QueueSeq]) {
        self.with_out(|out| {
            for seq in seqs {
                let Some(sending) = out.cold.as_mut().and_then(|cold| cold.sending.as_mut()) else { return };
                if sending.window.awaits(*seq) == Some(Awaits::Record) {
                    sending.window.advance(*seq, Awaits::Comp);
                    self.append_pubrel(out, packet_id_of(*seq), ReasonCode::Success);
                }
            }
        });
    }

    /// Handles PUBACK, PUBREC or PUBCOMP. Adds to `steps` what the cluster has to record. Returns whether
    /// more stored deliveries can be sent now.
    ///
    /// # Errors
    /// The delivery does not await this packet.
    pub(super) fn client_ack(
        self: &Arc<Self>,
        ack: ClientAck,
        packet_id: u16,
        code: ReasonCode,
        steps: &mut Vec<(QueueSeq, DeliveryStep)>,
    ) -> Result<bool, ReasonCode> {
        let mut refused = None;
        let (known, hungry) = self.with_out(|out| {
            let sending = out.cold.as_mut().and_then(|cold| cold.sending.as_mut());
            let Some(sending) = sending else { return Ok((false, false)) };
            let Some((seq, awaits)) = sending.window.find(packet_id) else { return Ok((false, false)) };
            let stored = sending.stored;
            let (next, step) = match (ack, awaits) {
                // An error acknowledgement ends the delivery [MQTT-4.4.0-2].
                (ClientAck::Ack, Awaits::Ack) | (ClientAck::Rec, Awaits::Rec) if code.is_error() => {
                    refused = sending.window.take_kept_of(seq);
                    (Awaits::Nothing, Some(DeliveryStep::Refused))
                }
                (ClientAck::Ack, Awaits::Ack) | (ClientAck::Comp, Awaits::Comp) => {
                    (Awaits::Nothing, Some(DeliveryStep::Done))
                }
                (ClientAck::Rec, Awaits::Rec) if stored => (Awaits::Record, Some(DeliveryStep::Received)),
                (ClientAck::Rec, Awaits::Rec | Awaits::Comp) => (Awaits::Comp, None),
                (ClientAck::Rec, Awaits::Record) => return Ok((true, false)),
                _ => return Err(ReasonCode::ProtocolError),
            };
            sending.window.advance(seq, next);
            match step {
                Some(step) if stored => steps.push((seq, step)),
                None => self.append_pubrel(out, packet_id, ReasonCode::Success),
                Some(_) => {}
            }
            if next == Awaits::Nothing {
                self.send_waiting(out);
            }
            Ok((true, next == Awaits::Nothing && out.flags.has(Flags::WANTS_MORE)))
        })?;
        if let Some(refused) = refused {
            self.context().service.refused(self, *refused);
        }
        if !known {
            self.context().counters.increment(Metric::UnknownPacketIds);
            if ack == ClientAck::Rec && !code.is_error() {
                let reason = ReasonCode::PacketIdentifierNotFound;
                self.with_out(|out| self.append_pubrel(out, packet_id, reason));
            }
        }
        Ok(hungry)
    }

    /// Sends queued deliveries as far as the window has room. Called with the outbox locked.
    pub(super) fn send_waiting(&self, out: &mut Outbound) {
        let has_waiting = |out: &Outbound| {
            let sending = out.cold.as_ref().and_then(|cold| cold.sending.as_ref());
            sending.is_some_and(|sending| !sending.waiting.is_empty())
        };
        if !has_waiting(out) || out.is_closing() {
            return;
        }
        let context = self.context();
        let now_ms = context.service.clock_ms();
        while out.backlog_bytes() < self.limits().outbox_max_bytes as usize {
            let maximum = out.receive_maximum;
            let sending = out.sending();
            if !sending.window.has_room(maximum) {
                return;
            }
            let seq = sending.window.next_free();
            let Some(waiting) = sending.waiting.pop_front() else { return };
            sending.waiting_bytes -= waiting.size_bytes();
            if is_expired(waiting.message.expires_at_ms, now_ms) {
                self.report_dropped(&waiting.message, Metric::DroppedExpired);
                context.counters.increment(Metric::DroppedExpired);
                continue;
            }
            let publication = waiting.message.borrow();
            let form = Form {
                publication: &publication,
                subscription_ids: &waiting.subscription_ids,
                qos: waiting.qos,
                retain: waiting.retain,
                dup: false,
                packet_id: packet_id_of(seq),
            };
            if self.append_publish(out, &form, &Copies::default(), now_ms) {
                let kept = keep(waiting.share, waiting.qos, || waiting.message.clone());
                out.sending().window.push(seq, awaits_first(waiting.qos), kept);
                context.counters.add_publishes_sent(waiting.qos, 1);
            } else {
                self.report_dropped(&waiting.message, Metric::DroppedTooLarge);
                context.counters.increment(Metric::DroppedTooLarge);
            }
        }
    }

    /// Takes the messages of shared subscriptions that this client has not acknowledged, oldest first, so
    /// that other members can get them. For [`Service::ended`](super::Service::ended).
    pub fn take_unacknowledged(&self) -> Vec<Unacknowledged> {
        let mut out = self.out.lock();
        let Some(sending) = out.cold.as_mut().and_then(|cold| cold.sending.as_mut()) else {
            return Vec::new();
        };
        let mut all: Vec<_> = sending.window.take_kept().collect();
        all.extend(sending.waiting.drain(..).filter_map(|waiting| {
            let Waiting { message, qos, .. } = waiting;
            Some(Unacknowledged { share: waiting.share?, qos, message, sent: false })
        }));
        sending.waiting_bytes = 0;
        all
    }

    /// Takes the stored deliveries that were skipped since the last call.
    pub(super) fn take_skipped(&self) -> Vec<QueueSeq> {
        let mut out = self.out.lock();
        let sending = out.cold.as_mut().and_then(|cold| cold.sending.as_mut());
        sending.map(|sending| std::mem::take(&mut sending.passed_over)).unwrap_or_default()
    }
}

impl Form<'_> {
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

impl<'a> Delivery<'a> {
    fn event(&self, what: &'static str) -> Event<'a> {
        Event { topic: Some(self.publication.topic), qos: Some(self.qos), ..Event::here(what) }
    }

    fn form(&self, packet_id: u16) -> Form<'a> {
        Form {
            publication: self.publication,
            subscription_ids: self.subscription_ids,
            qos: self.qos,
            retain: self.retain,
            dup: false,
            packet_id,
        }
    }
}

fn awaits_first(qos: QoS) -> Awaits {
    if qos == QoS::ExactlyOnce { Awaits::Rec } else { Awaits::Ack }
}

fn keep(
    share: Option<GroupDelivery>,
    qos: QoS,
    message: impl FnOnce() -> Arc<Message>,
) -> Option<Box<Unacknowledged>> {
    share.map(|share| Box::new(Unacknowledged { share, qos, message: message(), sent: true }))
}
