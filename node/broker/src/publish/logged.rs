//! The path through the log: a publish is proposed as a command, and acknowledged by its outcome.

use std::sync::Arc;

use cluster::raft::{Abandoned, Applied};
use mqtt::{Message, Publication, QoS, ReasonCode, Version, topic};
use session::{AckTicket, Cause, Conn, Durability, PublishOrder, PublishRefusal, Reason};
use state::limits::WhenFull;
use state::{Command, Incarnation, Outcome, Publish, message_id};

use super::fan_out::Permit;
use super::{Order, Publisher, Request, refuse};
use crate::lease::NO_QUORUM;

impl Publisher {
    pub(crate) fn send_logged(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        skipped: &[Arc<str>],
        permit: Permit,
    ) {
        let Request { conn, publication, ticket, packet_id } = *request;
        let congested = self.node.is_congested();
        // A 3.x client can be refused only by closing its connection. So its message is taken, and the client
        // is not read until that is applied.
        let cannot_refuse = ticket.is_some() && conn.version() != Version::V5;
        if self.node.refuses_writes() {
            return refuse(conn, ticket, PublishRefusal::DiskShort);
        }
        let Ok(reserved) = self.admission.publish(publication, Some(conn)) else {
            return refuse(conn, ticket, PublishRefusal::Limit);
        };
        if congested && !cannot_refuse && self.node.is_overrun() {
            return refuse(conn, ticket, PublishRefusal::LogFull);
        }
        let user = self.owning_user(conn, publication);
        // It would be acknowledged before `apply` could refuse it.
        if conn.durability() != Durability::Quorum
            && self.node.state().refuses(publication, user.map(AsRef::as_ref), skipped, self.node.me)
        {
            return refuse(conn, ticket, PublishRefusal::Limit);
        }
        // A delayed message always waits for `apply`.
        if conn.durability() != Durability::Quorum
            && ticket.is_some()
            && !topic::is_delayed(publication.topic)
        {
            let checked = self.node.state().check_quotas(publication, user.map(AsRef::as_ref), skipped);
            if let Err(refusal) = checked {
                self.quotas.note_refused(&refusal, 1);
                return refuse_over_quota(conn, ticket, refusal.exceeded);
            }
        }
        let bytes = publication.size_bytes();
        let fence = self.required_incarnation(request, order);
        let order = order.get_or_insert_default();
        order.log_started(bytes);
        order.throttle_if(|| self.node.log.is_saturated());
        if congested {
            order.log_is_congested();
        }
        let exactly_once = (publication.qos == QoS::ExactlyOnce && conn.is_persistent())
            .then(|| Some((conn.incarnation()?, packet_id)))
            .flatten();
        // At QoS 2 from a persistent session, the command has no effect if the session is taken over before the
        // command is in the log. So it must not be acknowledged earlier.
        // Nor may a delayed message, or a retained one beyond the limits: only `apply` can refuse them.
        let needs_quorum = exactly_once.is_some()
            || topic::is_delayed(publication.topic)
            || (publication.retain
                && conn.durability() != Durability::Quorum
                && self.may_not_be_retained(publication, user));
        let durability = if needs_quorum { Durability::Quorum } else { conn.durability() };
        let has_sinks = self.node.date_publish();
        // Only a publish that is not acknowledged yet can be refused. A 3.x client is disconnected for it, which is better
        // than acknowledging a message that is not kept.
        let or_refuse = ticket.is_some()
            && durability == Durability::Quorum
            && (conn.version() == Version::V5 || publication.retain || has_sinks || self.refuses_when_full());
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
                };
                (message, Command::Publish(publish))
            });
        let (this, publisher) = (self.clone(), conn.clone());
        let done = Box::new(move |result: Result<Applied, Abandoned>| {
            drop(reserved);
            drop(permit);
            // If it was abandoned, this epoch has ended, and the connection with it. Return before locking: the
            // caller of `propose` may hold that lock.
            let Ok(applied) = result else { return };
            if let Some(order) = publisher.publish_order().lock().as_mut() {
                order.log_ended(applied.at.index, bytes);
                order.throttle_if(|| this.node.log.is_saturated());
            }
            this.applied(&publisher, &applied, ticket, &message);
            this.drain_held(&publisher);
        });
        match durability {
            Durability::Quorum => self.node.log.propose(command, done),
            // `done` acknowledges a second time, which has no effect.
            Durability::Leader => {
                let (this, conn) = (self.clone(), conn.clone());
                let persisted = move || this.acknowledge(&conn, ticket, ReasonCode::Success);
                self.node.log.propose_persisted(command, Box::new(persisted), done);
            }
            Durability::Memory => {
                self.node.log.propose(command, done);
                self.acknowledge(conn, ticket, ReasonCode::Success);
            }
        }
    }

    /// The user who owns a retained message or a `msg-id`.
    #[inline]
    fn owning_user<'a>(&self, conn: &'a Conn, publication: &Publication<'_>) -> Option<&'a Arc<str>> {
        let user = &conn.principal()?.name;
        let needs_owner = publication.retain || message_id(publication.properties).is_some();
        needs_owner.then_some(user)
    }

    fn may_not_be_retained(&self, publication: &Publication<'_>, user: Option<&Arc<str>>) -> bool {
        let state = self.node.state();
        !state.retained().has_room(publication, user, self.node.me)
            || state.retained().has_quota(publication.topic, user.map(AsRef::as_ref))
    }

    fn refuses_when_full(&self) -> bool {
        let state = self.node.state();
        let cluster = state.cluster();
        cluster.when_full() == WhenFull::Refuse
            || cluster.restricts_storage()
            || state.settings().has_backlog_quotas()
    }

    /// A logged publish has been applied here.
    fn applied(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        applied: &Applied,
        ticket: Option<AckTicket>,
        message: &Message,
    ) {
        if let Outcome::DelayRefused(limit) = applied.outcome {
            self.observers.audit_refusal(conn, "publish", &message.topic, &limit);
            return refuse(conn, ticket, PublishRefusal::Limit);
        }
        if let Outcome::OverQuota(quota) = applied.outcome {
            return refuse_over_quota(conn, ticket, quota);
        }
        let Some(ticket) = ticket else { return };
        let reason = match applied.outcome {
            Outcome::Stale => return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
            Outcome::Refused => return refuse(conn, Some(ticket), PublishRefusal::Limit),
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
    pub(super) fn has_unqueued_subscribers(&self, message: &Message) -> bool {
        if self.observers.tap_for(&message.topic).is_some() {
            return true;
        }
        let found = self.node.state().routing().match_publish(
            &message.topic,
            &message.publisher,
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
        self.node.log.propose(
            Command::Forget { client, incarnation, packet_id },
            Box::new(move |result| match result.map(|applied| applied.outcome) {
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
            }),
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

fn refuse_over_quota(conn: &Arc<Conn>, ticket: Option<AckTicket>, quota: state::QuotaExceeded) {
    let Some(ticket) = ticket else { return refuse(conn, None, PublishRefusal::Limit) };
    conn.context().counters.publish_refused(PublishRefusal::Limit);
    conn.acks().refuse_over_quota(ticket, quota);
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
