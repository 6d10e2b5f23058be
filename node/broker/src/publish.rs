//! PUBLISH. A publish takes one of two paths. Through the log, it is stored by a quorum, and `apply` delivers
//! it on every node. Directly, it goes to the subscribers here, and over the forward streams to the nodes with
//! other subscribers.

use std::sync::Arc;

use cluster::raft::{Abandoned, Applied};
use mqtt::{Message, Publication, QoS, ReasonCode, Version, topic};
use session::{AckTicket, Cause, Conn, Durability, Held, Path, PublishOrder, PublishRefusal};
use smallvec::SmallVec;
use state::{Command, NodeId, NodeIds, Online, Outcome, SharedMatch};

use super::Broker;

/// A search of so many steps in the topic index takes about as long as a delivery.
const STEPS_PER_DELIVERY: usize = 16;

/// A publisher's unfinished publishes; `None`: there are none.
pub(super) type Order = Option<Box<PublishOrder>>;

/// A PUBLISH of a client of this node.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub conn: &'a Arc<Conn>,
    pub publication: &'a Publication<'a>,
    /// For its acknowledgement; `None` at QoS 0.
    pub ticket: Option<AckTicket>,
    pub packet_id: u16,
}

/// Where a publish goes.
pub(super) struct Plan {
    path: Path,
    /// Other nodes with subscribers.
    pub nodes: NodeIds,
    /// The filters of the shared subscriptions that match, each with the node that gets the message.
    pub shared: SmallVec<[(Arc<str>, NodeId); 1]>,
    /// The persistent sessions here that get it at QoS 0.
    pub online: Online,
    /// The length of the search in the topic index.
    steps: usize,
}

impl Plan {
    /// Of a publish that goes through the log, whoever subscribes.
    fn logged() -> Self {
        let (nodes, shared) = (SmallVec::new(), SmallVec::new());
        Self { path: Path::Log, nodes, shared, online: Online::default(), steps: 0 }
    }
}

/// Whether a publish may go now.
#[derive(PartialEq, Eq)]
enum Admission {
    Admitted,
    /// It waits for the lease to come back.
    Waits,
    /// The client has been told so.
    Refused,
}

impl Broker {
    /// Sends a publish to its subscribers, or holds it until the earlier ones of its publisher have gone.
    /// Returns the work that this took, in deliveries.
    pub(super) fn publish_from(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        publication: &Publication<'_>,
        ticket: Option<AckTicket>,
        packet_id: u16,
    ) -> usize {
        if topic::is_reserved(publication.topic) {
            if let Some(ticket) = ticket {
                conn.acks().acknowledge(ticket, ReasonCode::NotAuthorized);
            }
            return 0;
        }
        let request = Request { conn, publication, ticket, packet_id };
        let plan = self.plan(conn, publication);
        let mut order = conn.publish_order().lock();
        self.wait_again_if_leased(&mut order);
        if order.as_deref().is_some_and(PublishOrder::is_over) {
            return 0;
        }
        let admission = self.admit(&request, &mut order, &plan, publication.size_bytes());
        if admission == Admission::Refused {
            return 0;
        }
        if ticket.is_none() && plan.path == Path::Log && self.is_cut_off() {
            // This message waits for the majority. Later ones at QoS 0 need not wait behind it.
            let order = order.get_or_insert_default();
            order.stop_waiting();
            if order.is_full() {
                refuse(conn, ticket, PublishRefusal::LogFull);
                return 0;
            }
        }
        self.fence(conn, &mut order, plan.path);
        let is_free = order.as_deref().is_none_or(|order| order.admits(plan.path));
        let made = if is_free && admission == Admission::Admitted {
            self.send(&request, &mut order, &plan)
        } else {
            let message = publication.to_message();
            order.get_or_insert_default().hold(Held { message, ticket, packet_id, epoch: self.epoch() });
            0
        };
        if let Some(order) = order.as_deref() {
            conn.backpressure().update(order);
        }
        made + plan.steps / STEPS_PER_DELIVERY
    }

    /// Sends held publishes until one has to wait.
    pub(super) fn drain_held(self: &Arc<Self>, conn: &Arc<Conn>) {
        let mut order = conn.publish_order().lock();
        self.send_held(conn, &mut order);
        let Some(order) = order.as_deref() else { return };
        conn.backpressure().update(order);
        if order.is_settled() {
            conn.backpressure().publishes_settled();
        }
    }

    /// With a lease again, new publishes wait for the unfinished ones again.
    fn wait_again_if_leased(&self, order: &mut Order) {
        if let Some(order) = order.as_deref_mut().filter(|order| order.is_given_up())
            && self.may_acknowledge()
        {
            order.wait_again();
        }
    }

