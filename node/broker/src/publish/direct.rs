//! The direct path: a publish goes to the subscribers here, and in one frame to each node with others. It is acknowledged
//! when all of those nodes have taken it over.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster::peer::forward::{Done, Frame, PeerGone, SendError, ToGroup};
use futures::future::BoxFuture;
use mqtt::{Publication, QoS, ReasonCode};
use session::{AckTicket, Conn, Path};
use state::limits::weighted_fan_out;
use state::{DropReason, LogIndex, RefusalCause};

use super::refusal::refuse;
use super::{Order, Plan, Publisher, Request, Turn};
use crate::deliver::broadcast::is_bulk;
use crate::pacing::{Cost, HEAVY_FAN_OUT, Lane, Link, Load, Permit};

/// Forwards from 32 KiB are paced, and 4 MiB of them fill the window, which is half of the smallest queue for a peer.
const FORWARD_BYTES_PER_DELIVERY: usize = 512;

/// The forward streams as their pacer sees them. A permit returns once the other nodes have acknowledged its frames, so the
/// window is all the backpressure that they need.
pub(super) struct ForwardLink;

impl Load for ForwardLink {
    fn is_slow(&self) -> bool {
        false
    }

    fn is_busy(&self, _: Lane) -> bool {
        false
    }
}

