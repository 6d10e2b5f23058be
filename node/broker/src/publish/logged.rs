//! The path through the log: a publish is proposed as a command, and acknowledged by its outcome.

use std::sync::Arc;

use cluster::raft::{Abandoned, Applied};
use mqtt::{Message, Publication, QoS, ReasonCode, topic};
use session::{AckTicket, Cause, Conn, Durability, PublishOrder, Reason};
use state::{Command, Incarnation, LinkedPublish, Outcome, Publish, RefusalCause, has_message_id};

use super::admit::{Admitted, Candidate};
use super::refusal::refuse;
use super::{Order, Plan, Publisher, Request, Turn, site_holds};
use crate::lease::NO_QUORUM;
use crate::log::{Proposal, Sponsor, Urgency};
use crate::pacing::{Cost, Permit};

/// What the acknowledgement of a publish needs of its message. The message itself is freed as soon as it is encoded, by the
/// thread that has allocated it and still has it in its cache.
struct Envelope {
    topic: Box<str>,
    qos: QoS,
    retain: bool,
}

impl Envelope {
    fn of(message: &Message) -> Self {
        Self { topic: message.topic().into(), qos: message.qos, retain: message.retain }
    }

    /// The message without its content.
    fn publication<'a>(&'a self, publisher: &'a Conn) -> Publication<'a> {
        Publication {
            topic: &self.topic,
            payload: &[],
            properties: &[],
            qos: self.qos,
            retain: self.retain,
            expires_at_ms: 0,
            publisher: publisher.client(),
        }
    }
}

impl Publisher {
    /// `None`: the turn of its ended connection has paid for it.
    #[inline]
    pub(super) fn logged_cost(&self, publication: &Publication<'_>, plan: &Plan, turn: Turn) -> Option<Cost> {
        let fan_out = plan.fan_out + self.dispatcher.fan_out(publication.topic);
        if turn == Turn::Last {
            return Cost::of_wide_fan_out(fan_out, publication.size_bytes());
        }
        Some(Cost::of_message(fan_out, publication.size_bytes()))
    }

    pub(crate) fn send_logged(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        skipped: &[Arc<str>],
        permit: Permit,
    ) {
        let Request { conn, publication, ticket, packet_id, link } = *request;
        if link.is_some() && site_holds::is_suspended(conn) {
            return refuse(conn, ticket, RefusalCause::Held);
        }
        let user = self.owning_user(conn, publication);
        let candidate = Candidate { publication, request: Some(request), user, skipped };
        let Admitted { reserved, durability, or_refuse, has_sinks, is_congested } =
            match self.admit_to_log(candidate) {
                Ok(admitted) => admitted,
                Err(refusal) => return self.refuse_unproposed(request, refusal.cause),
            };
        let bytes = publication.size_bytes();
        let fence = self.required_incarnation(request, order);
        let order = order.get_or_insert_default();
        order.log_started(bytes);
        order.throttle_if(|| self.node.log.is_saturated());
        if is_congested {
            order.log_is_congested();
        }
        if has_sinks {
            self.node.report_date();
        }
        let exactly_once = request.exactly_once();
        let (message, command) =
            self.delayed.command(publication, Some(conn), exactly_once).unwrap_or_else(|| {
                let message = publication.to_message();
                let publish = Publish {
                    message: Arc::clone(&message),
                    exactly_once,
                    or_refuse,
                    fence,
                    skipped: skipped.to_vec(),
                    user: user.cloned(),
                    run: None,
                    link: link.copied().map(Box::new),
                };
                (message, Command::Publish(publish))
            });
        let envelope = Envelope::of(&message);
        // The order keys of a site's message may be anywhere in it.
        let sequenced = matches!(link, Some(LinkedPublish::Up { .. })).then_some(message);
        let (this, publisher) = (self.clone(), conn.clone());
        let done = move |result: Result<Applied, Abandoned>| {
            drop(reserved);
            // If it was abandoned, this epoch has ended, and the connection with it. Return before locking: the
            // caller of `submit` may hold that lock.
            let Ok(applied) = result else { return };
            if let Some(order) = publisher.publish_order().lock().as_mut() {
                order.log_ended(applied.at.index, bytes);
                order.throttle_if(|| this.node.log.is_saturated());
            }
            if let Some(message) = &sequenced
                && let Outcome::Refused(refusal) = &applied.outcome
            {
                let scopes = this.node.state().order_scopes(message);
                site_holds::announce(&publisher, packet_id, scopes, refusal);
            }
            this.applied(&publisher, &applied, ticket, &envelope.publication(&publisher));
            this.drain_held(&publisher);
        };
        // In the weaker modes `done` acknowledges a second time, which has no effect.
        let urgency = match durability {
            Durability::Quorum | Durability::Memory => Urgency::Now,
            Durability::Leader => {
                let (this, conn) = (self.clone(), conn.clone());
                Urgency::Persisted(Box::new(move || this.acknowledge(&conn, ticket, ReasonCode::Success)))
            }
        };
        self.node.log.submit(Proposal::new(Sponsor::Paid(permit), command).with(urgency), done);
        if durability == Durability::Memory {
            self.acknowledge(conn, ticket, ReasonCode::Success);
        }
    }

