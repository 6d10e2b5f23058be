//! The commands of the replicated log, their outcomes for the proposer, and the effects that
//! applying them has on the nodes.

use std::num::NonZeroU16;
use std::sync::Arc;

use bytes::Bytes;
use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::limits::NodeLimits;
use crate::sharing::Sharing;
use crate::{
    Advance, Assignment, Change, ClockReport, DateReport, DelayedChange, DelayedId, Drain, Dropped, Epoch,
    FeedId, FlowCommand, Incarnation, LogIndex, Login, NodeId, Pressure, QueueSeq, Record, Replay, Start,
    StoredOptions, StreamCommand, Unchanged, Will, WillFate, WorkCommand,
};

/// The commands that one node put into one log entry. An origin's packs are applied once each, in the order
/// of `seq`, and only in the epoch that its `NodeUp` opened (`NodeUp` itself is seq 0).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    pub origin: NodeId,
    pub epoch: Epoch,
    pub seq: u64,
    pub commands: Vec<Command>,
}

/// Where a node can be reached and what it is called.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub name: String,
    /// host:port of the peer (gRPC) listener as others reach it.
    pub peer_addr: String,
    /// host:port of the HTTP API.
    pub api_addr: String,
    pub mqtt_addr: String,
    pub ws_addr: String,
    /// A full version, see `util::version`.
    pub version: String,
    /// See [`crate::FEATURE_LEVEL`].
    pub feature_level: u32,
    pub limits: NodeLimits,
    pub sharing: Sharing,
    /// Server Reference that sends clients to this node; empty: none are sent here.
    pub server_reference: String,
    /// Most clients at the same time.
    pub connections_max: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The whole filter as subscribed, `$share/group/…` included.
    pub filter: Box<str>,
    pub options: StoredOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
}

/// Progress of one delivery to a persistent session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryStep {
    /// QoS 2: the client sent PUBREC; PUBREL may go out.
    Received,
    /// PUBACK, PUBCOMP, or an error acknowledgement: the delivery is over.
    Done,
    /// An error acknowledgement of a shared subscription's message: another member gets it.
    Refused,
}

