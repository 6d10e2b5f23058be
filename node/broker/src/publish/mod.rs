//! PUBLISH, in the order of this file: [`Publisher::receive`] validates and authorizes it, `plan` chooses its path,
//! `admit` checks the lease, and `send` takes one of two paths once the client's earlier publishes allow it.
//!
//! Through the log (`logged.rs`), it is stored by a quorum, and `apply` delivers it on every node. Directly (`direct.rs`),
//! it goes to the subscribers here, and over the forward streams to the nodes with other subscribers.
//!
//! [`RefusalCause`] lists the reasons to refuse a publish in order, and `refusal.rs` reports them.

mod acknowledge;
mod admit;
mod births;
pub mod delayed;
mod departure;
mod direct;
mod explain;
mod logged;
pub mod operator;
pub(crate) mod refusal;
mod site_holds;
pub mod stamps;
pub(crate) mod turn;
pub(crate) mod will;

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use accounting::Resource;
use auth::Denied;
use mqtt::{Publication, QoS, ReasonCode, Version, tenant, topic};
use parking_lot::Mutex;
use session::{AckTicket, Cause, Conn, Held, Metric, Path, PublishOrder, Reason};
use smallvec::SmallVec;
use state::limits::STEPS_PER_DELIVERY;
use state::{DropReason, Incarnation, LinkedPublish, NodeId, NodeIds, Online, RefusalCause, SharedMatch};
use util::env::Instant;

use self::births::SparkplugRole;
use self::delayed::{DelayedMessages, NotDelayed};
use self::direct::ForwardLink;
use self::refusal::{refuse, refuse_with_successors};
use self::turn::Turn;
use crate::access::Acl;
use crate::admission::StateAdmission;
use crate::deliver::Dispatcher;
use crate::lease::LeaseGate;
use crate::node::LocalNode;
use crate::observe::Observers;
use crate::pacing::{Pacer, Permit};
use crate::quotas::QuotaEnforcer;
use crate::shared::SharedSubscriptions;
use crate::topics::final_topic;

/// Why a topic that [`LocalNode::is_undeliverable`] is refused.
pub const UNDELIVERABLE: &str = "a tenant's topic must have the form $tenant/NAME/TOPIC, or $PREFIX/$tenant/NAME/TOPIC if it begins with $";

impl LocalNode {
    /// Whether a topic is within a tenant whose clients could not be sent it. The state must not be locked.
    #[inline]
    pub fn is_undeliverable(&self, topic: &str) -> bool {
        if !topic.starts_with('$') {
            return false;
        }
        let topic = final_topic(topic);
        tenant::of_topic(topic).is_some() && self.state().settings().is_undeliverable(topic)
    }
}

/// A publisher's unfinished publishes; `None`: there are none.
type Order = Option<Box<PublishOrder>>;

/// A PUBLISH of a client of this node.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub conn: &'a Arc<Conn>,
    pub publication: &'a Publication<'a>,
    /// For its acknowledgement; `None` at QoS 0.
    pub ticket: Option<AckTicket>,
    pub packet_id: u16,
    /// Set if it has come over a site link, at QoS 1 or 2.
    pub link: Option<&'a LinkedPublish>,
}

impl Request<'_> {
    /// The incarnation and the packet ID of a persistent session's publish at QoS 2.
    fn exactly_once(&self) -> Option<(Incarnation, u16)> {
        if self.publication.qos != QoS::ExactlyOnce || !self.conn.is_persistent() {
            return None;
        }
        Some((self.conn.incarnation()?, self.packet_id))
    }
}

/// Where a publish goes.
struct Plan {
    path: Path,
    /// Other nodes with subscribers.
    nodes: NodeIds,
    /// The filters of the shared subscriptions that match, each with the node that gets the message.
    shared: SmallVec<(Arc<str>, NodeId), 1>,
    /// The persistent sessions here that get it at QoS 0.
    online: Online,
    /// The length of the search in the topic index.
    steps: usize,
    /// What it costs besides its clean subscribers, in deliveries.
    fan_out: usize,
    /// The queues of flows that reject it.
    skipped: Vec<Arc<str>>,
    sparkplug: SparkplugRole,
}

