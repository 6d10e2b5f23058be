//! Acts when the lease comes back, and when it has been gone for too long.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqtt::ReasonCode;
use session::{Cause, Conn, Minority, Reason};

use super::{LeaseGate, NO_QUORUM};

/// The components whose requests depend on the lease.
pub(crate) trait LeaseDependents {
    /// Sends the acknowledgements that have waited for the lease, or refuses them.
    fn send_deferred_acks(&self);
    /// Continues a connection's deliveries from the replicated state.
    fn resume(&self, conn: &Arc<Conn>);
    fn refuse_pending_connects(&self);
    fn abandon_publishes(&self, conn: &Arc<Conn>);
}

/// One check of the lease.
pub(crate) struct LeaseMonitor<'a> {
    pub gate: &'a LeaseGate,
    pub dependents: &'a dyn LeaseDependents,
}

impl LeaseMonitor<'_> {
    pub fn check(&self) {
        let LeaseGate { node, rules, outage, .. } = self.gate;
        if node.may_acknowledge() {
            outage.reset();
            self.dependents.send_deferred_acks();
            self.gate.serve_deferred(true);
            if node.take_held_back() {
                node.clients.visit_all(|conn| session::batch_writes(|| self.dependents.resume(conn)));
            }
            return;
        }
        self.gate.note_lease_loss();
        if self.gate.is_patient() {
            return;
        }
        self.gate.serve_deferred(false);
        if rules.minority == Minority::Close {
            node.clients.visit_all(|conn| {
                conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, NO_QUORUM));
            });
        }
        if !outage.is_short(rules.under_way_ms) {
            self.abandon_in_flight();
        }
    }

    /// Gives up the requests in flight. Once for each loss of the lease, because later requests are refused at once.
    fn abandon_in_flight(&self) {
        self.dependents.refuse_pending_connects();
        if self.gate.outage.cut_off.swap(true, Ordering::AcqRel) {
            return;
        }
        self.dependents.send_deferred_acks();
        let node = &self.gate.node;
        node.clients.visit_all(|conn| {
            // The lease may return during a long walk.
            if !node.may_acknowledge() {
                session::batch_writes(|| self.dependents.abandon_publishes(conn));
            }
        });
    }
}
