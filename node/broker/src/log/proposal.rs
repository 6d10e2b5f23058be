//! A command on its way into the log: who pays for it, and how soon it must be sent.

use std::sync::Weak;

use accounting::{Owner, Requester};
use cluster::raft::{Persisted, StillNeeded};
use state::{ApiCredential, Command};

use crate::pacing::{Cost, Permit, Ticket};

pub(crate) struct Proposal {
    pub(super) sponsor: Sponsor,
    pub(super) command: Command,
    pub(super) urgency: Urgency,
    pub(super) credential: Option<ApiCredential>,
    /// A command that has to wait is withdrawn if this is gone by its turn.
    pub(super) caller: Option<Weak<()>>,
}

/// Whose turn a command takes, if its [class](super::class::Class) needs one.
pub(crate) enum Sponsor {
    /// This node, for its own upkeep or for a batch of its clients.
    Node,
    /// The API key of the current task.
    Operator,
    /// A client, a flow or a work queue. Its commands keep their order.
    Requester(Requester),
    /// A requester that has had its turn, because the command could only be built then.
    Paid(Permit),
}

/// When the proposer sends a command.
pub(crate) enum Urgency {
    Now,
    /// Sent with the next command, or at [`Log::flush_deferred`](super::Log::flush_deferred).
    Deferred,
    /// Within milliseconds. The command is dropped once it is not needed any more, unless it is in a log by then.
    While(StillNeeded),
    /// Now, with a callback for when the command is on this node's disk.
    Persisted(Persisted),
}

impl Proposal {
    #[inline]
    pub fn new(sponsor: Sponsor, command: Command) -> Self {
        Self { sponsor, command, urgency: Urgency::Now, credential: None, caller: None }
    }

    pub fn of_node(command: Command) -> Self {
        Self::new(Sponsor::Node, command)
    }

    #[inline]
    pub fn with(self, urgency: Urgency) -> Self {
        Self { urgency, ..self }
    }

    /// Makes the command conditional on the credential.
    pub fn authorized_by(self, credential: Option<ApiCredential>) -> Self {
        Self { credential, ..self }
    }
}

impl Sponsor {
    pub fn owner(owner: Owner) -> Self {
        Self::Requester(owner.into())
    }

    /// An operator's changes are independent requests, so a ban does not wait behind the messages of the same key.
    pub(super) fn into_ticket(self, credential: Option<&ApiCredential>, cost: Cost) -> Ticket {
        match (self, credential) {
            (Self::Requester(requester), _) => Ticket::ordered(requester, cost),
            (Self::Operator, Some(ApiCredential::Key { name, .. })) => {
                Ticket::unordered(Owner::ApiKey(name.clone()), cost)
            }
            (Self::Operator | Self::Node | Self::Paid(_), _) => Ticket::unordered(Owner::Node, cost),
        }
    }
}
