//! The commands of the replicated log, their outcomes for the proposer, and the effects that
//! applying them has on the nodes.

use std::num::NonZeroU16;
use std::sync::Arc;

use bytes::Bytes;
use mqtt::{Message, QoS, SubOptions};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::limits::NodeLimits;
use crate::sharing::Sharing;
use crate::{
    Advance, Assignment, Change, ClockReport, DateReport, DelayedChange, DelayedId, DelayedLimit, Drain,
    Dropped, Epoch, FeedId, FlowCommand, Incarnation, LogIndex, Login, NodeId, Pressure, QueueSeq, Record,
    Replay, Start, StreamCommand, Unchanged, Will, WillFate, WorkCommand,
};

/// The commands that one node put into one log entry. An origin's packs are applied once each, in the order
/// of `seq`, and only in the epoch that its `NodeUp` opened (`NodeUp` itself is seq 0).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    pub options: SubOptions,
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

/// One change of the replicated state. New variants go to the end. A node that meets an unknown one stops, so
/// that its state cannot diverge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    Release {
        client: Arc<str>,
        incarnation: Incarnation,
        will: WillFate,
        /// A new Session Expiry Interval from DISCONNECT, seconds.
        expiry_s: Option<u32>,
        /// First queue position that was not yet sent, so that DUP is exact; `None`: unknown.
        sent: Option<QueueSeq>,
    },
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
    },
    Unsubscribe {
        client: Arc<str>,
        incarnation: Incarnation,
        filters: Vec<Box<str>>,
    },
    /// A publish that must survive: retained, or for persistent sessions, or QoS 2 of a
    /// persistent publisher.
    Publish {
        message: Arc<Message>,
        /// Set for QoS 2 of a persistent session: its incarnation and packet id.
        exactly_once: Option<(Incarnation, u16)>,
        /// If the retained message would exceed the limits, refuses it, so that the publisher can be told,
        /// instead of delivering it without keeping it. Likewise if a queue is full and refuses messages.
        or_refuse: bool,
    },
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
        #[serde(with = "mqtt::raw")]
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
    /// Replaces the client limit that the origin's `NodeUp` gave. Since [`ROOM_LEVEL`](crate::ROOM_LEVEL).
    Room {
        connections_max: u32,
    },
    /// The node is no longer a member: after a stop of all nodes nobody waits for its wall clock. The leader
    /// proposes this since feature level 5.
    Removed {
        node: NodeId,
    },
    /// As `Claim`, and says whose client it is. Since [`LOGINS_LEVEL`](crate::LOGINS_LEVEL).
    LogIn(LogIn),
    /// As `Release`, and says why. Since the same level.
    LogOff(LogOff),
    /// An operator subscribes a client, regardless of who owns its session. Since
    /// [`PRESUBSCRIPTION_LEVEL`](crate::PRESUBSCRIPTION_LEVEL).
    SubscribeClient {
        client: Arc<str>,
        subscriptions: Vec<Subscription>,
        /// If there is no such client: makes a session for it that ends if it does not connect for so long, seconds.
        expiry_s: Option<u32>,
    },
    /// An operator removes subscriptions of a client. Since the same level.
    UnsubscribeClient {
        client: Arc<str>,
        filters: Vec<Box<str>>,
    },
    /// Since [`DELAYED_LEVEL`](crate::DELAYED_LEVEL).
    Delayed(DelayedChange),
    /// As `Publish`, for a retained message that its publisher has not been told of yet. Stale unless that connection is
    /// still the last one with the client id: the next one may have retained something newer. Since
    /// [`RETAIN_LEVEL`](crate::RETAIN_LEVEL).
    Retain {
        message: Arc<Message>,
        incarnation: Incarnation,
        or_refuse: bool,
    },
    /// As `LogIn`, but stale if it would displace a connection or a session whose claim is newer than `seen`, the last
    /// incarnation that the origin had applied when CONNECT arrived. Claims of the origin itself do not count: they reach
    /// the log in order. Since [`FENCED_CLAIMS_LEVEL`](crate::FENCED_CLAIMS_LEVEL).
    FencedLogIn {
        log_in: LogIn,
        seen: Incarnation,
    },
    /// Asks a node to propose `Flushed`. Changes no state. Since the same level.
    Flush {
        node: NodeId,
    },
    /// Follows all that the origin had proposed when it applied the entry `upto`. Changes no state.
    Flushed {
        upto: LogIndex,
    },
    /// The leader's clock showed this time. It is absolute, so a command that is committed late counts no time twice.
    /// Since [`CLOCK_LEVEL`](crate::CLOCK_LEVEL).
    Clock {
        now_ms: u64,
    },
    /// As `WallClock`, from a node that knows the cluster's time. Since the same level.
    ClockReport(ClockReport),
    /// Moves stored messages into queues, or drops them. Since [`STORE_LEVEL`](crate::STORE_LEVEL).
    Advance(Vec<Advance>),
    /// What the origin is short of, until it says otherwise or its epoch ends. Since the same level.
    Pressure(Pressure),
    /// Dates the origin's next publishes. Since [`STREAMS_LEVEL`](crate::STREAMS_LEVEL), as are the following.
    Date(DateReport),
    /// As `Subscribe`, with the start of subscriptions to streams that name none themselves.
    SubscribeFrom {
        client: Arc<str>,
        incarnation: Incarnation,
        subscriptions: Vec<Subscription>,
        start: Start,
    },
    Stream(StreamCommand),
    WorkQueue(WorkCommand),
    /// Since [`FLOW_QUEUES_LEVEL`](crate::FLOW_QUEUES_LEVEL), as is the following.
    FilteredPublish(Box<FilteredPublish>),
    Flow(FlowCommand),
    /// A random seed for the ids of the messages that queues take from now on. Since
    /// [`UNIQUE_IDS_LEVEL`](crate::UNIQUE_IDS_LEVEL).
    Reseed {
        seed: u64,
        /// The origin's wall clock has stepped, as it does after the rollback of a running virtual machine.
        is_clock_step: bool,
    },
    /// Since [`DISCARD_LEVEL`](crate::DISCARD_LEVEL).
    Discard(crate::Discard),
    /// How much state the origin has memory for. Since [`STATE_BUDGET_LEVEL`](crate::STATE_BUDGET_LEVEL).
    StateBudget(crate::StateBudget),
    /// The owners that exceed their share of the origin's disk budget, until it says otherwise or its epoch ends. Since
    /// [`DISK_SHARES_LEVEL`](crate::DISK_SHARES_LEVEL).
    OverShare(Arc<crate::OverShare>),
    /// An authenticated user's publish that is retained or has a `msg-id`. It names the user because the login may be gone or
    /// replaced by the time it is applied. Since [`RETAINED_OWNER_LEVEL`](crate::RETAINED_OWNER_LEVEL).
    UserPublish {
        user: Arc<str>,
        publish: Box<FilteredPublish>,
    },
    /// Since [`REBALANCE_LEVEL`](crate::REBALANCE_LEVEL).
    Rebalance(crate::RebalanceCommand),
    /// Suspends or reinstates a persistent member of a shared subscription. Since
    /// [`SUSPENDED_MEMBERS_LEVEL`](crate::SUSPENDED_MEMBERS_LEVEL).
    SuspendMember {
        client: Arc<str>,
        incarnation: Incarnation,
        filter: Box<str>,
        suspend: bool,
    },
    /// Since [`TENANTS_LEVEL`](crate::TENANTS_LEVEL): it is proposed only for tenants and for users with quotas.
    Usage(crate::UsageReport),
    /// Since [`SPARKPLUG_LEVEL`](crate::SPARKPLUG_LEVEL).
    Births(crate::BirthBatch),
}

