//! The commands of the replicated log.

use std::sync::Arc;

use bytes::Bytes;
use mqtt::Message;

use crate::cluster::nodes::NodeInfo;
use crate::queues::DeliveryStep;
use crate::sessions::claim::{Claim, Release};
use crate::subscription::Subscription;
use crate::{
    Advance, Change, ClockReport, DateReport, DelayedChange, Drain, Epoch, FlowCommand, Incarnation,
    LogIndex, NodeId, Pressure, QueueSeq, Start, StreamCommand, WorkCommand,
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
        /// The client whose connection is about to be taken over.
        client: Option<Arc<str>>,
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
    /// Sets aside the deliveries at these positions, which the ACL denies, unless another member of their shared
    /// subscription can have them.
    Withhold {
        client: Arc<str>,
        incarnation: Incarnation,
        positions: Vec<QueueSeq>,
        acl: crate::AclDigest,
    },
    /// Returns a session's withheld deliveries to the front of its queue. The owner has sent nothing from `sent` on.
    Readmit {
        client: Arc<str>,
        incarnation: Incarnation,
        sent: QueueSeq,
    },
    /// Proposed only for tenants and for users with quotas.
    Usage(crate::UsageReport),
    Births(crate::BirthBatch),
    /// A change through the HTTP API. It is applied only if its credential is still valid.
    Authorized {
        credential: crate::ApiCredential,
        command: Box<Command>,
    },
    /// The part of a DISCONNECT that a takeover or the end of the epoch must not overtake. It has no fan-out, so it can
    /// precede a [`Command::Release`] that has to wait for its turn.
    Disconnecting {
        client: Arc<str>,
        incarnation: Incarnation,
        discards_will: bool,
        expiry_s: Option<u32>,
    },
    /// Moves the messages that these sessions hold in memory to the message store.
    Spill {
        clients: Vec<Arc<str>>,
    },
    /// Discards the messages that are queued for a persistent session, and counts them.
    PurgeSession {
        client: Arc<str>,
    },
    /// Gives a persistent session to another user, and closes its connection.
    TransferSession {
        client: Arc<str>,
        user: Arc<str>,
    },
    Archive(crate::ArchiveCommand),
    /// Adds messages to one stream or work queue without publishing them, as many as it has room for.
    Append {
        sink: crate::Sink,
        messages: Vec<Arc<Message>>,
        /// Refuses the command unless this is the stream's next offset, so that it overtakes no unknown message.
        expected_offset: Option<u64>,
    },
    /// Replaces the limits of the [state credit](crate::StateCredit).
    Credit(crate::CreditLimits),
    Identity(crate::IdentityCommand),
    /// [Closes](crate::Cluster::is_api_closed) the HTTP API, because a node's configuration has authentication.
    CloseApi,
    Site(crate::SiteCommand),
}

impl Command {
    /// Whether an idle cluster proposes it too, and nobody would miss it after a restore.
    pub fn is_housekeeping(&self) -> bool {
        match self {
            Self::Sweep { clients, routes } => clients.is_empty() && routes.is_empty(),
            Self::Identity(command) => command.is_housekeeping(),
            Self::Tick { .. }
            | Self::Clock { .. }
            | Self::ClockReport(_)
            | Self::WallClock { .. }
            | Self::Date(_)
            | Self::StateBudget(_)
            | Self::Credit(_)
            | Self::Site(crate::SiteCommand::Sync(_))
            | Self::Archive(crate::ArchiveCommand::Report(_)) => true,
            _ => false,
        }
    }

    /// The command without its [credential](Self::Authorized).
    #[inline]
    pub fn operation(&self) -> &Self {
        if let Self::Authorized { command, .. } = self { command } else { self }
    }

    /// The message of a publish.
    #[inline]
    pub fn published(&self) -> Option<&Arc<Message>> {
        if let Self::Publish(publish) = self.operation() { Some(&publish.message) } else { None }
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
    /// The publish is stale if an earlier one of this run was refused, so that it cannot overtake that one.
    pub run: Option<crate::RunId>,
    /// Set for a message that has crossed a site link.
    pub link: Option<Box<crate::LinkedPublish>>,
}

impl Publish {
    /// An unconditional publish.
    #[inline]
    pub fn new(message: Arc<Message>) -> Self {
        Self {
            message,
            exactly_once: None,
            or_refuse: false,
            fence: None,
            skipped: Vec::new(),
            user: None,
            run: None,
            link: None,
        }
    }
}

/// Where an applied command stands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    pub index: LogIndex,
    pub origin: NodeId,
    pub epoch: Epoch,
}
