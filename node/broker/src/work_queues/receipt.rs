//! The acknowledgement of a worker's answer.

use std::sync::Arc;

use mqtt::{ReasonCode, Version};
use session::{AckTicket, Conn};
use state::RefusalCause;

use crate::lease::LeaseGate;
use crate::publish::refusal::refuse;

/// The PUBACK that an answer is owed.
pub(super) struct Receipt {
    pub conn: Arc<Conn>,
    /// `None` at QoS 0.
    pub ticket: Option<AckTicket>,
    pub gate: Arc<LeaseGate>,
}

impl Receipt {
    /// Waits for the lease: without one, the job may have gone to another worker. If the lease returns, the epoch has
    /// survived with its jobs. Otherwise the connection has ended, or the answer is refused.
    pub(super) fn send(&self, code: ReasonCode) {
        let Some(ticket) = self.ticket else { return };
        let conn = self.conn.clone();
        self.gate.when_leased(size_of::<Self>(), move |is_leased| {
            if is_leased {
                conn.acks().acknowledge(ticket, code);
            } else {
                refuse(&conn, Some(ticket), RefusalCause::NoLease);
            }
        });
    }

    /// An error would disconnect a 3.x client, which would then send the same answer again.
    pub(super) fn refuse_for_good(&self, code: ReasonCode) {
        self.send(if self.conn.version() == Version::V5 { code } else { ReasonCode::Success });
    }
}