/// A [`Command::Publish`] or [`Command::Retain`] that some flows reject. The origin evaluates their conditions, because
/// `apply` must not depend on the release of a language.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredPublish {
    pub message: Arc<Message>,
    pub exactly_once: Option<(Incarnation, u16)>,
    /// Set for what would be a `Retain`.
    pub incarnation: Option<Incarnation>,
    pub or_refuse: bool,
    /// The queues of those flows.
    pub skipped: Vec<Arc<str>>,
}

impl Command {
    /// Keeps a `Publish` or `Retain` out of these queues of flows. Any other command stays as it is.
    #[inline]
    #[must_use]
    pub fn skipping(self, queues: &[Arc<str>]) -> Self {
        self.on_behalf_of(None, queues)
    }

    /// As [`Self::skipping`], and names the `user` who owns a retained message or a `msg-id`.
    #[inline]
    #[must_use]
    pub fn on_behalf_of(self, user: Option<&Arc<str>>, skipped: &[Arc<str>]) -> Self {
        let (message, exactly_once, incarnation, or_refuse) = match self {
            _ if user.is_none() && skipped.is_empty() => return self,
            Self::Publish { message, exactly_once, or_refuse } => (message, exactly_once, None, or_refuse),
            Self::Retain { message, incarnation, or_refuse } => (message, None, Some(incarnation), or_refuse),
            other => return other,
        };
        let skipped = skipped.to_vec();
        let publish = Box::new(FilteredPublish { message, exactly_once, incarnation, or_refuse, skipped });
        match user {
            Some(user) => Self::UserPublish { user: Arc::clone(user), publish },
            None => Self::FilteredPublish(publish),
        }
    }

