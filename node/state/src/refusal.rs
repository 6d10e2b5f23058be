//! Why a publish is refused, although it is valid and its client is authorized.

use accounting::Owner;

use crate::{DelayedLimit, QuotaExceeded, QuotaKey, QuotaRefusal, QuotaScope};

/// The reasons to refuse a publish, in the order in which they are checked.
///
/// The publisher's node checks those up to `LogFull` before it proposes the publish (`broker/src/publish/admit.rs`).
/// `apply` checks those from `Held` to `DelayedLimit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    /// A flow's dead letters are at their limit, and most of them are from this publisher.
    DeadLetters,
    /// The node has no lease.
    NoLease,
    /// The node is low on disk space.
    DiskShort,
    /// The smallest member has no memory for another retained or delayed message.
    NoMemory,
    /// Too much is waiting for the log or the message store.
    LogFull,
    /// The message would overtake a refused one of the same site.
    Held,
    /// The message would exceed a quota of its tenant or user.
    Quota(QuotaExceeded),
    /// The retained messages are at their limit.
    RetainedLimit,
    /// A matching stream or work queue is at its limits or out of disk budget.
    SinkFull,
    /// The message would be stored for a subscriber that is out of disk budget.
    DiskBudget,
    /// The queue of a matching session or shared subscription is full.
    QueueFull,
    /// The delayed messages are at a limit.
    DelayedLimit(DelayedLimit),
    /// On the direct path: too much is waiting for a subscriber's node.
    NodeBehind,
}

impl RefusalCause {
    pub fn with_owner(self, owner: Owner) -> Refusal {
        Refusal { cause: self, owner: Some(owner) }
    }
}

/// A refused publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub cause: RefusalCause,
    /// Whose quota, share or queue is exhausted. `None`: the limit has no single owner.
    pub owner: Option<Owner>,
}

impl Refusal {
    /// For a message to a tenant: whether one to another tenant may still be accepted.
    pub fn spares_other_tenants(&self) -> bool {
        use RefusalCause as Cause;
        match self.cause {
            Cause::NoLease | Cause::DiskShort | Cause::LogFull | Cause::NodeBehind => false,
            Cause::SinkFull | Cause::DiskBudget | Cause::QueueFull => {
                self.owner.as_ref().is_none_or(|owner| owner.tenant().is_some())
            }
            Cause::DeadLetters
            | Cause::NoMemory
            | Cause::Held
            | Cause::Quota(_)
            | Cause::RetainedLimit
            | Cause::DelayedLimit(_) => true,
        }
    }

    /// The exceeded quota, if that is the cause.
    pub fn quota(&self) -> Option<QuotaRefusal> {
        match (self.cause, &self.owner) {
            (RefusalCause::Quota(exceeded), Some(Owner::Tenant(name) | Owner::User(name))) => {
                Some(QuotaKey { scope: exceeded.scope, name }.refusal(exceeded.resource))
            }
            _ => None,
        }
    }
}

impl From<RefusalCause> for Refusal {
    fn from(cause: RefusalCause) -> Self {
        Self { cause, owner: None }
    }
}

impl From<QuotaRefusal> for Refusal {
    fn from(QuotaRefusal { exceeded, name }: QuotaRefusal) -> Self {
        let owner = match exceeded.scope {
            QuotaScope::Tenant => Owner::Tenant(name.into()),
            QuotaScope::User => Owner::User(name.into()),
        };
        RefusalCause::Quota(exceeded).with_owner(owner)
    }
}