    /// Stops at the first publish that has to go on waiting.
    fn send_held(self: &Arc<Self>, conn: &Arc<Conn>, order: &mut Order) {
        self.wait_again_if_leased(order);
        while let Some(held) = order.as_mut().and_then(|order| order.next_held()) {
            // It arrived in an epoch that has ended. Its client was disconnected, and sends the message again.
            if held.epoch != self.epoch() {
                continue;
            }
            let publication = held.message.borrow();
            let request =
                Request { conn, publication: &publication, ticket: held.ticket, packet_id: held.packet_id };
            let plan = self.plan(conn, &publication);
            let admission = self.admit(&request, order, &plan, 0);
            if admission == Admission::Refused {
                continue;
            }
            if admission == Admission::Admitted {
                self.fence(conn, order, plan.path);
                if order.as_deref().is_none_or(|order| order.admits_held(plan.path)) {
                    self.send(&request, order, &plan);
                    continue;
                }
            }
            order.get_or_insert_default().put_back(held);
            return;
        }
    }

    /// Checks the lease before a publish at QoS 1 or 2. `bytes`: its size; 0 if it is held already.
    ///
    /// After a refusal, this also refuses what the client sent before it could read the refusal. Otherwise that
    /// would overtake the refused message, which is sent again.
    fn admit(&self, request: &Request<'_>, order: &mut Order, plan: &Plan, bytes: usize) -> Admission {
        let Request { conn, ticket: Some(ticket), .. } = *request else { return Admission::Admitted };
        let follows_refused =
            || order.as_deref().is_some_and(PublishOrder::has_refused) && conn.acks().follows_refused();
        if self.may_acknowledge_as(conn, plan) {
            // Without a lease, purely local publishes are accepted even after a refusal.
            if !(follows_refused() && self.may_acknowledge()) {
                return Admission::Admitted;
            }
            refuse(conn, Some(ticket), PublishRefusal::NoLease);
            return Admission::Refused;
        }
        if self.is_patient() && !follows_refused() && self.drain_when_leased(conn, bytes) {
            return Admission::Waits;
        }
        order.get_or_insert_default().note_refused();
        conn.context().counters.publish_refused(PublishRefusal::NoLease);
        conn.acks().refuse_publish(ticket, PublishRefusal::NoLease.code());
        Admission::Refused
    }

    /// Whether this node may acknowledge a publish with this plan. Without a lease it may only if the publish
    /// concerns nobody but clean sessions of its own, and the operator allows that.
    pub(super) fn may_acknowledge_as(&self, conn: &Conn, plan: &Plan) -> bool {
        self.may_acknowledge() || self.is_own(conn, plan)
    }

    /// Whether this node may acknowledge the publish without a lease.
    pub(super) fn is_own(&self, conn: &Conn, plan: &Plan) -> bool {
        self.serves_its_own() && !conn.is_persistent() && self.is_only_here(plan)
    }

    fn is_only_here(&self, plan: &Plan) -> bool {
        let me = self.me();
        plan.path == Path::Direct && plan.nodes.is_empty() && plan.shared.iter().all(|(_, node)| *node == me)
    }

    /// Decides which path a publish takes and who gets it.
    fn plan(&self, conn: &Conn, publication: &Publication<'_>) -> Plan {
        if topic::is_delayed(publication.topic) {
            return Plan::logged();
        }
        let me = self.me();
        let found = self.state().routing().match_own_publish(
            publication.topic,
            publication.publisher,
            publication.qos,
            me,
        );
        let at_least_once = publication.qos != QoS::AtMostOnce;
        let exactly_once = publication.qos == QoS::ExactlyOnce && conn.is_persistent();
        let mut shared = SmallVec::new();
        for SharedMatch { filter, nodes } in found.shared {
            if let Some(node) = self.choose_node(&filter, &nodes, publication) {
                shared.push((filter, node));
            }
        }
        // A live node that cannot be reached, or takes no more, gets the publish through the log.
        let unreachable = at_least_once
            && self.wiring().is_some_and(|w| {
                let mut targets =
                    found.nodes.iter().chain(shared.iter().map(|(_, node)| node).filter(|n| **n != me));
                targets.any(|node| !w.forwarder.has_room(*node))
            });
        let logged = publication.retain || found.must_log || exactly_once || unreachable;
        let path = if logged { Path::Log } else { Path::Direct };
        Plan { path, nodes: found.nodes, shared, online: found.online, steps: found.steps }
    }

    /// Returns the deliveries made.
    fn send(self: &Arc<Self>, request: &Request<'_>, order: &mut Order, plan: &Plan) -> usize {
        match plan.path {
            Path::Log => {
                self.send_logged(request, order);
                0
            }
            Path::Direct => self.send_direct(request, order, plan),
        }
    }

