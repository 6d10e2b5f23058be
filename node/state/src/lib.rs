//! The replicated state and its commands. Pure and deterministic: the same commands in the same order give
//! the same state on every node. `DESIGN.md` has the decisions.
//!
//! The modules form layers. Each uses only those that are listed below it, and `tests/layers.rs` enforces this map.
//!
//! ```text
//! The whole state
//!   listing       listings for operators, almost without a lock
//!   snapshot      freezes, writes and loads a state
//!   machine       `State`: admits and dispatches commands, answers queries, and restores a backup
//! Logic that spans parts
//!   apply         the command handlers, and the admission of publishes
//!   survey        walks frozen backlogs and reads the store: paging, eviction, the disk budget
//!   view          read-only queries: matching, retained replay, usage, what is due
//! Commands and encodings
//!   format        encodings of commands and snapshots, current and historical
//!   command       `Command` and `Pack`
//! Parts
//!   sessions      claims, persistent sessions, their subscriptions, wills, presence
//!   routing       topic index, routes, shared subscriptions, deduplication
//!   delayed       delayed messages and their quotas
//!   work_queues   named feeds of jobs, and their dead letters
//!   sites         linked sites, and the positions that they have delivered
//!   streams       named feeds with retention
//!   queues        the queues of sessions and of shared subscriptions, and their payloads
//!   backlog       feeds and cursors: the part of the queues that is in the message store
//! What a command runs with
//!   context       its log position, its origin's configuration, and its effects so far
//!   effect        work outside the state that follows from it
//! Parts that effects refer to
//!   retained      retained messages and replay positions
//!   cluster       nodes and epochs, clock, feature level, drains, settings
//!   births        Sparkplug births
//! Plain types
//!   outcome       what the proposer of a command learns
//!   refusal       why a publish is refused
//!   quotas        whose quota it is, and the reports of usage
//!   resource      what quotas limit
//!   dropped       why messages are discarded
//!   jobs          job ids and leases
//!   subscription  stored subscriptions and their flags
//!   sharing       strategies of shared subscriptions
//!   syntax        reserved prefixes, and the names and filters of streams and work queues
//!   limits        bounds that all nodes agree on
//!   record        records of the message store
//!   memory        memory estimates
//!   holding       an inventory entry
//!   release       the feature level of each release
//! Containers
//!   cow_set       an ordered set that can be frozen
//!   cow           a map that can be frozen
//!   compact       fields without spare capacity
//! ```

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod apply;
mod backlog;
mod births;
mod cluster;
mod command;
mod compact;
mod context;
mod cow;
mod cow_set;
mod delayed;
mod dropped;
mod effect;
mod format;
mod holding;
mod jobs;
pub mod limits;
mod listing;
mod machine;
mod memory;
mod outcome;
mod queues;
mod quotas;
mod record;
mod refusal;
pub mod release;
mod resource;
mod retained;
mod routing;
mod sessions;
mod sharing;
mod sites;
mod snapshot;
mod streams;
mod subscription;
mod survey;
mod syntax;
#[cfg(test)]
mod tests;
mod view;
mod work_queues;

