//! Admission to the log, for clients, operators and flows alike. `apply` checks the replicated limits again, unless the
//! publish is acknowledged before that.

use std::sync::Arc;

use mqtt::{Publication, Version, topic};
use session::{Conn, Durability};
use state::limits::WhenFull;
use state::{Refusal, RefusalCause, State};

use super::{Publisher, Request};
use crate::admission::Reserved;

/// A publish that is about to be proposed.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub publication: &'a Publication<'a>,
    /// `None`: it is from an operator or a flow.
    pub request: Option<&'a Request<'a>>,
    /// The user who owns a retained message or a `msg-id`.
    pub user: Option<&'a Arc<str>>,
    /// The queues of flows that reject it.
    pub skipped: &'a [Arc<str>],
}

/// The terms on which a publish is proposed.
pub(super) struct Admitted {
    /// Held until the publish is applied.
    pub reserved: Reserved,
    /// When it is acknowledged.
    pub durability: Durability,
    /// Whether `apply` may still refuse it.
    pub or_refuse: bool,
    /// The cluster has streams or work queues, so the publish needs a date.
    pub has_sinks: bool,
    /// The publisher should be slowed down.
    pub is_congested: bool,
}

impl Publisher {
    /// Decides whether a publish is proposed. The state must not be locked.
    #[inline]
    pub(super) fn admit_to_log(&self, candidate: Candidate<'_>) -> Result<Admitted, Refusal> {
        self.check_admission(candidate).inspect_err(|refusal| self.note_exhausted(refusal))
    }

    /// The checks, in the order of [`RefusalCause`].
    fn check_admission(&self, candidate: Candidate<'_>) -> Result<Admitted, Refusal> {
        let Candidate { publication, request, user, skipped } = candidate;
        let conn = request.map(|request| &**request.conn);
        // A 3.x client can be refused only by closing its connection. So its message is taken, and the client
        // is not read until that is applied.
        let closes_if_refused =
            request.is_some_and(|request| request.ticket.is_some() && request.conn.version() != Version::V5);
        let is_congested = self.node.is_congested();
        let is_log_full =
            is_congested && !closes_if_refused && self.node.is_overrun(publication.size_bytes());
        if self.node.refuses_writes() {
            return Err(RefusalCause::DiskShort.into());
        }

        let state = self.node.state();
        let reserved = self.admission.publish(&state, publication, conn)?;
        if is_log_full {
            return Err(RefusalCause::LogFull.into());
        }
        let mut durability = conn.map_or(Durability::Quorum, Conn::durability);
        if durability != Durability::Quorum {
            state.precheck_publish(publication, user, skipped, self.node.me)?;
            if self.needs_outcome(&state, candidate) {
                durability = Durability::Quorum;
            }
        }

        // Only a publish that is not acknowledged yet can be refused. A 3.x client is disconnected for it, which is better
        // than acknowledging a message that is not kept.
        let awaits_outcome =
            durability == Durability::Quorum && request.is_none_or(|request| request.ticket.is_some());
        let has_sinks = state.has_sinks();
        let or_refuse = awaits_outcome
            && (!closes_if_refused || publication.retain || has_sinks || refuses_when_full(&state));
        Ok(Admitted { reserved, durability, or_refuse, has_sinks, is_congested })
    }

    /// Whether a publish must not be acknowledged before it is applied, whatever its listener's durability.
    fn needs_outcome(&self, state: &State, candidate: Candidate<'_>) -> bool {
        let Candidate { publication, request, user, .. } = candidate;
        // The command has no effect if the session is taken over before the command is in the log.
        let is_exactly_once = request.and_then(Request::exactly_once).is_some();
        let may_not_be_retained = || {
            !state.retained().has_room(publication, user, self.node.me)
                || state.retained().has_quota(publication.topic, user.map(AsRef::as_ref))
        };
        // Only `apply` can refuse a delayed message, or a retained one beyond the limits.
        is_exactly_once
            || topic::is_delayed(publication.topic)
            || (publication.retain && may_not_be_retained())
    }
}

fn refuses_when_full(state: &State) -> bool {
    let cluster = state.cluster();
    cluster.when_full() == WhenFull::Refuse
        || cluster.restricts_storage()
        || state.settings().has_backlog_quotas()
}
