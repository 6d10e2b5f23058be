//! Work outside the state that follows from a command.

use std::sync::Arc;

use accounting::Owner;
use mqtt::Message;
use smallvec::SmallVec;

use crate::outcome::Conflict;
use crate::subscription::Subscription;
use crate::{
    Assignment, Change, Drain, Dropped, Epoch, FeedId, Incarnation, NodeId, QuotaExceeded, QuotaRefusal,
    Record, Replay,
};

/// Work outside the state that follows from a command. Every node computes every effect and carries out those
/// that concern it.
///
/// Every publish has two, so large variants are boxed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// `(node, epoch)` no longer owns `client` since `incarnation` was superseded: close with
    /// 0x8E Session taken over.
    /// `by`: the log-in that has replaced it; `None`: a claim without a name.
    TakenOver { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation, by: Option<Conflict> },
    /// The queues of flows whose filters match the message of the next `Deliver`, whether they took it or not.
    Routed { queues: Vec<Arc<str>> },
    /// The registry of births has this revision for the `Deliver`s that follow.
    Births { revision: u64 },
    /// A message that went through the log, for this node's clean subscribers and for those of
    /// `online` that are connected to it.
    Deliver { message: Arc<Message>, online: Vec<AtQos0> },
    /// A clean member of a shared group on `node` was picked for a logged message.
    DeliverShared { node: NodeId, filter: Box<str>, message: Arc<Message>, moves: u8 },
    /// The owner (`node`, `epoch`) begins to send a subscription of `client` its retained messages at QoS 0,
    /// which are not queued; `None`: it stops sending them.
    Replay {
        client: Arc<str>,
        node: NodeId,
        epoch: Epoch,
        incarnation: Incarnation,
        filter: Box<str>,
        replay: Option<Box<Replay>>,
    },
    /// The owner (`node`, `epoch`) of a clean session changes its subscriptions: only that node knows them.
    Presubscribe {
        client: Arc<str>,
        node: NodeId,
        epoch: Epoch,
        incarnation: Incarnation,
        add: Vec<Subscription>,
        remove: Vec<Box<str>>,
    },
    /// The groups of `client`'s user have changed: its owner (`node`, `epoch`) gives a clean session their
    /// subscriptions, and takes from any session what only members may have.
    FollowGroups { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation },
    /// More of `client`'s retained messages can be queued: its owner (`node`, `epoch`) proposes a
    /// [`Command::Replay`](crate::Command::Replay). A command of its own lets other proposals take their turn.
    ReplayNext { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation },
    /// `client`'s queue has something new to send; its owner is (`node`, `epoch`).
    Wake { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation },
    /// The node may not take part: the cluster uses a feature level that its build does not understand.
    Outdated { node: NodeId, understood: u32, used: u32 },
    /// The node's epoch has ended.
    NodeDown { node: NodeId, epoch: Epoch },
    /// The node's epoch has begun.
    NodeUp { node: NodeId, epoch: Epoch },
    /// Users, rules or bans have changed.
    Settings(Box<Change>),
    /// The node begins to drain in this epoch, or (`None`) ends its drain.
    Drain { node: NodeId, epoch: Epoch, drain: Option<Drain> },
    /// All nodes were down; the clock has advanced by that time.
    ClockAdvanced { by_ms: u64 },
    /// Queued messages were discarded.
    Dropped(Dropped),
    /// A message for the store. It must be readable before anyone sees the new state, and durable before a snapshot of
    /// that state is.
    Store(Arc<Record>),
    /// A stream or a work queue was created or changed.
    Declared,
    /// The stream or work queue with this feed was removed.
    Undeclared { feed: FeedId },
    /// `client` has gained, changed or lost a subscription to a stream or a work queue, which its owner serves.
    Source { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation, filter: Box<str> },
    /// Jobs for the workers on a node.
    Jobs(Box<Assignment>),
    /// A quota has refused `count` requests or messages. The origin counts them.
    OverQuota { refusal: QuotaRefusal, count: u64 },
    /// The state credit did not cover `count` items of the kind `what`. The origin counts them.
    OutOfMemory { owner: Owner, what: &'static str, count: u64 },
}

const _: () = assert!(size_of::<Effect>() <= 96);

impl Effect {
    pub fn into_record(self) -> Option<Arc<Record>> {
        if let Self::Store(record) = self { Some(record) } else { None }
    }
}

/// An online persistent session that a message reaches at QoS 0, which is not queued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtQos0 {
    pub client: Arc<str>,
    pub subscription_ids: SmallVec<u32, 4>,
    pub retain_as_published: bool,
}

impl QuotaRefusal {
    /// Has the proposing node count `count` refusals.
    pub(crate) fn report(self, count: u64, effects: &mut Vec<Effect>) -> QuotaExceeded {
        let exceeded = self.exceeded;
        effects.push(Effect::OverQuota { refusal: self, count });
        exceeded
    }
}
