//! The replicated state and its commands. Pure and deterministic: the same commands in the same order give
//! the same state on every node. `DESIGN.md` has the decisions.
//!
//! ```text
//! machine     `State`: accepts packs, and dispatches each command (`command`) to the parts:
//! ├ cluster   nodes and epochs, clock, feature level, drains, settings
//! ├ routing   topic index, routes, publish, retained messages, shared subscriptions
//! ├ sessions  claims, persistent sessions, their subscriptions, wills, presence
//! ├ queues    the queues of sessions and of shared subscriptions, and their payloads
//! ├ backlog   feeds and cursors: the part of the queues that is in the message store
//! ├ streams   named feeds with retention;  work_queues: named feeds of jobs, and their dead letters
//! └ delayed   delayed messages and their quotas
//! quotas      what tenants and users consume;  resource: the table of what quotas limit
//! sweep       what is due for the leader to sweep
//! listing     listings for operators, almost without a lock;  holdings: totals;  memory: bytes
//! compact     fields without spare capacity, which sessions are made of
//! format      encodings of commands, and those of older releases;  release: the feature level of each
//! snapshot    encoding of the state;  cow, cow_set: how it is frozen;  restore: a backup as a new cluster's first state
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
mod format;
pub mod limits;
mod listing;
mod machine;
mod memory;
mod queues;
mod quotas;
mod refusal;
pub mod release;
mod resource;
mod retained;
mod routing;
mod sessions;
mod sharing;
mod snapshot;
mod streams;
mod subscription;
mod survey;
mod syntax;
#[cfg(test)]
mod tests;
mod view;
mod work_queues;

pub use backlog::tag::{ReaderDelivery, ReaderTag, reader_topic};
pub use backlog::{
    Address, Advance, Annotation, BY_TOPIC, Body, DateReport, Discard, FeedId, Filled, Gap, Holes, Offset,
    Pressure, Record, RecordSource, Size, Target, Tombstone,
};
pub use births::{Birth, BirthBatch, BirthLookup, BirthOrigin, BirthPosition, BirthRegistry};
pub use cluster::Cluster;
pub use cluster::clock::ClockReport;
pub use cluster::drain::Drain;
pub use cluster::nodes::NodeStatus;
pub use cluster::over_share::OverShare;
pub use cluster::rebalance::distribution::{Distribution, NodeShare};
pub use cluster::rebalance::{Rebalance, RebalanceCommand, RebalanceEnd, RebalanceOptions, ShedOrder};
pub use cluster::settings::flows::Flow;
pub use cluster::settings::schemas::Schemas;
pub use cluster::settings::scoped::GroupChange;
pub use cluster::settings::tenants::TenantConfig;
pub use cluster::settings::user_groups::UserGroup;
pub use cluster::settings::users::UserBatch;
pub use cluster::settings::{ApiKey, Ban, Change, Settings, Unchanged};
pub use cluster::state_budget::StateBudget;
pub use command::*;
pub use delayed::usage::DelayedLimit;
pub use delayed::{Delayed, DelayedChange, DelayedId, DelayedMessages, OwnRule, Sender};
pub use dropped::{ConsumerId, DropReason, Dropped};
pub use format::commands::Unsupported;
pub use format::pack::PackError;
pub use listing::{Listed, SettingsTable, Span, Walked, rank, walk_clients, walk_routes, walk_settings};
pub use machine::holdings::{Counts, Holding};
pub use machine::sweep::{Due, SweepCursor};
pub use machine::{Seen, State};
pub use memory::{
    StateMemory, UserTotals, clean_subscription_cost, persistent_subscription_cost, stored_message_cost,
};
pub use queues::{DeliveryPage, Loaded, Pending, QueueMemory};
pub use quotas::rates::PublishRates;
pub use quotas::{QuotaExceeded, QuotaKey, QuotaRefusal, QuotaScope, UsageReport};
pub use refusal::{Refusal, RefusalCause};
pub use release::{FEATURE_LEVEL, SERVING_LEVEL};
pub use resource::{PerResource, Quotas, Resource, ResourceInfo, Unit, Usage};
pub use retained::replay::{Replay, Replayed, Replays, Resumed, RetainedView};
pub use routing::dedup::{DedupTotals, message_id};
pub use routing::quota::FilterQuota;
pub use routing::shared;
pub use sessions::logins::{ClientOfUser, Login};
pub use sessions::presence::{CONSUMER_PREFIX, PRESENCE};
pub use sessions::view::{ClientInfo, SessionsView};
pub use sessions::will::{Will, WillFate};
pub use snapshot::{Contents, Frozen};
pub use streams::erasure::{Erase, Erasures, Swept};
pub use streams::places::{Place, Places, ReadSpan, Seek, StreamPage};
pub use streams::{Stream, StreamCommand, StreamConfig, StreamOptions, Streams};
pub use subscription::{Maker, Overlap, StoredOptions, SubscriptionFlags};
pub use survey::measure::FrozenUsage;
pub use survey::{
    Backlog, Cut, DiskBudget, Enforcement, Evictor, FeedRange, FrozenBacklogs, HeadOffsets, Needed,
    QueueListing, Survey, bisect_readable,
};
pub use syntax::{
    End, QUEUE_PREFIX, READER_PREFIX, STREAM_PREFIX, Start, StreamFilter, SyntaxError, WORKER_PREFIX,
    check_name, check_tenant_filters, duration_ms, is_of_stream, is_source, local_to_sink, split_sink,
    worker_queue,
};
pub use view::routing::{
    NodeIds, OfflineRecipient, Online, PublishMatch, ReachedSession, Recipients, RoutingView, SharedMatch,
};
pub use work_queues::dead::{DeadLetters, Failure, FailureReason};
pub use work_queues::flows::{FlowAction, FlowCommand, FlowLetter, FlowState, flow_of_queue, flow_queue};
pub use work_queues::ids::IdRanges;
pub use work_queues::keys::OrderKey;
pub use work_queues::queue::{JobState, JobStatus, JobTotals, WorkQueue};
pub use work_queues::{
    Assignment, JobId, JobResult, Lease, QueueOptions, Report, WorkCommand, WorkQueueConfig, WorkQueues,
};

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