/// One change of the replicated state. `format/table.rs` has its encoding, and the release that introduced it. A node that
/// meets an unknown one stops, so that its state cannot diverge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A node has started. Ends its older epochs as `NodeDown` would.
    NodeUp {
        info: NodeInfo,
    },
    /// The leader of `term` saw the epoch's lease expire. O(1): the leader's paced `Sweep`s clean up its
    /// claims and routes. Void if it was appended in another term: a later leader may have renewed that
    /// lease.
    NodeDown {
        node: NodeId,
        epoch: Epoch,
        term: u64,
    },
    /// The leader's clock advanced by this much. Superseded by `Clock`.
    Tick {
        elapsed_ms: u64,
    },
    /// A connection takes a client id. Ends the previous owner's ownership at once.
    Claim(Claim),
    /// The owner gives up the client id.
    Release(Release),
    /// The origin gained its first clean subscriber of this filter (`$share/group/…` included).
    RouteAdd {
        filter: Box<str>,
    },
    /// The origin lost its last clean subscriber of this filter.
    RouteRemove {
        filter: Box<str>,
    },
    /// A persistent session subscribes.
    Subscribe {
        client: Arc<str>,
        incarnation: Incarnation,
        subscriptions: Vec<Subscription>,
        /// The start of subscriptions to streams that name none themselves.
        start: Start,
    },
    Unsubscribe {
        client: Arc<str>,
        incarnation: Incarnation,
        filters: Vec<Box<str>>,
    },
    /// A publish that must survive: retained, or for persistent sessions, or QoS 2 of a
    /// persistent publisher.
    Publish(Publish),
    /// PUBREL of a persistent session's QoS 2 publish.
    Forget {
        client: Arc<str>,
        incarnation: Incarnation,
        packet_id: u16,
    },
    /// Acknowledgements by a persistent session's client, coalesced.
    Progress {
        client: Arc<str>,
        incarnation: Incarnation,
        steps: Vec<(QueueSeq, DeliveryStep)>,
    },
    /// The leader names what has become due: sessions whose owner's epoch is down, wills whose
    /// delay is over, sessions that have expired. `apply` checks each again.
    Sweep {
        clients: Vec<Arc<str>>,
        routes: Vec<Box<str>>,
    },
    /// The origin ends its own epoch at a planned stop, so that nobody has to wait for its lease to expire.
    Farewell,
    /// A chunk of an encoded command that is too large for one entry. Chunks bound the size of log entries
    /// and of messages between nodes, and the time to apply one. An origin's chunks follow each other; the
    /// `last` one carries the command out.
    Part {
        bytes: Bytes,
        last: bool,
    },
    /// A session's queue has room for more retained messages of its new subscriptions; see
    /// [`Effect::ReplayNext`].
    Replay {
        client: Arc<str>,
        incarnation: Incarnation,
    },
    /// The leader found that every member understands this feature level.
    Raise {
        level: u32,
    },
    /// What the origin's wall clock would show if nobody had ever set it, milliseconds since the Unix epoch.
    /// Used only to learn how long all nodes were down.
    WallClock {
        wall_ms: u64,
    },
    /// How many clean members of a shared subscription (`$share/group/…`) the origin has. It has announced
    /// the filter by `RouteAdd` before, and reports the number again once it is off by more than an eighth.
    SharedMembers {
        filter: Box<str>,
        members: u32,
    },
    /// A message of a shared subscription with persistent members was not delivered on the origin: the clean
    /// member that had it was lost or refused it, or no member there could take it. Another member gets it.
    Redeliver {
        filter: Box<str>,
        message: Arc<Message>,
        /// See [`MOVES_MAX`](crate::limits::MOVES_MAX).
        moves: u8,
    },
    /// Clean members on the origin have room for `max` of the messages that wait in the shared subscription.
    Draw {
        filter: Box<str>,
        max: u32,
    },
    /// An operator changed users, rules or bans.
    Settings(Change),
    /// Drains a node that is up, or (`None`) ends its drain.
    Drain {
        node: NodeId,
        drain: Option<Drain>,
    },
    /// Replaces the client limit that the origin's `NodeUp` gave.
    Room {
        connections_max: u32,
    },
    /// The node is no longer a member: after a stop of all nodes nobody waits for its wall clock.
    Removed {
        node: NodeId,
    },
    /// An operator subscribes a client, regardless of who owns its session.
    SubscribeClient {
        client: Arc<str>,
        subscriptions: Vec<Subscription>,
        /// If there is no such client: makes a session for it that ends if it does not connect for so long, seconds.
        expiry_s: Option<u32>,
    },
    /// An operator removes subscriptions of a client.
    UnsubscribeClient {
        client: Arc<str>,
        filters: Vec<Box<str>>,
    },
    Delayed(DelayedChange),
    /// Asks a node to propose `Flushed`. Changes no state.
    Flush {
        node: NodeId,
    },
    /// Follows all that the origin had proposed when it applied the entry `upto`. Changes no state.
    Flushed {
        upto: LogIndex,
    },
    /// The leader's clock showed this time. It is absolute, so a command that is committed late counts no time twice.
    Clock {
        now_ms: u64,
    },
    /// As `WallClock`, from a node that knows the cluster's time.
    ClockReport(ClockReport),
    /// Moves stored messages into queues, or drops them.
    Advance(Vec<Advance>),
    /// What the origin is short of, until it says otherwise or its epoch ends.
    Pressure(Pressure),
    /// Dates the origin's next publishes.
    Date(DateReport),
    Stream(StreamCommand),
    WorkQueue(WorkCommand),
    Flow(FlowCommand),
    /// A random seed for the ids of the messages that queues take from now on.
    Reseed {
        seed: u64,
        /// The origin's wall clock has stepped, as it does after the rollback of a running virtual machine.
        is_clock_step: bool,
    },
    Discard(crate::Discard),
    /// How much state the origin has memory for.
    StateBudget(crate::StateBudget),
    /// The owners that exceed their share of the origin's disk budget, until it says otherwise or its epoch ends.
    OverShare(Arc<crate::OverShare>),
    Rebalance(crate::RebalanceCommand),
    /// Suspends or reinstates a persistent member of a shared subscription.
    SuspendMember {
        client: Arc<str>,
        incarnation: Incarnation,
        filter: Box<str>,
        suspend: bool,
    },
    /// Proposed only for tenants and for users with quotas.
    Usage(crate::UsageReport),
    Births(crate::BirthBatch),
}

impl Command {
    /// The message of a publish.
    #[inline]
    pub fn published(&self) -> Option<&Arc<Message>> {
        if let Self::Publish(publish) = self { Some(&publish.message) } else { None }
    }
}

