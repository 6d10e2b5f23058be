//! Acts when the lease comes back, and when it has been gone for too long.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqtt::ReasonCode;
use session::{Cause, Minority, Reason};

use super::{LeaseGate, NO_QUORUM};
use crate::connect::ConnectHandler;
use crate::deliver::queue::SessionQueues;
use crate::publish::Publisher;

/// One check of the lease, with the components that have requests waiting for it.
pub(crate) struct LeaseMonitor<'a> {
    pub gate: &'a LeaseGate,
    pub connect: &'a ConnectHandler,
    pub publisher: &'a Arc<Publisher>,
    pub queues: &'a Arc<SessionQueues>,
}

impl LeaseMonitor<'_> {
    pub fn check(&self) {
        let LeaseGate { node, rules, outage, .. } = self.gate;
        if node.may_acknowledge() {
            let had_lapsed = outage.reset();
            self.publisher.send_deferred_acks();
            self.gate.serve_deferred(true);
            if had_lapsed {
                // Deliveries were held back.
                self.queues.deliver_all_queued();
            }
            return;
        }
        self.gate.note_lease_loss();
        if self.gate.is_patient() {
            return;
        }
        self.gate.serve_deferred(false);
        if rules.minority == Minority::Close {
            for conn in node.clients.all() {
                conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, NO_QUORUM));
            }
        }
        if !outage.is_short(rules.under_way_ms) {
            self.abandon_in_flight();
        }
    }

    /// Gives up the requests in flight. Once for each loss of the lease, because later requests are refused at once.
    fn abandon_in_flight(&self) {
        self.connect.refuse_pending();
        if self.gate.outage.cut_off.swap(true, Ordering::AcqRel) {
            return;
        }
        self.publisher.send_deferred_acks();
        for conn in self.gate.node.clients.all() {
            session::batch_writes(|| self.publisher.abandon_in_flight(&conn));
        }
    }
}
