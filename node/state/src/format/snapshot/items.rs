//! The kinds of items in a snapshot: one per entity, and one per collection that may be too large for a single item.
//!
//! A body never changes. What an entity gains is a `#[serde(skip)]` field with a row in the [table](crate::format::table).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use accounting::Owner;
use auth::{Banned, FormerCredentials, Rules, User};
use mqtt::Message;
use serde::{Deserialize, Serialize};

use super::decode::{Input, unknown_kind};
use crate::backlog::date::Date;
use crate::backlog::feeds::{Counters, Feed};
use crate::births::History;
use crate::cluster::calendar::Calendar;
use crate::cluster::nodes::{EpochId, Nodes};
use crate::cluster::wall_clocks::WallClocks;
use crate::jobs::ids::IdSeed;
use crate::jobs::tokens::FencingTokens;
use crate::queues::{BacklogItem, MessageItem};
use crate::retained::Kept;
use crate::retained::replay::Revision;
use crate::routing::dedup::{RecordedId, TrackedSink};
use crate::routing::shared::MemberCounts;
use crate::sharing::GroupCursor;
use crate::work_queues::keys::KeyHash;
use crate::work_queues::schedule::ScheduleItem;
use crate::{
    ApiKey, Ban, Delayed, DelayedId, Drain, FeedId, Flow, Incarnation, JobId, NodeId, OverShare, Place,
    Pressure, PublishRates, QuotaScope, Quotas, Rebalance, StateBudget, Stream, TenantConfig, UserGroup,
    WorkQueue,
};

/// A new kind takes the next number.
pub(crate) mod kind {
    pub const META: u8 = 1;
    pub const NODES: u8 = 2;
    pub const PART: u8 = 3;
    pub const ROUTE: u8 = 4;
    pub const SHARED_MEMBERS: u8 = 5;
    pub const TURN: u8 = 6;
    pub const FEED: u8 = 7;
    pub const MESSAGE: u8 = 8;
    pub const RETAINED: u8 = 9;
    pub const CLAIM: u8 = 10;
    pub const LOGIN: u8 = 11;
    pub const CLEAN_SUBSCRIPTIONS: u8 = 12;
    pub const PLACE: u8 = 13;
    pub const BACKLOG: u8 = 14;
    pub const DELAYED: u8 = 15;
    pub const QUEUED_BYTES: u8 = 16;
    pub const TENANT: u8 = 17;
    pub const USER_QUOTAS: u8 = 18;
    pub const USER: u8 = 19;
    pub const RULES: u8 = 20;
    pub const API_KEY: u8 = 21;
    pub const FLOW: u8 = 22;
    pub const SCHEMA: u8 = 23;
    pub const USER_GROUP: u8 = 24;
    pub const BEHIND_GROUPS: u8 = 25;
    pub const BAN: u8 = 26;
    pub const STREAM: u8 = 27;
    pub const TOMBSTONES: u8 = 28;
    pub const WORK_QUEUE: u8 = 29;
    pub const QUEUE_KEYS: u8 = 30;
    pub const DEDUP_SINK: u8 = 31;
    pub const DEDUP_ID: u8 = 32;
    pub const BIRTH_HISTORY: u8 = 33;
    pub const GLOBALS: u8 = 34;
    pub const TENANT_RULES: u8 = 35;
    pub const PREVIOUS_CREDENTIALS: u8 = 36;
    pub const SITE: u8 = 37;
    pub const FORMER_CREDENTIALS: u8 = 38;
    /// The number of preceding items, which reveals a missing record. The same in all format versions.
    pub const END: u8 = 255;
}