/// A message that goes through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    pub message: Arc<Message>,
    /// Set for QoS 2 of a persistent session: its incarnation and packet id.
    pub exactly_once: Option<(Incarnation, u16)>,
    /// If the retained message would exceed the limits, refuses it, so that the publisher can be told,
    /// instead of delivering it without keeping it. Likewise if a queue is full and refuses messages.
    pub or_refuse: bool,
    /// Set for a retained message that is not acknowledged yet. It is stale unless this is still the publisher's
    /// incarnation, since its next connection may have retained something newer. Overrides `exactly_once`.
    pub fence: Option<Incarnation>,
    /// The queues of flows that reject the message. The origin evaluates their conditions, because `apply` must not
    /// depend on the release of a language.
    pub skipped: Vec<Arc<str>>,
    /// The authenticated user who owns a retained message or a `msg-id`. The login may be gone or replaced by the time
    /// this is applied.
    pub user: Option<Arc<str>>,
}

impl Publish {
    /// An unconditional publish.
    #[inline]
    pub fn new(message: Arc<Message>) -> Self {
        Self { message, exactly_once: None, or_refuse: false, fence: None, skipped: Vec::new(), user: None }
    }
}

/// A connection's claim of a client id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub client: Arc<str>,
    pub clean_start: bool,
    /// Session Expiry Interval, seconds; `u32::MAX`: never expires. 0: the session ends with
    /// the connection and nothing but the claim is replicated.
    pub expiry_s: u32,
    pub will: Option<Will>,
    pub claimant: Claimant,
    /// Who connects. `None`: a flow or an operator makes the claim.
    pub login: Option<Login>,
    /// Applies only with a `login`.
    pub policy: ConflictPolicy,
    /// The last incarnation that the origin had applied when CONNECT arrived. The claim is stale if it would displace a
    /// newer one. Claims of the origin itself do not count: they reach the log in order.
    pub seen: Option<Incarnation>,
}

impl Claim {
    /// An unfenced claim of a clean session, without a will or a login.
    pub fn new(client: Arc<str>, claimant: Claimant) -> Self {
        Self {
            client,
            clean_start: true,
            expiry_s: 0,
            will: None,
            claimant,
            login: None,
            policy: ConflictPolicy::default(),
            seen: None,
        }
    }

    /// The authenticated user, if any.
    pub fn user(&self) -> Option<&Arc<str>> {
        self.login.as_ref().map(|login| &login.user).filter(|user| !user.is_empty())
    }
}

/// Who gets a claimed client id. Encoded as the Receive Maximum, in which MQTT forbids 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u16", into = "u16")]
pub enum Claimant {
    /// The claim only displaces the previous owner. Clusters below level 9 give the client id to the origin.
    Nobody,
    Client {
        receive_maximum: NonZeroU16,
    },
}

impl Claimant {
    /// A client with this Receive Maximum, raised to at least 1.
    pub fn client(receive_maximum: u16) -> Self {
        receive_maximum.max(1).into()
    }
}

impl From<u16> for Claimant {
    fn from(encoded: u16) -> Self {
        NonZeroU16::new(encoded).map_or(Self::Nobody, |receive_maximum| Self::Client { receive_maximum })
    }
}

impl From<Claimant> for u16 {
    fn from(claimant: Claimant) -> Self {
        match claimant {
            Claimant::Nobody => 0,
            Claimant::Client { receive_maximum } => receive_maximum.get(),
        }
    }
}

/// What becomes of connections that compete with a new one. It is part of the claim, so that all nodes decide the
/// same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictPolicy {
    /// The older connection stays and the new one is refused. Otherwise the new one replaces it.
    pub refuse: bool,
    /// Connections of the user from the same kind of device compete too, not only those with the same client id.
    pub one_per_device: bool,
}

/// The owner gives up the client id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub will: WillFate,
    /// A new Session Expiry Interval from DISCONNECT, seconds.
    pub expiry_s: Option<u32>,
    /// First queue position that was not yet sent, so that DUP is exact; `None`: unknown.
    pub sent: Option<QueueSeq>,
    /// `None`: presence does not report it, as for a claim without a login.
    pub departure: Option<Departure>,
}

impl Release {
    /// A release that keeps the expiry interval, and is not reported.
    pub fn new(client: Arc<str>, incarnation: Incarnation, will: WillFate) -> Self {
        Self { client, incarnation, will, expiry_s: None, sent: None, departure: None }
    }
}

