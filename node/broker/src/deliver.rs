//! Delivery of publishes: to clean subscribers here, at QoS 0 also to the persistent sessions that are online here, and,
//! of a publish that does not go through the log, to the nodes with others. Then it is acknowledged.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster::peer::forward::{Delivering, Frame, PeerGone, SendError, ToGroup};
use mqtt::{Message, Publication, QoS, ReasonCode};
use session::{AckTicket, Conn, Copies, Delivered, Delivery, GroupDelivery, Metric, Path, PublishRefusal};
use smallvec::SmallVec;
use state::{AtQos0, Online};
use tokio::sync::oneshot;

use super::Broker;
use super::broadcast::Then;
use super::local::Matches;
use super::presubscribe::SubscriptionAcl;
use super::publish::{Order, Plan, Request, refuse};
use super::subscribers::{Recipients, Subscriber};

/// A publish's delivery to one connection with overlapping subscriptions: the highest QoS, and the
/// identifiers of all of them [MQTT-3.3.4-2].
struct Merged<'a> {
    conn: &'a Arc<Conn>,
    qos: QoS,
    retain_as_published: bool,
    ids: SmallVec<[u32; 2]>,
}

/// The subscription identifiers of one subscription.
pub(super) fn ids(id: &u32) -> &[u32] {
    if *id == 0 { &[] } else { std::slice::from_ref(id) }
}

/// One message for many receivers.
pub(super) struct Fanout<'a> {
    broker: &'a Broker,
    publication: &'a Publication<'a>,
    copies: Copies,
    /// The cluster's clock; 0 for a message that does not expire.
    now_ms: u64,
}

impl<'a> Fanout<'a> {
    pub(super) fn new(broker: &'a Broker, publication: &'a Publication<'a>) -> Self {
        let now_ms = if publication.expires_at_ms == 0 { 0 } else { broker.clock.now_ms() };
        Self { broker, publication, copies: Copies::default(), now_ms }
    }

    pub(super) fn of(broker: &'a Broker, message: &Arc<Message>, publication: &'a Publication<'a>) -> Self {
        Self { copies: Copies::of(message.clone()), ..Self::new(broker, publication) }
    }

    fn deliver(&self, conn: &Arc<Conn>, qos: QoS, retain_as_published: bool, ids: &[u32]) -> Delivered {
        let delivery = self.delivery(qos, retain_as_published, ids, None);
        match conn.deliveries().deliver(&delivery, &self.copies, self.now_ms) {
            Delivered::TooEarly => self.after_retained(conn, &delivery),
            delivered => delivered,
        }
    }

    fn after_retained(&self, conn: &Arc<Conn>, delivery: &Delivery<'_>) -> Delivered {
        // The retained messages may expire.
        self.broker.deliver_after_retained(conn, delivery, &self.copies, self.broker.clock.now_ms())
    }

