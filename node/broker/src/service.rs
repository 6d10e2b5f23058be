//! The broker as connections and forward streams see it. Each call goes to the component that handles it.

use std::net::IpAddr;
use std::sync::Arc;

use accounting::MemoryAccount;
use auth::{Access, Failure};
use cluster::peer::forward::{Delivering, Sink, ToGroup};
use mqtt::{Ack, Connect, Publication, QoS, ReasonCode};
use serde_json::json;
use session::tap::{delivery_event_name, event};
use session::{
    AckTicket, AuthStep, Conn, ConnectRequest, DeliveryInterest, DeliveryStage, Ended, Event, JobTicket,
    LogIn, Metric, Rejection, SentMessage, Service, SiteLink, SubscribeItem, Unacknowledged,
};
use state::{DeliveryStep, DropReason, NodeId, QueueSeq, WORKER_PREFIX};
use util::env;

use crate::Broker;
use crate::access::authenticate::Authentication;
use crate::events::{EventKind, Origin};
use crate::publish::Request;
use crate::sites::{SiteMessage, SiteSession};
use crate::trace::Tracer;

/// The broker as its connections see it.
pub struct Front {
    broker: Arc<Broker>,
    authentication: Arc<Authentication>,
    tracer: Option<Arc<Tracer>>,
}

impl Front {
    pub fn new(broker: Arc<Broker>, access: Access) -> Self {
        Self { authentication: Authentication::new(&broker.acl, &broker.gate, access), broker, tracer: None }
    }

    /// How clients are authenticated at present.
    pub fn access(&self) -> Arc<Access> {
        self.authentication.access()
    }

    /// Changes how clients are authenticated. Connected clients stay until the caller checks their [`Service::withdrawal`].
    pub fn set_access(&self, access: Access) {
        self.authentication.set_access(access);
    }

    /// Reports events of connections to `tracer`, while it wants them.
    #[must_use]
    pub fn traced_by(self, tracer: Arc<Tracer>) -> Self {
        self.broker.node.drops.set_tracer(tracer.clone());
        Self { tracer: Some(tracer), ..self }
    }

    #[inline]
    fn receive(&self, request: Request<'_>, expiry_s: Option<u32>) -> usize {
        let Request { conn, publication, ticket, packet_id, .. } = request;
        if let Some(ticket) = ticket {
            self.broker.observers.publish_timer.begin(conn, ticket);
        }
        if conn.context().is_traced() {
            conn.trace(|| received(publication, packet_id));
            // An answer about a job is not published, and needs no publish rule.
            if self.tracer.as_ref().is_some_and(|tracer| tracer.explains())
                && !publication.topic.starts_with(WORKER_PREFIX)
            {
                self.broker.publisher.explain(conn, publication);
            }
        }
        if publication.topic.starts_with(WORKER_PREFIX) {
            self.broker.work_queues.answer(conn, publication.topic, publication.payload, ticket);
            return 0;
        }
        let stamped =
            self.broker.stamps.apply(conn, conn.client(), publication.topic, publication.properties);
        let stamped = stamped.as_deref().map(|properties| Publication { properties, ..*publication });
        let request = Request { publication: stamped.as_ref().unwrap_or(publication), ..request };
        self.broker.publisher.receive(request, expiry_s, || self.access().denied())
    }

    #[cold]
    fn receive_from_site(&self, request: Request<'_>, link: &Arc<SiteLink>) -> usize {
        let Request { conn, publication, ticket, .. } = request;
        let Some(SiteMessage { decoded, expiry_s, link }) =
            self.broker.sites.receive(conn, link, publication, ticket)
        else {
            return 0;
        };
        let payload = decoded.payload.as_deref().unwrap_or(publication.payload);
        let publication = &Publication { payload, properties: &decoded.properties, ..*publication };
        self.receive(Request { publication, link: link.as_ref(), ..request }, expiry_s)
    }
}

impl Service for Front {
    fn is_draining(&self) -> bool {
        self.broker.drain.is_draining()
    }

    fn has_session(&self, client_id: &str) -> bool {
        self.broker.state().sessions().has_session(client_id)
    }