/// A decoded item of any kind but claims, which are [decoded in bulk](super::Decoder::claims). An item follows those that
/// it refers to.
pub(crate) enum Item<'a> {
    Meta(Meta),
    Nodes(Nodes),
    /// A chunk of a command whose last chunk is missing.
    Part(EpochId, &'a [u8]),
    Route(&'a str, Vec<EpochId>),
    SharedMembers(&'a str, MemberCounts),
    Turn(&'a str, GroupCursor),
    Feed(&'a str, Feed),
    Message(MessageItem),
    Retained(RetainedItem),
    /// A client ID and its encoded [`Login`](crate::Login).
    Login(&'a str, &'a [u8]),
    CleanSubscriptions(&'a str, u32),
    /// By client ID and filter.
    Place(&'a str, &'a str, Place),
    Backlog(&'a str, BacklogItem),
    Delayed(DelayedId, Delayed),
    QueuedBytes(QuotaScope, &'a str, u64),
    Tenant(&'a str, TenantConfig),
    UserQuotas(&'a str, Quotas),
    User(&'a str, User),
    /// With the end of their grace period.
    PreviousCredentials(&'a str, (User, u64)),
    /// By local name.
    FormerCredentials(&'a str, Vec<FormerCredentials>),
    /// With their revision.
    Rules(Rules, u64),
    TenantRules(&'a str, (Rules, u64)),
    ApiKey(&'a str, ApiKey),
    Flow(&'a str, Flow),
    Schema(&'a str, &'a [u8]),
    UserGroup(&'a str, UserGroup),
    BehindGroups(BTreeMap<Arc<str>, Box<str>>),
    Ban(Banned, Ban),
    Stream(Arc<str>, Box<Stream>),
    Tombstones(&'a str, TombstonePage<'a>),
    WorkQueue(Arc<str>, Box<WorkQueue>),
    /// A page of an ordered queue's unfinished jobs.
    QueueKeys(&'a str, Vec<(JobId, KeyHash)>),
    DedupSink(FeedId, TrackedSink),
    DedupId(RecordedId),
    Site(crate::SiteKey, crate::Site),
    BirthHistory(&'a str, History),
    Globals(Box<Globals>),
}

impl<'a> Item<'a> {
    pub(crate) fn decode(kind: u8, input: &mut Input<'a>) -> io::Result<Self> {
        Ok(match kind {
            kind::META => Self::Meta(input.extensible()?),
            kind::NODES => Self::Nodes(input.extensible()?),
            kind::PART => Self::Part(input.body()?, input.plain()?),
            kind::ROUTE => Self::Route(input.body()?, input.plain()?),
            kind::SHARED_MEMBERS => Self::SharedMembers(input.body()?, input.plain()?),
            kind::TURN => Self::Turn(input.body()?, input.extensible()?),
            kind::FEED => Self::Feed(input.body()?, input.extensible()?),
            kind::MESSAGE => Self::Message(input.extensible()?),
            kind::RETAINED => Self::Retained(input.extensible()?),
            kind::LOGIN => Self::Login(input.body()?, input.plain()?),
            kind::CLEAN_SUBSCRIPTIONS => Self::CleanSubscriptions(input.body()?, input.plain()?),
            kind::PLACE => Self::Place(input.body()?, input.body()?, input.extensible()?),
            kind::BACKLOG => Self::Backlog(input.body()?, input.extensible()?),
            kind::DELAYED => Self::Delayed(input.body()?, input.extensible()?),
            kind::QUEUED_BYTES => Self::QueuedBytes(input.body()?, input.body()?, input.plain()?),
            kind::TENANT => Self::Tenant(input.body()?, input.extensible()?),
            kind::USER_QUOTAS => Self::UserQuotas(input.body()?, input.extensible()?),
            kind::USER => Self::User(input.body()?, input.extensible()?),
            kind::PREVIOUS_CREDENTIALS => Self::PreviousCredentials(input.body()?, input.plain()?),
            kind::FORMER_CREDENTIALS => Self::FormerCredentials(input.body()?, input.plain()?),
            kind::RULES => Self::Rules(input.body()?, input.plain()?),
            kind::TENANT_RULES => Self::TenantRules(input.body()?, input.plain()?),
            kind::API_KEY => Self::ApiKey(input.body()?, input.extensible()?),
            kind::FLOW => Self::Flow(input.body()?, input.extensible()?),
            kind::SCHEMA => Self::Schema(input.body()?, input.plain()?),
            kind::USER_GROUP => Self::UserGroup(input.body()?, input.extensible()?),
            kind::BEHIND_GROUPS => Self::BehindGroups(input.plain()?),
            kind::BAN => Self::Ban(input.body()?, input.extensible()?),
            kind::STREAM => Self::Stream(input.body()?, Box::new(input.extensible()?)),
            kind::TOMBSTONES => Self::Tombstones(input.body()?, input.plain()?),
            kind::WORK_QUEUE => {
                Self::WorkQueue(input.body()?, input.extensible::<WorkQueueItem>()?.restore())
            }
            kind::QUEUE_KEYS => Self::QueueKeys(input.body()?, input.plain()?),
            kind::DEDUP_SINK => Self::DedupSink(input.body()?, input.extensible()?),
            kind::DEDUP_ID => Self::DedupId(input.extensible()?),
            kind::SITE => Self::Site(input.body()?, input.extensible()?),
            kind::BIRTH_HISTORY => Self::BirthHistory(input.body()?, input.extensible()?),
            kind::GLOBALS => Self::Globals(Box::new(input.extensible()?)),
            other => return Err(unknown_kind(other)),
        })
    }
}

/// The first item: the singletons that loading the others depends on.
#[derive(Serialize, Deserialize)]
pub(crate) struct Meta {
    pub clock_ms: u64,
    pub last_incarnation: Incarnation,
    pub feature_level: u32,
    pub retained_revision: Revision,
}

/// The last item: all other singletons, and the tables that have one entry per node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Globals {
    pub wall_clocks: WallClocks,
    pub feed_counters: Counters,
    #[serde(skip)]
    pub drains: BTreeMap<EpochId, Drain>,
    #[serde(skip)]
    pub flows_revision: u64,
    #[serde(skip)]
    pub date_ahead_ms: u64,
    #[serde(skip)]
    pub outage_ms: u64,
    #[serde(skip)]
    pub pressures: BTreeMap<EpochId, Pressure>,
    #[serde(skip)]
    pub date: Date,
    #[serde(skip)]
    pub id_seed: IdSeed,
    #[serde(skip)]
    pub erasures: u64,
    #[serde(skip)]
    pub over_share: BTreeMap<EpochId, Arc<OverShare>>,
    #[serde(skip)]
    pub state_budgets: BTreeMap<NodeId, StateBudget>,
    #[serde(skip)]
    pub rebalance: Option<Box<Rebalance>>,
    #[serde(skip)]
    pub queued_bytes_version: u64,
    #[serde(skip)]
    pub publish_rates: BTreeMap<EpochId, Arc<PublishRates>>,
    #[serde(skip)]
    pub births_revision: u64,
    #[serde(skip)]
    pub fencing_tokens: FencingTokens,
    #[serde(skip)]
    pub refused_runs: crate::cluster::runs::RefusedRuns,
    #[serde(skip)]
    pub row_id_cutover: crate::cluster::row_ids::RowIdCutover,
    #[serde(skip)]
    pub calendar: Calendar,
    #[serde(skip)]
    pub downtime_ms: u64,
    #[serde(skip)]
    pub retired_tenants: Arc<BTreeMap<u64, u64>>,
    #[serde(skip)]
    pub archive: crate::ArchiveState,
    #[serde(skip)]
    pub credit: crate::StateCredit,
    #[serde(skip)]
    pub starved_users: Arc<std::collections::BTreeSet<Arc<str>>>,
    #[serde(skip)]
    pub removed_users: Arc<std::collections::BTreeSet<Arc<str>>>,
    #[serde(skip)]
    pub identity: crate::ClusterIdentity,
    #[serde(skip)]
    pub was_api_closed: bool,
    #[serde(skip)]
    pub apply_locks: crate::cluster::settings::apply_locks::ApplyLocks,
    #[serde(skip)]
    pub default_policy: crate::DefaultPolicy,
    #[serde(skip)]
    pub credential_cutoffs: Arc<BTreeMap<u64, crate::CredentialCutoff>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RetainedItem {
    pub message: Arc<Message>,
    pub revision: Revision,
    /// `None`: it was retained before messages had owners.
    #[serde(skip)]
    pub owner: Option<RetainedOwner>,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct RetainedOwner {
    /// `None`: the owner follows from the message's publisher.
    pub user: Option<Arc<str>>,
}

impl RetainedItem {
    pub(crate) fn new(Kept { message, revision, owner }: &Kept) -> Self {
        let owner = owner.as_deref().map(|owner| match owner {
            Owner::User(user) => RetainedOwner { user: Some(Arc::clone(user)) },
            _ => RetainedOwner { user: None },
        });
        Self { message: Arc::clone(message), revision: *revision, owner }
    }

    pub(crate) fn owner(&self) -> Option<Owner> {
        let RetainedOwner { user } = self.owner.as_ref()?;
        Some(Owner::of_publisher(user.as_ref(), self.message.publisher()))
    }
}

/// An encoded page of a stream's tombstones.
#[derive(Serialize, Deserialize)]
pub(crate) struct TombstonePage<'a> {
    /// The page belongs to the erasures that sessions may still have queued, rather than to the stream's holes.
    pub is_pending: bool,
    pub encoded: &'a [u8],
}

impl<'a> TombstonePage<'a> {
    pub(crate) fn all_of(stream: &'a Stream) -> impl Iterator<Item = Self> {
        let holes = stream.holes.tombstones.encoded().map(|encoded| Self { is_pending: false, encoded });
        let pending = stream.erasures.pending.encoded().map(|encoded| Self { is_pending: true, encoded });
        holes.chain(pending)
    }
}

/// A work queue without its keys.
#[derive(Serialize, Deserialize)]
pub(crate) struct WorkQueueItem {
    pub queue: Box<WorkQueue>,
    #[serde(skip)]
    pub schedule: ScheduleItem,
}

impl WorkQueueItem {
    pub(crate) fn new(queue: &WorkQueue) -> Self {
        Self { queue: Box::new(queue.clone()), schedule: queue.schedule_item() }
    }

    pub(crate) fn restore(mut self) -> Box<WorkQueue> {
        self.queue.restore(self.schedule);
        self.queue
    }
}