    /// The user who owns a retained message or a `msg-id`.
    #[inline]
    fn owning_user<'a>(&self, conn: &'a Conn, publication: &Publication<'_>) -> Option<&'a Arc<str>> {
        let user = &conn.principal()?.name;
        let needs_owner = publication.retain || has_message_id(publication.properties);
        needs_owner.then_some(user)
    }

    /// A logged publish has been applied here.
    fn applied(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        applied: &Applied,
        ticket: Option<AckTicket>,
        message: &Publication<'_>,
    ) {
        if let Outcome::Refused(refusal) = &applied.outcome {
            return self.refuse_and_audit(conn, ticket, message.topic, refusal.cause);
        }
        let Some(ticket) = ticket else { return };
        let reason = match applied.outcome {
            Outcome::Stale => return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
            // A quorum has it, and nobody gets it yet.
            Outcome::Delayed { .. } => return conn.acks().acknowledge(ticket, ReasonCode::Success),
            // A retained message is kept for later subscribers.
            Outcome::Published { matched: 0, duplicate: false }
                if !message.retain && !self.has_unqueued_subscribers(message) =>
            {
                ReasonCode::NoMatchingSubscribers
            }
            _ => ReasonCode::Success,
        };
        let conn = conn.clone();
        self.shared.when_published(applied.at.index, message, move |epoch_is_current| {
            if epoch_is_current {
                conn.acks().acknowledge(ticket, reason);
            }
        });
    }

    /// Whether a logged message has subscribers that do not get it from a queue. Also true if a persistent session
    /// matches by now: then the others are not searched. A flow counts as a subscriber.
    pub(super) fn has_unqueued_subscribers(&self, message: &Publication<'_>) -> bool {
        if self.observers.tap_for(message.topic).is_some() {
            return true;
        }
        let found = self.node.state().routing().match_publish(
            message.topic,
            message.publisher,
            message.qos,
            self.node.me,
        );
        found.must_log || !found.nodes.is_empty() || !found.shared.is_empty()
    }

    /// PUBREL of a persistent session's own publish.
    pub(crate) fn release(&self, conn: &Arc<Conn>, packet_id: u16) {
        let Some((client, incarnation)) = conn.claim() else { return };
        if self.gate.is_cut_off() {
            // PUBCOMP has no error code for this. On another node the client sends PUBREL again.
            return conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, NO_QUORUM));
        }
        let (client, conn) = (client.clone(), conn.clone());
        self.node.log.submit(
            Proposal::of_node(Command::Forget { client, incarnation, packet_id }),
            move |result| match result.map(|applied| applied.outcome) {
                // A resumed session may repeat a PUBREL whose PUBCOMP was lost. The cluster forgets a packet
                // id only with its PUBREL, so that message is complete.
                Ok(Outcome::Forgotten { known }) if known || conn.is_resumed() => {
                    conn.acks().pubcomp(packet_id, ReasonCode::Success);
                }
                Ok(Outcome::Forgotten { .. }) => {
                    conn.acks().pubcomp(packet_id, ReasonCode::PacketIdentifierNotFound);
                }
                Ok(_) => conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
                Err(_) => {}
            },
        );
    }

    /// The incarnation that must still own the client id when the publish is applied. `None`: it is applied in any case.
    ///
    /// This keeps a client's retained messages in order when it moves: its old node may get a message into the log long
    /// after that.
    fn required_incarnation(&self, request: &Request<'_>, order: &Order) -> Option<Incarnation> {
        let may_drop_if_late = is_retained_before_acknowledged(request.conn, request.publication)
            // After DISCONNECT the client id is released already, and the client may never send the message again.
            && !order.as_deref().is_some_and(PublishOrder::is_disconnected);
        may_drop_if_late.then(|| request.conn.incarnation())?
    }
}

/// Whether the client hears nothing of this message before it is retained, and so cannot rely on it.
fn is_retained_before_acknowledged(conn: &Conn, publication: &Publication<'_>) -> bool {
    // That command names the incarnation together with the packet id.
    let is_exactly_once = || publication.qos == QoS::ExactlyOnce && conn.is_persistent();
    publication.retain
        && publication.qos != QoS::AtMostOnce
        && conn.durability() == Durability::Quorum
        && !is_exactly_once()
        && !topic::is_delayed(publication.topic)
}