    fn has_tenants(&self) -> bool {
        self.broker.state().settings().tenant_count() > 0
    }

    fn authenticate(&self, conn: &Arc<Conn>, step: AuthStep<'_>) {
        self.authentication.step(conn, step);
    }

    fn withdrawal(&self, conn: &Conn) -> Option<Failure> {
        self.authentication.withdrawal(conn)
    }

    fn admits_address(&self, address: IpAddr) -> bool {
        !self.broker.state().cluster().is_address_banned(address)
    }

    fn log_in(&self, conn: &Arc<Conn>, connect: &Connect<'_>) -> LogIn {
        self.authentication.log_in(conn, connect)
    }

    fn connect(&self, conn: &Arc<Conn>, request: &ConnectRequest<'_>) {
        let Some(request) = self.authentication.admit(conn, request) else { return };
        let may_claim = |client_id: &str| self.authentication.admits_as(conn, &request, client_id);
        match self.broker.sites.accept(conn, &request, may_claim) {
            None => self.broker.connect.connect(conn, &request),
            Some(SiteSession { client_id, expiry_s }) => {
                let request = ConnectRequest { client_id: &client_id, expiry_s, ..request.into_owned() };
                self.broker.connect.connect(conn, &request);
            }
        }
    }

    fn publish(
        &self,
        conn: &Arc<Conn>,
        publication: &Publication<'_>,
        expiry_s: Option<u32>,
        ticket: Option<AckTicket>,
        packet_id: u16,
    ) -> usize {
        let request = Request { conn, publication, ticket, packet_id, link: None };
        match conn.link() {
            None => self.receive(request, expiry_s),
            Some(link) => self.receive_from_site(request, &link),
        }
    }

    fn is_restored_publish(&self, conn: &Conn, publication: &Publication<'_>, packet_id: u16) -> bool {
        let Publication { topic, payload, .. } = *publication;
        conn.is_persistent()
            && self.broker.state().sessions().had_received(conn.client(), packet_id, topic, payload)
    }

    fn fan_out(&self, topic: &str) -> usize {
        let replicated = self.broker.state().routing().fan_out(topic);
        replicated + self.broker.dispatcher.fan_out(topic)
    }

    fn acknowledged(&self, conn: &Conn, ticket: AckTicket) {
        self.broker.observers.publish_timer.end(conn, ticket);
    }

    fn release(&self, conn: &Arc<Conn>, packet_id: u16) {
        self.broker.publisher.release(conn, packet_id);
    }

    fn subscribe(&self, conn: &Arc<Conn>, packet_id: u16, subscription_id: u32, items: &[SubscribeItem<'_>]) {
        let marked = (subscription_id != 0).then(|| self.broker.overlap.mark(items));
        self.broker.subscriptions.subscribe(
            conn,
            packet_id,
            subscription_id,
            marked.as_deref().unwrap_or(items),
        );
    }

    fn unsubscribe(&self, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]) {
        self.broker.subscriptions.unsubscribe(conn, packet_id, filters);
    }

    fn progress(&self, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        self.broker.queues.acknowledged(conn, steps);
    }

    fn refused(&self, conn: &Arc<Conn>, delivery: Unacknowledged) {
        self.broker.shared.refused(conn, &delivery);
    }

    fn job_acknowledged(&self, conn: &Arc<Conn>, ticket: JobTicket, code: ReasonCode) {
        self.broker.work_queues.acknowledged(conn, ticket, code);
    }

    fn wants_more(&self, conn: &Arc<Conn>) {
        self.broker.resume_deliveries(conn);
        if !conn.is_persistent() {
            self.broker.shared.resume(conn);
        }
    }

    fn will(&self, conn: &Conn) -> Option<Arc<mqtt::Message>> {
        self.broker.state().sessions().will_message(conn.client())
    }

    fn disconnecting(&self, conn: &Conn, why: Ended) {
        self.broker.disconnect.announce(conn, why);
    }

    fn ended(&self, conn: &Arc<Conn>, why: Ended) {
        self.broker.disconnect.ended(conn, why);
    }

    fn clock_ms(&self) -> u64 {
        self.broker.clock().now_ms()
    }