pub use apply::seen::Seen;
pub use backlog::tag::{ReaderDelivery, ReaderTag, reader_topic};
pub use backlog::{Advance, DateReport, Discard, Filled, Gap, Holes, Tombstone};
pub use births::{Birth, BirthBatch, BirthLookup, BirthOrigin, BirthPosition, BirthRegistry};
pub use cluster::Cluster;
pub use cluster::archive::{ArchiveCommand, ArchiveReport, ArchiveState};
pub use cluster::clock::ClockReport;
pub use cluster::credentials::ApiCredential;
pub use cluster::credit::{CreditLimits, StateCredit};
pub use cluster::drain::Drain;
pub use cluster::identity::{ArchivePosition, ClusterIdentity, ClusterRole, IdentityCommand};
pub use cluster::nodes::{NodeInfo, NodeStatus};
pub use cluster::over_share::OverShare;
pub use cluster::pressure::Pressure;
pub use cluster::rebalance::distribution::{Distribution, NodeShare};
pub use cluster::rebalance::{Rebalance, RebalanceCommand, RebalanceEnd, RebalanceOptions, ShedOrder};
pub use cluster::runs::{RunId, RunPosition};
pub use cluster::settings::apply_locks::{APPLY_LOCK_TTL_MS, LockAction};
pub use cluster::settings::default_policy::{
    AccessReport, Authentication, DefaultPolicy, DefaultPolicyChange, KnownWorker,
};
pub use cluster::settings::flows::Flow;
pub use cluster::settings::schemas::Schemas;
pub use cluster::settings::scoped::GroupChange;
pub use cluster::settings::tenants::{CredentialCutoff, TenantConfig, TenantRules};
pub use cluster::settings::user_groups::UserGroup;
pub use cluster::settings::users::UserBatch;
pub use cluster::settings::{ApiKey, Ban, Change, Settings};
pub use cluster::state_budget::StateBudget;
pub use command::{At, Command, Pack, Publish};
pub use delayed::{Delayed, DelayedChange, DelayedMessages, OwnRule, Sender};
pub use dropped::{ConsumerId, DropReason, Dropped};
pub use effect::{AtQos0, Effect};
pub use format::commands::Unsupported;
pub use format::pack::PackError;
pub use holding::Holding;
pub use jobs::ids::IdRanges;
pub use jobs::{Assignment, JobId, Lease};
pub use limits::DelayedLimit;
pub use listing::{
    CLIENT_SHARDS, SettingsTable, Span, Walked, rank, scan_clients, scan_logins, sorted_settings,
    walk_clients, walk_routes, walk_settings,
};
pub use machine::State;
pub use machine::applying::Applying;
pub use machine::holdings::Counts;
pub use machine::restore::Succession;
pub use machine::tenant_registry::TenantItem;
pub use memory::{
    StateMemory, UserTotals, clean_subscription_cost, persistent_subscription_cost, stored_message_cost,
};
pub use outcome::{Added, Conflict, Outcome, Unchanged};
pub use queues::{
    AclDigest, DeliveryPage, DeliveryStep, Loaded, Pending, QueueMemory, QueuedDelivery, packet_id_of,
};
pub use quotas::{PublishRates, QuotaExceeded, QuotaKey, QuotaRefusal, QuotaScope, UsageReport};
pub use record::{
    Address, Annotation, BY_TOPIC, Body, Failure, FailureReason, FeedId, FeedRange, Offset, Record,
    RecordSource, Size, Target,
};
pub use refusal::{Refusal, RefusalCause};
pub use release::{FEATURE_LEVEL, SERVING_LEVEL};
pub use resource::{PerResource, Quotas, Resource, ResourceInfo, Unit, Usage};
pub use retained::replay::{Replay, Replayed, Replays, Resumed};
pub use routing::dedup::{DedupTotals, has_message_id};
pub use routing::quota::FilterQuota;
pub use routing::shared;
pub use routing::sinks::Sink;
pub use sessions::claim::{Claim, Claimant, ConflictPolicy, Departure, Gone, Release};
pub use sessions::listed::Listed;
pub use sessions::logins::{ClientOfUser, Login};
pub use sessions::view::{ClientInfo, SessionsView};
pub use sessions::will::{Will, WillFate};
pub use site_link::Role as SiteRole;
pub use sites::endpoint::{Endpoint, SessionChoice};
pub use sites::{LinkedPublish, Site, SiteCommand, SiteKey, SiteSync, Sites};
pub use snapshot::{Contents, Frozen};
pub use streams::erasure::{Erase, Erasures, Swept};
pub use streams::places::{Place, Places, ReadSpan, Seek, StreamPage};
pub use streams::{Stream, StreamCommand, StreamConfig, StreamOptions, Streams};
pub use subscription::{Maker, Overlap, StoredOptions, Subscription, SubscriptionFlags};
pub use survey::measure::FrozenUsage;
pub use survey::{
    Backlog, Cut, DiskBudget, Enforcement, Evictor, FrozenBacklogs, HeadOffsets, Needed, QueueListing,
    SpillRules, Survey, bisect_readable,
};
pub use syntax::{
    CONSUMER_PREFIX, End, PRESENCE, QUEUE_PREFIX, READER_PREFIX, STREAM_PREFIX, Start, StreamFilter,
    SyntaxError, WORKER_PREFIX, check_name, check_tenant_filters, duration_ms, is_of_stream, is_source,
    local_to_sink, split_sink, worker_queue,
};
pub use view::retained::RetainedView;
pub use view::routing::{
    NodeIds, OfflineRecipient, Online, PublishMatch, ReachedSession, Recipients, RoutingView, SharedMatch,
};
pub use view::sweep::{Due, SweepCursor};
pub use work_queues::dead::DeadLetters;
pub use work_queues::flows::{
    FlowAction, FlowCommand, FlowLetter, FlowPlacement, FlowState, flow_of_queue, flow_queue,
};
pub use work_queues::keys::OrderKey;
pub use work_queues::queue::{JobState, JobStatus, JobTotals, WorkQueue};
pub use work_queues::{JobResult, QueueOptions, Report, WorkCommand, WorkQueueConfig, WorkQueues};

/// A node's identity: 64 random bits written to its disk at its first start.
pub type NodeId = u64;
/// Counts a node's starts.
pub type Epoch = u64;
/// Position in the replicated log.
pub type LogIndex = u64;
/// Identifies one ownership of a client id; grows with every claim in the cluster.
pub type Incarnation = u64;
/// Position in a persistent session's queue of deliveries at QoS 1 and 2.
pub type QueueSeq = u64;
/// Names a delayed message. One that came later has a higher id.
pub type DelayedId = u64;