impl Link for ForwardLink {
    fn confirmation(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// A publish at QoS 1 or 2 that other nodes have not all taken yet, or that is a broadcast.
struct PendingForward {
    /// Forwards and broadcasts under way, and one more while they are still being sent.
    remaining: AtomicUsize,
    /// A forward could not be queued.
    failed: AtomicBool,
    /// It may be acknowledged without a lease.
    is_local_only: bool,
    conn: Arc<Conn>,
    ticket: Option<AckTicket>,
}

impl PendingForward {
    fn new(conn: &Arc<Conn>, ticket: Option<AckTicket>, is_local_only: bool) -> Arc<Self> {
        let (remaining, failed) = (AtomicUsize::new(1), AtomicBool::new(false));
        Arc::new(Self { remaining, failed, is_local_only, conn: conn.clone(), ticket })
    }
}

/// Publishers are spread over the lanes of the forward streams. Each uses one lane.
fn lane_of(conn: &Conn) -> u16 {
    conn.id() as u16
}

impl Publisher {
    /// Records that entries up to `index` may have published a will.
    pub(crate) fn note_wills(&self, index: LogIndex) {
        self.last_will_index.store(index, Ordering::Release);
    }

    /// An event loop takes local deliveries off the publisher's turns. Nothing else would limit those on other nodes, or
    /// those of a held publish, which any thread may send.
    ///
    /// `None`: it needs no permit, so that event loops share no memory for most publishes.
    #[inline]
    pub(super) fn direct_cost(&self, publication: &Publication<'_>, plan: &Plan, turn: Turn) -> Option<Cost> {
        let bytes = publication.size_bytes();
        let subscribers = || self.dispatcher.fan_out(publication.topic) + plan.online.sessions.len();
        if is_bulk(bytes, subscribers) {
            // It must wait here, where it is charged to its owner, and not among the broadcasts.
            return Some(Cost::of_deliveries(weighted_fan_out(subscribers(), bytes)));
        }
        let is_local = || plan.nodes.is_empty() && plan.shared.iter().all(|(_, node)| *node == self.node.me);
        let clean = match turn {
            Turn::Fresh if is_local() => return None,
            Turn::Fresh => self.dispatcher.remote_fan_out(publication.topic),
            _ => self.dispatcher.fan_out(publication.topic),
        };
        let deliveries = Cost::of_wide_fan_out(plan.fan_out + clean, bytes);
        let forwards = bytes / FORWARD_BYTES_PER_DELIVERY;
        if forwards < HEAVY_FAN_OUT || is_local() {
            return deliveries;
        }
        Some(Cost::of_deliveries(forwards + deliveries.unwrap_or_default().fan_out))
    }

    /// Delivers a publish to its subscribers here, and sends it to the nodes with others. Returns the
    /// deliveries made.
    pub(super) fn send_direct(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        plan: &Plan,
        permit: Permit,
    ) -> usize {
        let permit = permit.until_written();
        let Request { conn, publication, ticket, .. } = *request;
        debug_assert!(!publication.retain, "retained messages go through the log");
        let mut pending = None;
        let here = self.dispatcher.deliver(publication, &plan.online, || {
            order.get_or_insert_default().broadcast_started();
            pending = ticket.map(|_| PendingForward::new(conn, ticket, self.is_local_only(conn, plan)));
            let waiting = pending.clone();
            if let Some(waiting) = &waiting {
                waiting.remaining.fetch_add(1, Ordering::Relaxed);
            }
            let (this, conn, permit) = (self.clone(), conn.clone(), permit.clone());
            Box::new(move || {
                drop(permit);
                this.broadcast_ended(&conn, waiting.as_deref());
            })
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
            if node == self.node.me {
                taken |= share.is_some_and(|share| self.shared.deliver(share, publication));
                continue;
            }
            // The will of the client's previous connection is applied here, but perhaps not yet on that node.
            let last_will = || self.last_will_index.load(Ordering::Acquire);
            let barrier = order.get_or_insert_default().barrier(last_will);
            let frame = Frame { publication: *publication, barrier, share };
            // A node that cannot be reached would keep the permit until it is declared down.
            let permit = permit.clone().filter(|_| self.node.forwarder.is_connected(node));
            if ticket.is_none() {
                let done = permit.map(|permit| -> Done { Box::new(move |_| drop(permit)) });
                match self.node.forwarder.send(node, lane, frame, done) {
                    Ok(()) => order.get_or_insert_default().forwarded_unconfirmed(node),
                    // The node is dead, and its clean subscribers are gone.
                    Err(SendError::PeerGone) => {}
                    Err(SendError::Congested | SendError::TooLarge) => {
                        self.node.drops.publish(conn, DropReason::Overloaded, Some(publication.topic));
                    }
                }
                taken = true;
                continue;
            }
            let pending = pending.get_or_insert_with(|| PendingForward::new(conn, ticket, false));
            pending.remaining.fetch_add(1, Ordering::Relaxed);
            let (this, waiting) = (self.clone(), pending.clone());
            // At QoS 2 the member that has it may keep it [MQTT-4.8.2-5].
            let again = share.filter(|_| publication.qos == QoS::AtLeastOnce).map(|share| {
                let filter: Box<str> = share.filter.into();
                (filter, Arc::clone(copy.get_or_init(|| publication.to_message())))
            });
            let done = Box::new(move |result: Result<(), PeerGone>| {
                drop(permit);
                // When a node dies, its clean subscribers are gone. What was for a member of a shared
                // subscription goes to another member.
                if let (Err(PeerGone), Some((filter, message))) = (result, again) {
                    this.shared.reassign(&filter, &message);
                }
                this.forward_ended(&waiting);
            });
            match self.node.forwarder.send(node, lane, frame, Some(done)) {
                Ok(()) => taken = true,
                // The node is dead, and its clean subscribers are gone.
                Err(SendError::PeerGone) => {
                    pending.remaining.fetch_sub(1, Ordering::Relaxed);
                    taken |= share.is_some_and(|share| self.shared.pass_on(share, publication, None));
                }
                Err(SendError::Congested | SendError::TooLarge) => {
                    pending.remaining.fetch_sub(1, Ordering::Relaxed);
                    pending.failed.store(true, Ordering::Relaxed);
                }
            }
        }
        let refused = pending.as_ref().is_some_and(|pending| pending.failed.load(Ordering::Relaxed));
        if let Some(tap) = self.observers.tap_for(publication.topic).filter(|_| !refused) {
            tap.published(publication, Some(conn), &plan.skipped, self.birth_position(plan.sparkplug, order));
            taken = true;
        }
        let Some(open) = ticket else { return made };
        let Some(pending) = pending.filter(|pending| pending.remaining.load(Ordering::Acquire) > 1) else {
            if refused {
                refuse(conn, ticket, RefusalCause::NodeBehind);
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
        let (Path::Log, Some(order)) = (path, order) else { return };
        for node in order.take_unconfirmed() {
            let (this, waiting) = (self.clone(), conn.clone());
            let done = Box::new(move |_: Result<(), PeerGone>| {
                if let Some(order) = waiting.publish_order().lock().as_mut() {
                    order.forward_ended();
                }
                this.drain_held(&waiting);
            });
            if self.node.forwarder.send(node, lane_of(conn), Frame::FENCE, Some(done)).is_ok() {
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
            refuse(&pending.conn, pending.ticket, RefusalCause::NodeBehind);
        } else if let Some(ticket) = pending.ticket.filter(|_| pending.is_local_only) {
            pending.conn.acks().acknowledge(ticket, ReasonCode::Success);
        } else {
            self.acknowledge(&pending.conn, pending.ticket, ReasonCode::Success);
        }
    }
}