    fn trace(&self, conn: &Conn, event: &Event<'_>) {
        if let Some(tracer) = &self.tracer {
            tracer.note(conn, event);
        }
    }

    fn dropped(&self, conn: &Conn, message: &Publication<'_>, qos: QoS, why: Metric) {
        self.broker.node.drops.delivery(conn, message.topic, qos, why);
        let event = if why == Metric::DroppedExpired { event::EXPIRED } else { event::DROPPED };
        self.broker.observers.tap_event(event, conn, || {
            json!({
                "topic": message.topic,
                "qos": message.qos as u8,
                "publisher": message.publisher,
                "reason": session::drop_reason(why),
            })
        });
    }

    fn memory(&self) -> Arc<MemoryAccount> {
        self.broker.node.memory.clone()
    }

    fn quota_generation(&self) -> Arc<std::sync::atomic::AtomicU16> {
        self.broker.quotas.rates.generation.clone()
    }

    fn publish_limiters(&self, conn: &Conn) -> Vec<Arc<session::overload::PublishLimiter>> {
        self.broker.quotas.rates.of_connection(conn)
    }

    fn delivery_interest(&self) -> Arc<DeliveryInterest> {
        self.broker.observers.delivery_interest.clone()
    }

    fn delivered(&self, conn: &Conn, sent: SentMessage) {
        if let Some(reporter) = self.broker.observers.delivery_reporter(event::MESSAGE_DELIVERED) {
            reporter.sent(conn, sent, None);
        }
    }

    fn delivery_acked(&self, conn: &Conn, sent: SentMessage, ack: &Ack<'_>) {
        if let Some(reporter) = self.broker.observers.delivery_reporter(event::MESSAGE_ACKED) {
            reporter.sent(conn, sent, Some(ack));
        }
    }

    fn delivery_untracked(&self, stage: DeliveryStage) {
        if let Some(reporter) = self.broker.observers.delivery_reporter(delivery_event_name(stage)) {
            reporter.untracked();
        }
    }

    fn rejected(&self, conn: &Conn, rejection: Rejection<'_>) {
        self.broker.observers.record(EventKind::Refusal, conn, rejection);
    }

    fn rejected_early(&self, address: &str, rejection: Rejection<'_>) {
        let origin = Origin { user: None, is_admitted: false, address: &|| address.to_owned() };
        self.broker.observers.events.reject(EventKind::Refusal, origin, rejection);
    }

    fn publish_dropped(&self, conn: &Conn) {
        self.broker.node.drops.publish(conn, DropReason::Overloaded, None);
    }

    fn monotonic_ms(&self) -> u64 {
        env::boot_ms()
    }

    fn last_incarnation(&self) -> state::Incarnation {
        self.broker.state().sessions().last_incarnation()
    }
}

fn received<'a>(publication: &Publication<'a>, packet_id: u16) -> Event<'a> {
    let Publication { topic, qos, retain, payload, properties, .. } = *publication;
    Event {
        topic: Some(topic),
        qos: Some(qos),
        packet_id: (qos != QoS::AtMostOnce).then_some(packet_id),
        payload: Some(payload),
        properties,
        ..Event::received("PUBLISH").saying(if retain { "retain flag set" } else { "" })
    }
}

/// The broker as the forward streams see it. What arrives is delivered here or dropped. It is never forwarded
/// again, unless it is for a shared subscription whose members here cannot take it or are busy.
pub struct FromPeers(pub Arc<Broker>);

impl Sink for FromPeers {
    fn deliver(
        &self,
        from: NodeId,
        _lane: u16,
        publication: &Publication<'_>,
        share: Option<ToGroup<'_>>,
    ) -> Option<Delivering> {
        // `flush` writes it, once for the whole batch.
        session::hold_writes(|| match share {
            Some(share) => {
                if share.is_fence() {
                    self.0.shared.receive_signal(from, publication);
                } else {
                    self.0.shared.deliver(share, publication);
                }
                None
            }
            None => self.0.dispatcher.deliver_forwarded(publication),
        })
    }

    fn flush(&self) {
        session::flush_writes();
    }
}