impl Plan {
    /// Of a publish that goes through the log, regardless of its subscribers.
    fn logged() -> Self {
        let (nodes, shared) = (SmallVec::new(), SmallVec::new());
        Self {
            path: Path::Log,
            nodes,
            shared,
            online: Online::default(),
            steps: 0,
            fan_out: 0,
            skipped: Vec::new(),
            sparkplug: SparkplugRole::Untracked,
        }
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

/// Handles the PUBLISH and PUBREL packets of this node's clients, and the messages of operators.
pub struct Publisher {
    node: Arc<LocalNode>,
    gate: Arc<LeaseGate>,
    acl: Arc<Acl>,
    observers: Arc<Observers>,
    dispatcher: Arc<Dispatcher>,
    shared: Arc<SharedSubscriptions>,
    delayed: Arc<DelayedMessages>,
    admission: Arc<StateAdmission>,
    quotas: Arc<QuotaEnforcer>,
    pub(crate) direct_pacer: Arc<Pacer>,
    /// The last applied entry that may have published a will.
    last_will_index: AtomicU64,
    /// Publishes that other nodes have confirmed. They are acknowledged once there is a lease.
    deferred_acks: Mutex<Vec<(Arc<Conn>, AckTicket, ReasonCode)>>,
    /// Ended connections whose wills had to wait, by deadline.
    held_wills: Mutex<VecDeque<(Instant, Weak<Conn>)>>,
}

impl Publisher {
    #[expect(clippy::too_many_arguments, reason = "a component names each of its dependencies")]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        gate: &Arc<LeaseGate>,
        acl: &Arc<Acl>,
        admission: &Arc<StateAdmission>,
        quotas: &Arc<QuotaEnforcer>,
        observers: &Arc<Observers>,
        dispatcher: &Arc<Dispatcher>,
        shared: &Arc<SharedSubscriptions>,
        delayed: &Arc<DelayedMessages>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            gate: gate.clone(),
            acl: acl.clone(),
            observers: observers.clone(),
            dispatcher: dispatcher.clone(),
            shared: shared.clone(),
            delayed: delayed.clone(),
            admission: admission.clone(),
            quotas: quotas.clone(),
            direct_pacer: Pacer::new(Arc::new(ForwardLink), Resource::Forward, &node.waits, &node.runtime),
            last_will_index: AtomicU64::default(),
            deferred_acks: Mutex::default(),
            held_wills: Mutex::default(),
        })
    }

    /// Handles a PUBLISH. Returns the work that this took, in deliveries. `denied` says how a 3.x client is refused.
    pub(crate) fn receive(
        self: &Arc<Self>,
        request: Request<'_>,
        expiry_s: Option<u32>,
        denied: impl FnOnce() -> Denied,
    ) -> usize {
        let Request { conn, publication, ticket, packet_id, .. } = request;
        let Publication { topic, qos, retain, .. } = *publication;
        debug_assert_eq!(ticket.is_some(), qos != QoS::AtMostOnce, "QoS 1 and 2 are acknowledged");
        if let Some(ticket) = ticket
            && self.is_repeated(conn, qos, packet_id)
        {
            conn.acks().acknowledge(ticket, ReasonCode::Success);
            return 0;
        }
        if let Err(why) = self.delayed.check(topic) {
            conn.context().counters.increment(Metric::PublishDenied);
            self.observers.audit_refusal(conn, "publish", topic, &why);
            self.node.drops.publish(conn, DropReason::Denied, Some(topic));
            match (why, ticket) {
                // The message is valid, so a 3.x client must not take it for accepted: this closes its connection.
                (NotDelayed::TooLong { .. }, Some(ticket)) => conn.acks().acknowledge(ticket, why.code()),
                _ => deny(conn, ticket, Reason::new(why.code(), &why.to_string()), denied()),
            }
            return 0;
        }
        if let Some(ask) = self.acl.publish_denial(conn, topic, qos, retain) {
            self.acl.note_denied(conn, ask);
            self.node.drops.publish(conn, DropReason::Denied, Some(topic));
            let why = Reason::new(ReasonCode::NotAuthorized, "publish denied by the ACL");
            deny(conn, ticket, why, denied());
            return 0;
        }
        if conn.tenant().is_none() && self.node.is_undeliverable(topic) {
            self.observers.audit_refusal(conn, "publish", topic, &UNDELIVERABLE);
            self.node.drops.publish(conn, DropReason::Denied, Some(topic));
            deny(conn, ticket, Reason::new(ReasonCode::TopicNameInvalid, UNDELIVERABLE), denied());
            return 0;
        }
        if self.observers.tap_refuses(topic, Some(conn)) {
            self.refuse_unproposed(&request, RefusalCause::DeadLetters);
            self.disconnect_if_birth(conn, publication);
            return 0;
        }
        let expires_at_ms = self.node.clock.expires_at_ms(expiry_s);
        let publication = Publication { expires_at_ms, publisher: conn.client(), ..*publication };
        self.route(Request { publication: &publication, ..request })
    }

    /// Whether the cluster already has this publish, from a connection whose PUBREC was lost. This must be
    /// checked before anything can refuse the publish: a client that is refused may use the packet id for its
    /// next message [MQTT-4.3.3-9], which would then be taken for this one. This node knows the answer: it
    /// has applied the connection's claim, after which no publish of an earlier connection counts.
    fn is_repeated(&self, conn: &Conn, qos: QoS, packet_id: u16) -> bool {
        qos == QoS::ExactlyOnce
            && conn.is_persistent()
            && conn.claim().is_some_and(|(client, incarnation)| {
                self.node.state().sessions().has_received(client, incarnation, packet_id)
            })
    }

    /// Sends a publish to its subscribers, or holds it until the earlier ones of its publisher have gone.
    /// Returns the work that this took, in deliveries.
    pub(crate) fn route(self: &Arc<Self>, request: Request<'_>) -> usize {
        let Request { conn, publication, ticket, packet_id, link } = request;
        if topic::is_reserved(publication.topic) {
            self.node.drops.publish(conn, DropReason::Denied, Some(publication.topic));
            if let Some(ticket) = ticket {
                conn.acks().acknowledge(ticket, ReasonCode::NotAuthorized);
            }
            return 0;
        }
        let plan = self.plan(conn, publication);
        let mut order = conn.publish_order().lock();
        self.wait_again_if_leased(&mut order);
        if order.as_deref().is_some_and(PublishOrder::is_over) {
            return 0;
        }
        let admission = self.admit(&request, &mut order, &plan, publication.size_bytes());
        if admission == Admission::Refused {
            drop(order);
            self.disconnect_if_birth(conn, publication);
            return 0;
        }
        let needs_log = plan.path == Path::Log || plan.sparkplug == SparkplugRole::Birth;
        if ticket.is_none() && needs_log && self.gate.is_cut_off() {
            // This message waits for the majority. Later ones at QoS 0 need not wait behind it.
            let pending = order.get_or_insert_default();
            pending.stop_waiting();
            if pending.is_full() {
                drop(order);
                refuse(conn, ticket, RefusalCause::LogFull);
                self.disconnect_if_birth(conn, publication);
                return 0;
            }
        }
        self.fence(conn, &mut order, plan.path);
        let is_free = order.as_deref().is_none_or(|order| order.admits(plan.path));
        let made = if is_free
            && admission == Admission::Admitted
            && let Some(permit) = self.permit(&request, &mut order, &plan, &mut Turn::Fresh)
        {
            self.send(&request, &mut order, &plan, permit)
        } else {
            let message = publication.to_message();
            let link = link.copied().map(Box::new);
            order.get_or_insert_default().hold(Held {
                message,
                ticket,
                packet_id,
                epoch: self.node.epoch(),
                link,
            });
            // Nothing was delivered, but routing still counts against the connection's budget.
            plan.shared.len() + plan.online.sessions.len()
        };
        if let Some(order) = order.as_deref_mut() {
            conn.backpressure().update(order);
        }
        made + plan.steps / STEPS_PER_DELIVERY
    }

    /// Decides which path a publish takes and who gets it.
    fn plan(&self, conn: &Conn, publication: &Publication<'_>) -> Plan {
        if topic::is_delayed(publication.topic) {
            return Plan::logged();
        }
        let me = self.node.me;
        let Publication { topic, publisher, qos, .. } = *publication;
        let skipped = self.rejecting_flows(publication);
        let exactly_once = match qos {
            QoS::AtMostOnce => false,
            QoS::AtLeastOnce => conn.is_link(),
            QoS::ExactlyOnce => conn.is_persistent() || conn.is_link(),
        };
        let (found, sparkplug) = {
            let state = self.node.state();
            let found = if publication.retain || exactly_once {
                state.routing().match_logged(topic)
            } else {
                state.routing().match_own_publish(topic, publisher, qos, &skipped, me)
            };
            (found, SparkplugRole::of(publication, &state))
        };
        let at_least_once = qos != QoS::AtMostOnce;
        let mut shared = SmallVec::new();
        for SharedMatch { filter, nodes } in found.shared {
            if let Some(node) = self.shared.choose_node(&filter, &nodes, publication) {
                shared.push((filter, node));
            }
        }
        // A live node that cannot be reached, or takes no more, gets the publish through the log.
        let mut targets = found.nodes.iter().chain(shared.iter().map(|(_, node)| node).filter(|n| **n != me));
        let unreachable = at_least_once && targets.any(|node| !self.node.forwarder.has_room(*node));
        // Its acknowledgement must not overtake its record.
        let is_acknowledged_birth = at_least_once && sparkplug == SparkplugRole::Birth;
        let logged = found.must_log || unreachable || is_acknowledged_birth;
        let path = if logged { Path::Log } else { Path::Direct };
        Plan {
            path,
            nodes: found.nodes,
            shared,
            online: found.online,
            steps: found.steps,
            fan_out: found.fan_out,
            skipped,
            sparkplug,
        }
    }

    /// The queues of flows that need not store a message. If nobody else does, it does not go through the log.
    #[inline]
    fn rejecting_flows(&self, publication: &Publication<'_>) -> Vec<Arc<str>> {
        self.observers.tap_for(publication.topic).map(|tap| tap.rejecting(publication)).unwrap_or_default()
    }

    /// Checks the lease before a publish at QoS 1 or 2. `bytes`: its size; 0 if it is held already.
    ///
    /// After a refusal, this also refuses what the client sent before it could read the refusal. Otherwise that
    /// would overtake the refused message, which is sent again.
    fn admit(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        plan: &Plan,
        bytes: usize,
    ) -> Admission {
        let Request { conn, ticket: Some(ticket), .. } = *request else { return Admission::Admitted };
        let follows_refused =
            || order.as_deref().is_some_and(PublishOrder::has_refused) && conn.acks().follows_refused();
        if self.may_acknowledge_as(conn, plan) {
            // Without a lease, purely local publishes are accepted even after a refusal.
            if !(follows_refused() && self.node.may_acknowledge()) {
                return Admission::Admitted;
            }
            refuse(conn, Some(ticket), RefusalCause::NoLease);
            return Admission::Refused;
        }
        if self.gate.is_patient() && !follows_refused() && self.drain_when_leased(conn, bytes) {
            return Admission::Waits;
        }
        order.get_or_insert_default().note_refused();
        refuse_with_successors(conn, ticket, RefusalCause::NoLease);
        Admission::Refused
    }

    /// Returns the deliveries made.
    fn send(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        plan: &Plan,
        permit: Permit,
    ) -> usize {
        if plan.sparkplug == SparkplugRole::Birth {
            self.record_birth(request.conn, request.publication, order);
        }
        match plan.path {
            Path::Log => {
                self.send_logged(request, order, &plan.skipped, permit);
                0
            }
            Path::Direct => self.send_direct(request, order, plan, permit),
        }
    }

    /// Sends held publishes until one has to wait.
    fn drain_held(self: &Arc<Self>, conn: &Arc<Conn>) {
        self.resume_held(conn, Turn::Awaited);
    }

    fn resume_held(self: &Arc<Self>, conn: &Arc<Conn>, turn: Turn) {
        let mut order = conn.publish_order().lock();
        if let (Turn::Granted { .. }, Some(order)) = (turn, order.as_deref_mut()) {
            order.begin_turn();
        }
        self.send_held(conn, &mut order, turn);
        let will = self.take_due_will(conn, &mut order);
        if let Some(order) = order.as_deref_mut() {
            conn.backpressure().update(order);
            if order.is_settled() {
                conn.backpressure().publishes_settled();
            }
        }
        drop(order);
        if let Some(fire) = will {
            fire();
        }
    }

    /// Stops at the first publish that has to go on waiting.
    fn send_held(self: &Arc<Self>, conn: &Arc<Conn>, order: &mut Order, mut turn: Turn) {
        self.wait_again_if_leased(order);
        while let Some(held) = order.as_mut().and_then(|order| order.next_held()) {
            // It arrived in an epoch that has ended. Its client was disconnected, and sends the message again.
            if held.epoch != self.node.epoch() {
                continue;
            }
            let publication = held.message.borrow();
            let request = Request {
                conn,
                publication: &publication,
                ticket: held.ticket,
                packet_id: held.packet_id,
                link: held.link.as_deref(),
            };
            let plan = self.plan(conn, &publication);
            let admission = self.admit(&request, order, &plan, 0);
            if admission == Admission::Refused {
                // Data at QoS 0 may be held behind it, and already uses its aliases.
                if plan.sparkplug == SparkplugRole::Birth {
                    self.record_birth(conn, &publication, order);
                }
                continue;
            }
            if admission == Admission::Admitted {
                self.fence(conn, order, plan.path);
                if order.as_deref().is_none_or(|order| order.admits_held(plan.path))
                    && let Some(permit) = self.permit(&request, order, &plan, &mut turn)
                {
                    self.send(&request, order, &plan, permit);
                    continue;
                }
            }
            order.get_or_insert_default().put_back(held);
            return;
        }
    }
}

/// Refuses a publish permanently. Only a 5.0 client learns why.
fn deny(conn: &Arc<Conn>, ticket: Option<AckTicket>, why: Reason<'_>, denied: Denied) {
    match ticket {
        Some(ticket) if conn.version() == Version::V5 => conn.acks().acknowledge(ticket, why.code),
        // Acknowledgements of 3.x have no error code [MQTT-3.3.5-2].
        Some(ticket) if denied == Denied::Ignore => conn.acks().acknowledge(ticket, ReasonCode::Success),
        _ if denied == Denied::Disconnect => conn.close(Cause::Lost, why),
        _ => {}
    }
}
