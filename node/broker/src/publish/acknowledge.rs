//! Whether a publish may be acknowledged now, and what becomes of it without a lease.

use std::sync::Arc;

use mqtt::ReasonCode;
use session::{AckTicket, Conn, Path};
use state::RefusalCause;

use super::refusal::{fail_pending, refuse};
use super::{Order, Plan, Publisher};

impl Publisher {
    /// Whether this node may acknowledge a publish with this plan. Without a lease it may only if the publish
    /// concerns nobody but clean sessions of its own, and the operator allows that.
    pub(super) fn may_acknowledge_as(&self, conn: &Conn, plan: &Plan) -> bool {
        self.node.may_acknowledge() || self.is_local_only(conn, plan)
    }

    /// Whether this node may acknowledge the publish without a lease.
    pub(super) fn is_local_only(&self, conn: &Conn, plan: &Plan) -> bool {
        self.gate.serves_local_sessions()
            && !conn.is_persistent()
            && plan.path == Path::Direct
            && plan.nodes.is_empty()
            && plan.shared.iter().all(|(_, node)| *node == self.node.me)
    }

    /// Acknowledges a publish without waiting for the log to apply it. Without a lease it does so later, or refuses
    /// the publish.
    pub(super) fn acknowledge(&self, conn: &Arc<Conn>, ticket: Option<AckTicket>, reason: ReasonCode) {
        let Some(ticket) = ticket else { return };
        if self.node.may_acknowledge() {
            conn.acks().acknowledge(ticket, reason);
        } else if reason != ReasonCode::Success && !self.gate.is_patient() {
            // No subscriber got it, so the client can send it again.
            refuse(conn, Some(ticket), RefusalCause::NoLease);
        } else if !self.gate.is_cut_off() {
            self.deferred_acks.lock().push((conn.clone(), ticket, reason));
        }
    }

    /// With a lease again, new publishes wait for the unfinished ones again.
    pub(super) fn wait_again_if_leased(&self, order: &mut Order) {
        if let Some(order) = order.as_deref_mut().filter(|order| order.is_given_up())
            && self.node.may_acknowledge()
        {
            order.wait_again();
        }
    }

    /// Routes the publisher's held messages once there is a lease again, or it has been gone for too long. May be called
    /// with the publisher's order locked. Returns false if too much is waiting already.
    pub(super) fn drain_when_leased(self: &Arc<Self>, conn: &Arc<Conn>, bytes: usize) -> bool {
        let (this, conn) = (self.clone(), conn.clone());
        self.gate.try_defer(bytes, move |_| this.drain_held(&conn))
    }

    /// Decides again about the acknowledgements that waited for the lease.
    pub(crate) fn send_deferred_acks(&self) {
        let deferred = std::mem::take(&mut *self.deferred_acks.lock());
        for (conn, ticket, reason) in deferred {
            session::batch_writes(|| self.acknowledge(&conn, Some(ticket), reason));
        }
    }

    /// Gives up the unacknowledged publishes of a connection, because this node is cut off.
    pub(crate) fn abandon_in_flight(self: &Arc<Self>, conn: &Arc<Conn>) {
        if let Some(order) = conn.publish_order().lock().as_mut() {
            order.stop_waiting();
        }
        // What has not left this node is refused for sure, and QoS 0 between its clients goes on.
        self.drain_held(conn);
        let mut order = conn.publish_order().lock();
        if fail_pending(conn) > 0 {
            order.get_or_insert_default().note_refused();
        }
    }
}