    fn delivery<'b>(
        &'b self,
        qos: QoS,
        retain_as_published: bool,
        ids: &'b [u32],
        share: Option<GroupDelivery>,
    ) -> Delivery<'b> {
        Delivery {
            publication: self.publication,
            qos: qos.min(self.publication.qos),
            retain: retain_as_published && self.publication.retain,
            subscription_ids: ids,
            share,
        }
    }

    /// Delivers to a member of a shared subscription, if it can take the message.
    pub(super) fn offer(
        &self,
        member: &Subscriber,
        share: Option<GroupDelivery>,
    ) -> Result<Delivered, Metric> {
        if member.conn.is_persistent() && !self.is_permitted(&member.conn) {
            return Err(Metric::DroppedDenied);
        }
        let options = member.options;
        let delivery = self.delivery(options.qos, options.retain_as_published, ids(&member.id), share);
        match member.conn.deliveries().offer(&delivery, &self.copies, self.now_ms)? {
            Delivered::TooEarly => Ok(self.after_retained(&member.conn, &delivery)),
            delivered => Ok(delivered),
        }
    }

    /// For a persistent session. The subscriptions of a clean one are checked before they are made.
    fn is_permitted(&self, conn: &Arc<Conn>) -> bool {
        SubscriptionAcl::new(self.broker, conn).permits_message(self.publication.topic)
    }

    fn deliver_to(&self, subscriber: &Subscriber) -> bool {
        let publisher = self.publication.publisher;
        if subscriber.options.no_local && subscriber.conn.client() == publisher {
            return false;
        }
        let options = subscriber.options;
        self.deliver(&subscriber.conn, options.qos, options.retain_as_published, ids(&subscriber.id));
        true
    }

    /// Delivers to the clean subscribers found in the index, and to the persistent sessions that get the
    /// message at QoS 0. Returns how many subscriptions there were.
    pub(super) fn deliver_to_all(&self, matches: &Matches, online: &[AtQos0]) -> usize {
        let clean = self.deliver_to_clean(matches);
        for to in online {
            if let Some(conn) = self.broker.clients.get(&to.client).filter(|conn| conn.is_persistent()) {
                if self.is_permitted(&conn) {
                    self.deliver(&conn, QoS::AtMostOnce, to.retain_as_published, &to.subscription_ids);
                } else {
                    conn.deliveries().count_denied(self.publication);
                }
            } else {
                let copy = || self.copies.owned(self.publication);
                self.broker.consumers.pass(&to.client, copy);
            }
        }
        clean + online.len()
    }

    fn deliver_to_clean(&self, matches: &Matches) -> usize {
        if let [only] = matches.as_slice() {
            return only.iter().filter(|s| self.deliver_to(s)).count();
        }
        let mut all: SmallVec<[&Subscriber; 16]> = matches.iter().flat_map(Recipients::iter).collect();
        all.sort_by_key(|s| s.conn.id());
        let mut merged: Option<Merged<'_>> = None;
        let mut taken = 0;
        for s in all {
            let own = s.conn.client() == self.publication.publisher;
            if s.options.no_local && own {
                continue;
            }
            taken += 1;
            match &mut merged {
                Some(m) if m.conn.id() == s.conn.id() => {
                    m.qos = m.qos.max(s.options.qos);
                    m.retain_as_published |= s.options.retain_as_published;
                    m.ids.extend((s.id != 0).then_some(s.id));
                }
                _ => {
                    self.deliver_merged(merged.take());
                    merged = Some(Merged {
                        conn: &s.conn,
                        qos: s.options.qos,
                        retain_as_published: s.options.retain_as_published,
                        ids: (s.id != 0).then_some(s.id).into_iter().collect(),
                    });
                }
            }
        }
        self.deliver_merged(merged);
        taken
    }

    fn deliver_merged(&self, merged: Option<Merged<'_>>) {
        if let Some(m) = merged {
            self.deliver(m.conn, m.qos, m.retain_as_published, &m.ids);
        }
    }
}

impl Broker {
    /// Delivers a publish that does not go through the log to its subscribers on this node: the clean ones, and
    /// `online`, the persistent sessions that get it at QoS 0. Returns how many subscriptions there were.
    /// `None`: there are very many, so it is delivered later, and what `then` returns runs afterwards.
    pub(super) fn deliver_here(
        self: &Arc<Self>,
        publication: &Publication<'_>,
        online: &Online,
        then: impl FnOnce() -> Then,
    ) -> Option<usize> {
        let matches = self.local.read().matches(publication.topic);
        if matches.is_empty() && online.sessions.is_empty() && !online.many {
            return Some(0);
        }
        if online.many || matches.iter().any(Recipients::are_many) {
            self.broadcast(publication, matches, online.clone(), then());
            return None;
        }
        Some(Fanout::new(self, publication).deliver_to_all(&matches, &online.sessions))
    }

    /// As [`Self::deliver_here`], for a publish of a client of another node. `None`: it is delivered.
    pub(super) fn deliver_forwarded(self: &Arc<Self>, publication: &Publication<'_>) -> Option<Delivering> {
        let Publication { topic, publisher, qos, .. } = *publication;
        let online = self.state().routing().online_qos0(topic, publisher, qos, self.me());
        let mut delivering = None;
        self.deliver_here(publication, &online, || {
            let (done, later) = oneshot::channel();
            delivering = Some(later);
            Box::new(move || {
                // The stream may have ended meanwhile.
                let _ = done.send(());
            })
        });
        delivering
    }