/// Why and when a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub why: Gone,
    /// By the wall clock of the client's node, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Why a client has no connection any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gone {
    /// It sent DISCONNECT.
    Disconnect,
    /// Its connection broke, or its keep-alive ran out.
    Lost,
    /// The server closed the connection.
    Server,
    /// Another connection replaced it.
    TakenOver,
    /// Its node died or was cut off.
    NodeDown,
}

/// What the proposer of a command learns once its own node has applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done.
    Ok,
    Claimed {
        incarnation: Incarnation,
        session_present: bool,
    },
    /// Of `Subscribe`: what became of each subscription.
    Subscribed {
        added: Vec<Added>,
    },
    /// Of `Unsubscribe`: per filter, whether it existed.
    Unsubscribed {
        existed: Vec<bool>,
    },
    /// Of `Publish`: how many sessions queued it. `duplicate`: the packet id was published before;
    /// nothing was done.
    Published {
        matched: u32,
        duplicate: bool,
    },
    /// Of `Forget`: whether the packet id was known.
    Forgotten {
        known: bool,
    },
    /// Of `Settings`, `Drain` and `Delayed`: why nothing was changed.
    Unchanged(Unchanged),
    /// Of a publish or a new delayed message; nothing was done.
    Refused(crate::Refusal),
    /// Of `Claim`: a quota has no room for it; nothing was done.
    OverQuota(crate::QuotaExceeded),
    /// Of `Claim`: an older connection stays; nothing was done.
    Occupied(Conflict),
    /// Of a new delayed message. `None`: the message was dropped because of the limits.
    Delayed {
        id: Option<DelayedId>,
    },
    /// Of `Stream`, `WorkQueue` and `Discard`: how many messages were removed or moved.
    Counted(u64),
    /// The client id has a newer owner; the sender must close its connection.
    Stale,
}

/// What two conflicting connections have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The client id.
    ClientId,
    /// The user and the kind of device.
    Device,
}

/// What became of one subscription of a `Subscribe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    New,
    /// The session had one to the same filter [MQTT-3.8.4-3].
    Replaced,
    /// The session has reached its limit.
    Refused,
}

/// Work outside the state that follows from a command. Every node computes every effect and carries out those
/// that concern it.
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
        replay: Option<Replay>,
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
    /// [`Command::Replay`]. A command of its own lets other proposals take their turn.
    ReplayNext { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation },
    /// `client`'s queue has something new to send; its owner is (`node`, `epoch`).
    Wake { client: Arc<str>, node: NodeId, epoch: Epoch, incarnation: Incarnation },
    /// The node may not take part: the cluster uses a feature level that its build does not understand.
    Outdated { node: NodeId, understood: u32, used: u32 },
    /// The node's epoch has ended.
    NodeDown { node: NodeId, epoch: Epoch },
    /// The node's epoch has begun.
    NodeUp { node: NodeId, epoch: Epoch, info: NodeInfo },
    /// Users, rules or bans have changed.
    Settings(Change),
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
    Jobs(Assignment),
    /// A quota has refused `count` requests or messages. The origin counts them.
    OverQuota { refusal: crate::QuotaRefusal, count: u64 },
}

impl Effect {
    pub fn into_record(self) -> Option<Arc<Record>> {
        if let Self::Store(record) = self { Some(record) } else { None }
    }
}

/// An online persistent session that a message reaches at QoS 0, which is not queued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtQos0 {
    pub client: Arc<str>,
    pub subscription_ids: SmallVec<[u32; 4]>,
    pub retain_as_published: bool,
}

/// One queued delivery, as the owner sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedDelivery {
    pub seq: QueueSeq,
    pub message: Arc<Message>,
    /// The replicated clock when it was published.
    pub received_ms: u64,
    /// Effective QoS, 1 or 2.
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: Vec<u32>,
    /// An earlier owner may have sent it.
    pub dup: bool,
    /// QoS 2: PUBREC is recorded; send PUBREL instead of PUBLISH.
    pub received: bool,
    /// Set if a `$reader` subscription has queued it.
    pub reader: Option<crate::ReaderDelivery>,
    /// The feed of the stream that it was read from.
    pub stream: Option<crate::FeedId>,
    /// The shared subscription that it came through.
    pub share: Option<Arc<str>>,
}

/// Where an applied command stands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    pub index: LogIndex,
    pub origin: NodeId,
    pub epoch: Epoch,
}
