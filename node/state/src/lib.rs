//! The replicated state and its commands. Pure and deterministic: the same commands in the same order give
//! the same state on every node. `DESIGN.md` has the decisions.
//!
//! ```text
//! machine        accepts packs, and dispatches each command to:
//! ├ nodes        the nodes, their epochs, and which are up
//! ├ features     feature levels
//! ├ drain        which nodes drain, and where their clients can go
//! ├ clock        the replicated clock, and the session clock
//! ├ wall_clocks  how long all nodes were down
//! ├ routes       filter → nodes with clean subscribers
//! ├ index        who gets the messages on a topic: sessions, shared subscriptions, nodes
//! ├ ownership    claims, releases, wills, expiry ──► sessions ──► session ──► queue
//! ├ logins       who is behind the client ids, and the clients of each user
//! ├ presence     messages about clients and users that come and go ──► publish
//! ├ presubscribe subscriptions that the server makes for clients
//! ├ user_groups  the subscriptions of groups of users
//! ├ subscribe    subscriptions of persistent sessions ──► index (subscribers, groups), shared (offers)
//! ├ publish      which sessions queue a logged message, and which owners to wake
//! ├ divide       which member of a shared subscription gets a message, and the messages that wait
//! ├ retained     one message per topic, and its expiry
//! ├ delayed      messages that wait for their time ──► delayed_usage (quotas)
//! └ settings     users, rules, bans, API keys and flows
//! query          queries by nodes, under a read lock
//! listing        listings for operators, almost without a lock
//! holdings       what would be lost with the state
//! codec          encoding of packs;  snapshot: encoding of the state;  cow: how it is frozen
//! restore        the state of a backup as the first state of a new cluster
//! ```
//!
//! `sessions` (with `queue`) and `routes` do not use each other; only `publish`, `presence` and `query` use both.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod clock;
mod codec;
mod command;
mod cow;
mod cow_queue;
mod delayed;
mod delayed_usage;
mod divide;
mod drain;
mod features;
mod flows;
mod groups;
mod holdings;
mod index;
pub mod limits;
mod listing;
mod logins;
mod machine;
mod nodes;
mod offers;
mod ownership;
mod presence;
mod presubscribe;
mod publish;
mod query;
mod queue;
mod queue_memory;
mod recipients;
mod replay;
mod restore;
mod retained;
mod routes;
mod session;
mod sessions;
mod settings;
mod shared;
pub mod sharing;
mod snapshot;
mod subscribe;
mod subscribers;
#[cfg(test)]
mod tests;
mod user_groups;
mod wall_clocks;

pub use clock::ClockReport;
pub use codec::PackError;
pub use command::*;
pub use delayed::{Delayed, DelayedChange, DelayedId, OwnRule, Sender};
pub use delayed_usage::DelayedLimit;
pub use drain::Drain;
pub use features::{
    API_KEYS_LEVEL, CLOCK_LEVEL, DELAYED_LEVEL, DELAYED_QUOTA_LEVEL, FEATURE_LEVEL, FENCED_CLAIMS_LEVEL,
    FLOWS_LEVEL, LOGINS_LEVEL, PRESUBSCRIPTION_LEVEL, RETAIN_LEVEL, ROOM_LEVEL, VERIFIERS_LEVEL,
};
pub use flows::Flow;
pub use holdings::Holding;
pub use index::{NodeIds, Online, PublishMatch, SharedMatch};
pub use listing::{Listed, Pending, Span, Walked, rank, walk_clients, walk_routes};
pub use logins::{ClientOfUser, Login};
pub use machine::{Seen, State};
pub use nodes::NodeStatus;
pub use presence::{CONSUMER_PREFIX, PRESENCE};
pub use presubscribe::{Maker, retain_handling};
pub use query::{ClientInfo, Counts, Due, SweepCursor};
pub use queue::StoredPage;
pub use queue_memory::{QueueMemory, QueuedMessage, SpillStore, SpilledMessage};
pub use recipients::{ReachedSession, Recipients};
pub use replay::{Replay, Replayed, Replays, Resumed};
pub use settings::{ApiKey, Ban, Change, Unchanged};
pub use snapshot::{Contents, Frozen};
pub use user_groups::UserGroup;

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