    /// Delivers a message that went through the log to the subscribers found while it was applied.
    pub(super) fn deliver_logged(&self, message: &Arc<Message>, matches: &Matches, online: &[AtQos0]) {
        let publication = message.borrow();
        Fanout::of(self, message, &publication).deliver_to_all(matches, online);
    }
}

/// A publish at QoS 1 or 2 that other nodes have not all taken yet, or that is a broadcast.
struct PendingForward {
    /// Forwards and broadcasts under way, and one more while they are still being sent.
    remaining: AtomicUsize,
    /// A forward could not be queued.
    failed: AtomicBool,
    /// It may be acknowledged without a lease.
    is_own: bool,
    conn: Arc<Conn>,
    ticket: Option<AckTicket>,
}

impl PendingForward {
    fn new(conn: &Arc<Conn>, ticket: Option<AckTicket>, is_own: bool) -> Arc<Self> {
        let (remaining, failed) = (AtomicUsize::new(1), AtomicBool::new(false));
        Arc::new(Self { remaining, failed, is_own, conn: conn.clone(), ticket })
    }
}

/// Publishers are spread over the lanes of the forward streams. Each uses one lane.
fn lane_of(conn: &Conn) -> u16 {
    conn.id() as u16
}

impl Broker {
    /// Delivers a publish to its subscribers here, and sends it to the nodes with others. Returns the
    /// deliveries made.
    pub(super) fn send_direct(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        plan: &Plan,
    ) -> usize {
        let Request { conn, publication, ticket, .. } = *request;
        let Some(wiring) = self.wiring() else { return 0 };
        let mut pending = None;
        let here = self.deliver_here(publication, &plan.online, || {
            order.get_or_insert_default().broadcast_started();
            pending = ticket.map(|_| PendingForward::new(conn, ticket, self.is_own(conn, plan)));
            let waiting = pending.clone();
            if let Some(waiting) = &waiting {
                waiting.remaining.fetch_add(1, Ordering::Relaxed);
            }
            let (broker, conn) = (self.clone(), conn.clone());
            Box::new(move || broker.broadcast_ended(&conn, waiting.as_deref()))
        });
        let mut taken = here != Some(0);
        // One client may have made many shared subscriptions, and each gets a copy. A broadcast takes this turn no time.
        let made = here.unwrap_or(0) + plan.shared.len();
        let lane = lane_of(conn);
        let targets = plan.nodes.iter().map(|node| (*node, None));
        // An owned copy, which all shared subscriptions use.
        let copy = OnceCell::new();
        let shared = plan.shared.iter().map(|(filter, node)| (*node, Some(ToGroup::new(filter))));
        for (node, share) in targets.chain(shared) {
            if node == wiring.me {
                taken |= share.is_some_and(|share| self.deliver_shared(share, publication));
                continue;
            }
            // The will of the client's previous connection is applied here, but perhaps not yet on that node.
            let last_will = || self.last_will_index.load(Ordering::Acquire);
            let barrier = order.get_or_insert_default().barrier(last_will);
            let frame = Frame { publication: *publication, barrier, share };
            if ticket.is_none() {
                // If there is no room for it, the forwarder drops and counts it.
                if wiring.forwarder.send(node, lane, frame, None).is_ok() {
                    order.get_or_insert_default().forwarded_unconfirmed(node);
                }
                taken = true;
                continue;
            }
            let pending = pending.get_or_insert_with(|| PendingForward::new(conn, ticket, false));
            pending.remaining.fetch_add(1, Ordering::Relaxed);
            let (broker, waiting) = (self.clone(), pending.clone());
            // At QoS 2 the member that has it may keep it [MQTT-4.8.2-5].
            let again = share.filter(|_| publication.qos == QoS::AtLeastOnce).map(|share| {
                let filter: Box<str> = share.filter.into();
                (filter, Arc::clone(copy.get_or_init(|| publication.to_message())))
            });
            let done = Box::new(move |result: Result<(), PeerGone>| {
                // When a node dies, its clean subscribers are gone. What was for a member of a shared
                // subscription goes to another member.
                if let (Err(PeerGone), Some((filter, message))) = (result, again) {
                    broker.reassign(&filter, &message);
                }
                broker.forward_ended(&waiting);
            });
            match wiring.forwarder.send(node, lane, frame, Some(done)) {
                Ok(()) => taken = true,
                // The node is dead, and its clean subscribers are gone.
                Err(SendError::PeerGone) => {
                    pending.remaining.fetch_sub(1, Ordering::Relaxed);
                    taken |= share.is_some_and(|share| self.pass_on(share, publication, None));
                }
                Err(SendError::Congested | SendError::TooLarge) => {
                    pending.remaining.fetch_sub(1, Ordering::Relaxed);
                    pending.failed.store(true, Ordering::Relaxed);
                }
            }
        }
        let refused = pending.as_ref().is_some_and(|pending| pending.failed.load(Ordering::Relaxed));
        if let Some(tap) = self.tap().filter(|tap| !refused && tap.wants(publication.topic)) {
            tap.published(publication, Some(conn));
        }
        let Some(open) = ticket else { return made };
        let Some(pending) = pending.filter(|pending| pending.remaining.load(Ordering::Acquire) > 1) else {
            if refused {
                refuse(conn, ticket, PublishRefusal::NodeBehind);
                return made;
            }
            let reason = if taken { ReasonCode::Success } else { ReasonCode::NoMatchingSubscribers };
            if taken && self.may_acknowledge_as(conn, plan) {
                conn.acks().acknowledge(open, reason);
            } else {
                self.acknowledge(conn, ticket, reason);
            }
            return made;
        };
        order.get_or_insert_default().forward_started();
        // The ends of forwards are handled on other threads, which wait for the lock of the order. The caller
        // holds it.
        if pending.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
            order.get_or_insert_default().forward_ended();
            self.forwarded(&pending);
        }
        made
    }

    /// Keeps the log from overtaking earlier forwards at QoS 0 [MQTT-4.6.0-6]: asks the nodes that got them
    /// to report when they have delivered them. If a node cannot be asked, nothing is waited for.
    pub(super) fn fence(self: &Arc<Self>, conn: &Arc<Conn>, order: &mut Order, path: Path) {
        let (Path::Log, Some(order), Some(wiring)) = (path, order, self.wiring()) else { return };
        for node in order.take_unconfirmed() {
            let (broker, waiting) = (self.clone(), conn.clone());
            let done = Box::new(move |_: Result<(), PeerGone>| {
                if let Some(order) = waiting.publish_order().lock().as_mut() {
                    order.forward_ended();
                }
                broker.drain_held(&waiting);
            });
            if wiring.forwarder.send(node, lane_of(conn), Frame::FENCE, Some(done)).is_ok() {
                order.forward_started();
            }
        }
    }

    /// One forward of a publish has ended. The last one acknowledges the publish.
    fn forward_ended(self: &Arc<Self>, pending: &PendingForward) {
        if pending.remaining.fetch_sub(1, Ordering::AcqRel) != 1 {
            return;
        }
        if let Some(order) = pending.conn.publish_order().lock().as_mut() {
            order.forward_ended();
        }
        self.forwarded(pending);
        self.drain_held(&pending.conn);
    }

    /// All subscribers here have got a broadcast.
    fn broadcast_ended(self: &Arc<Self>, conn: &Arc<Conn>, pending: Option<&PendingForward>) {
        if let Some(order) = conn.publish_order().lock().as_mut() {
            order.broadcast_ended();
        }
        if let Some(pending) = pending {
            self.forward_ended(pending);
        }
        self.drain_held(conn);
    }

    /// All forwards of a publish have ended. It is acknowledged if every node has taken it.
    fn forwarded(self: &Arc<Self>, pending: &PendingForward) {
        if pending.failed.load(Ordering::Relaxed) {
            refuse(&pending.conn, pending.ticket, PublishRefusal::NodeBehind);
        } else if let Some(ticket) = pending.ticket.filter(|_| pending.is_own) {
            pending.conn.acks().acknowledge(ticket, ReasonCode::Success);
        } else {
            self.acknowledge(&pending.conn, pending.ticket, ReasonCode::Success);
        }
    }
}
