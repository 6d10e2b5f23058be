//! How a [`Refusal`] is reported: its reason code, its counters and its log lines.

use std::fmt::Display;
use std::sync::Arc;

use mqtt::ReasonCode;
use session::{AckTicket, Conn, PublishRefusal};
use state::{Refusal, RefusalCause};

use super::{Publisher, site_holds};
use crate::lease::NO_QUORUM;

/// The reason code for a 5.0 client or an operator. The HTTP API derives its error from it.
pub(super) const fn reason_code(cause: RefusalCause) -> ReasonCode {
    match cause {
        RefusalCause::NoLease => ReasonCode::UnspecifiedError,
        _ => ReasonCode::QuotaExceeded,
    }
}

/// The counter of a client's refused publishes.
const fn counter(cause: RefusalCause) -> PublishRefusal {
    match cause {
        RefusalCause::NoLease => PublishRefusal::NoLease,
        RefusalCause::DiskShort => PublishRefusal::DiskShort,
        RefusalCause::LogFull => PublishRefusal::LogFull,
        RefusalCause::NodeBehind => PublishRefusal::NodeBehind,
        RefusalCause::DeadLetters
        | RefusalCause::NoMemory
        | RefusalCause::Held
        | RefusalCause::Quota(_)
        | RefusalCause::RetainedLimit
        | RefusalCause::SinkFull
        | RefusalCause::DiskBudget
        | RefusalCause::QueueFull
        | RefusalCause::DelayedLimit(_) => PublishRefusal::Limit,
    }
}

/// The reason in the event log.
pub(super) fn describe(cause: &RefusalCause) -> &dyn Display {
    match cause {
        RefusalCause::DeadLetters => &"too many dead letters in a flow",
        RefusalCause::NoLease => &NO_QUORUM,
        RefusalCause::DiskShort => &"the node is low on disk space",
        RefusalCause::NoMemory => &"not enough memory for a retained or delayed message",
        RefusalCause::LogFull => &"too much is waiting for the Raft log or the message store",
        RefusalCause::Held => &"an earlier message of the site was refused",
        RefusalCause::Quota(quota) => quota,
        RefusalCause::RetainedLimit => &"retained messages are at their limit",
        RefusalCause::SinkFull => &"a matching stream or work queue is full",
        RefusalCause::DiskBudget => &"a subscriber is out of disk budget",
        RefusalCause::QueueFull => &"a subscriber's queue is full",
        RefusalCause::DelayedLimit(limit) => limit,
        RefusalCause::NodeBehind => &"too much is waiting for a subscriber's node",
    }
}

/// Refuses a publish and counts that. At QoS 0 the client is not told; a 3.x client is told by closing its
/// connection.
pub(crate) fn refuse(conn: &Arc<Conn>, ticket: Option<AckTicket>, cause: RefusalCause) {
    conn.report_rejection("publish", None, describe(&cause));
    if ticket.is_some() {
        site_holds::suspend(conn);
    }
    answer(conn, ticket, cause);
}

fn answer(conn: &Arc<Conn>, ticket: Option<AckTicket>, cause: RefusalCause) {
    conn.context().counters.publish_refused(counter(cause));
    match (ticket, cause) {
        (Some(ticket), RefusalCause::Quota(quota)) => conn.acks().refuse_over_quota(ticket, quota),
        (Some(ticket), _) => conn.acks().acknowledge(ticket, reason_code(cause)),
        (None, _) => conn.context().service.publish_dropped(conn),
    }
}

/// As [`refuse`], and the refusal also holds for what the client sends before it can have read it.
pub(super) fn refuse_with_successors(conn: &Arc<Conn>, ticket: AckTicket, cause: RefusalCause) {
    conn.report_rejection("publish", None, describe(&cause));
    conn.context().counters.publish_refused(counter(cause));
    site_holds::suspend(conn);
    conn.acks().refuse_publish(ticket, reason_code(cause));
}

/// Fails all unanswered publishes of a connection, because this node is cut off. Returns how many there were.
pub(super) fn fail_pending(conn: &Arc<Conn>) -> usize {
    let cause = RefusalCause::NoLease;
    site_holds::suspend(conn);
    let publishes = conn.acks().fail_pending(reason_code(cause), NO_QUORUM);
    for _ in 0..publishes {
        conn.context().counters.publish_refused(counter(cause));
    }
    publishes
}

impl Publisher {
    /// As [`refuse`], with an entry in the audit log if the cause has one.
    pub(super) fn refuse_and_audit(
        &self,
        conn: &Arc<Conn>,
        ticket: Option<AckTicket>,
        topic: &str,
        cause: RefusalCause,
    ) {
        if matches!(cause, RefusalCause::DeadLetters | RefusalCause::DelayedLimit(_)) {
            self.observers.audit_refusal(conn, "publish", topic, describe(&cause));
        } else {
            conn.report_rejection("publish", Some(topic), describe(&cause));
        }
        answer(conn, ticket, cause);
    }

    /// Counts a refusal by this node against the exhausted quota or memory budget, and warns of it. `apply` reports its
    /// own with an effect. The state must not be locked.
    pub(super) fn note_exhausted(&self, refusal: &Refusal) {
        if let Some(quota) = refusal.quota() {
            self.quotas.note_refused(&quota, 1);
        } else if let Refusal { cause: RefusalCause::NoMemory, owner: Some(owner) } = refusal {
            self.admission.note_refused(1, owner, "retained or delayed message");
        }
    }
}