    fn send_logged(self: &Arc<Self>, request: &Request<'_>, order: &mut Order) {
        let Request { conn, publication, ticket, packet_id } = *request;
        let congested = self.wiring().is_none_or(|w| w.proposer.is_congested());
        // A 3.x client can be refused only by closing its connection. So its message is taken, and the client
        // is not read until that is applied.
        let cannot_refuse = ticket.is_some() && conn.version() != Version::V5;
        if self.refuses_writes() {
            return refuse(conn, ticket, PublishRefusal::DiskShort);
        }
        if congested && !cannot_refuse {
            return refuse(conn, ticket, PublishRefusal::LogFull);
        }
        let bytes = publication.size_bytes();
        let incarnation = self.required_incarnation(request, order);
        let order = order.get_or_insert_default();
        order.log_started(bytes);
        if congested {
            order.log_is_congested();
        }
        let exactly_once = (publication.qos == QoS::ExactlyOnce && conn.is_persistent())
            .then(|| Some((conn.incarnation()?, packet_id)))
            .flatten();
        // At QoS 2 from a persistent session, the command has no effect if the session is taken over before the
        // command is in the log. So it must not be acknowledged earlier.
        // Nor may a delayed message, which only `apply` can refuse.
        let needs_quorum = exactly_once.is_some() || topic::is_delayed(publication.topic);
        let durability = if needs_quorum { Durability::Quorum } else { conn.durability() };
        // Only a 5.0 client's publish at QoS 1 or 2 that is not acknowledged yet can be refused.
        let or_refuse = ticket.is_some() && conn.version() == Version::V5 && durability == Durability::Quorum;
        let (message, command) = match incarnation {
            Some(incarnation) => {
                let message = publication.to_message();
                (Arc::clone(&message), Command::Retain { message, incarnation, or_refuse })
            }
            None => self.publish_command(publication, Some(conn), exactly_once, or_refuse),
        };
        let (broker, publisher) = (self.clone(), conn.clone());
        let done = Box::new(move |result: Result<Applied, Abandoned>| {
            // If it was abandoned, this epoch has ended, and the connection with it. Return before locking: the
            // caller of `propose` may hold that lock.
            let Ok(applied) = result else { return };
            if let Some(order) = publisher.publish_order().lock().as_mut() {
                order.log_ended(applied.at.index, bytes);
            }
            broker.logged(&publisher, &applied, ticket, &message);
            broker.drain_held(&publisher);
        });
        match durability {
            Durability::Quorum => self.propose(command, done),
            // `done` acknowledges a second time, which has no effect.
            Durability::Leader => {
                let (broker, conn) = (self.clone(), conn.clone());
                let stored = move || broker.acknowledge(&conn, ticket, ReasonCode::Success);
                self.propose_stored(command, Box::new(stored), done);
            }
            Durability::Memory => {
                self.propose(command, done);
                self.acknowledge(conn, ticket, ReasonCode::Success);
            }
        }
    }

    /// A logged publish has been applied here.
    fn logged(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        applied: &Applied,
        ticket: Option<AckTicket>,
        message: &Message,
    ) {
        if let Outcome::DelayRefused(limit) = applied.outcome {
            self.log_not_delayed(conn, &message.topic, &limit);
            return refuse(conn, ticket, PublishRefusal::Limit);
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
        self.when_published(applied.at.index, message, move |epoch_is_current| {
            if epoch_is_current {
                conn.acks().acknowledge(ticket, reason);
            }
        });
    }

    /// Whether a logged message has subscribers that do not get it from a queue. Also true if a persistent session
    /// matches by now: then the others are not searched.
    pub(super) fn has_unqueued_subscribers(&self, message: &Message) -> bool {
        let found =
            self.state().routing().match_publish(&message.topic, &message.publisher, message.qos, self.me());
        found.must_log || !found.nodes.is_empty() || !found.shared.is_empty()
    }

    /// Acknowledges a publish without waiting for the log to apply it. Without a lease it does so later, or refuses
    /// the publish.
    pub(super) fn acknowledge(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        ticket: Option<AckTicket>,
        reason: ReasonCode,
    ) {
        let Some(ticket) = ticket else { return };
        if self.may_acknowledge() {
            conn.acks().acknowledge(ticket, reason);
        } else if reason != ReasonCode::Success && !self.is_patient() {
            // No subscriber got it, so the client can send it again.
            refuse(conn, Some(ticket), PublishRefusal::NoLease);
        } else if !self.is_cut_off() {
            self.lease_loss.acknowledge_later(conn, ticket, reason);
        }
    }
}

/// Refuses a publish and counts that. At QoS 0 the client is not told; a 3.x client is told by closing its
/// connection.
pub(super) fn refuse(conn: &Arc<Conn>, ticket: Option<AckTicket>, why: PublishRefusal) {
    conn.context().counters.publish_refused(why);
    if let Some(ticket) = ticket {
        conn.acks().acknowledge(ticket, why.code());
    }
}