    /// The message of a publish.
    #[inline]
    pub fn published(&self) -> Option<&Arc<Message>> {
        match self {
            Self::Publish { message, .. } | Self::Retain { message, .. } => Some(message),
            Self::FilteredPublish(publish) | Self::UserPublish { publish, .. } => Some(&publish.message),
            _ => None,
        }
    }
}

/// A connection's claim of a client id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub client: Arc<str>,
    pub clean_start: bool,
    /// Session Expiry Interval, seconds; `u32::MAX`: never expires. 0: the session ends with
    /// the connection and nothing but the claim is replicated.
    pub expiry_s: u32,
    pub will: Option<Will>,
    pub claimant: Claimant,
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

/// A connection's claim of a client id, and who makes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogIn {
    pub claim: Claim,
    pub login: Login,
    pub policy: ConflictPolicy,
}

/// What becomes of connections that compete with a new one. It is part of the log-in, so that all nodes decide the
/// same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictPolicy {
    /// The older connection stays and the new one is refused. Otherwise the new one replaces it.
    pub refuse: bool,
    /// Connections of the user from the same kind of device compete too, not only those with the same client id.
    pub one_per_device: bool,
}

/// The owner gives up the client id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOff {
    pub release: Release,
    pub why: Gone,
    /// When that was by the wall clock of the client's node, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The fields of [`Command::Release`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub will: WillFate,
    /// A new Session Expiry Interval from DISCONNECT, seconds.
    pub expiry_s: Option<u32>,
    /// First queue position that was not yet sent, so that DUP is exact; `None`: unknown.
    pub sent: Option<QueueSeq>,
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
    /// Of `Publish` and `Retain`: how many sessions queued it. `duplicate`: the packet id was published before;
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
    /// Of `Publish` and `Retain`: one more message would exceed the limits; nothing was done.
    Refused,
    /// Of a new delayed message: it would exceed this limit; nothing was done.
    DelayRefused(DelayedLimit),
    /// Of `LogIn` and of a publish: a quota has no room for it; nothing was done.
    OverQuota(crate::QuotaExceeded),
    /// Of `LogIn`: an older connection stays; nothing was done.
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
