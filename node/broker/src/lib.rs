//! The broker of one node, as components that own their data. Each holds only the components before it in [`Broker::new`]
//! that it needs. Calls enter through `service.rs`, committed commands through `apply.rs`. `DESIGN.md` has the decisions.
//!
//! The modules form layers. Each uses only those that are listed below it, and the test `layers` enforces this map.
//!
//! ```text
//! The whole broker
//!   service       what connections and forward streams ask for
//!   apply         committed commands, and their effects on this node
//!   lifecycle     start, periodic work, changes of epoch
//!   components    `Broker`, and its constructor
//! Requests
//!   leader        the clock and the sweeps of the leader
//!   sites         the handshake and the frames of site links
//!   connect       CONNECT and DISCONNECT, drains, rebalancing
//!   subscribe     SUBSCRIBE and UNSUBSCRIBE, presubscriptions, `$SYS`
//!   work_queues   workers and their jobs
//!   streams       readers, replays, purges
//!   publish       PUBLISH, delayed messages, the messages of operators
//! Delivery
//!   shared        shared subscriptions
//!   deliver       fan-out, broadcasts, the queues of sessions
//!   backlog       reads and upkeep of the message store
//! Checks
//!   admission     memory for lasting state
//!   quotas        the quotas of tenants and users
//!   access        authentication, ACLs, bans
//!   lease         requests that wait for the lease
//! This node
//!   sink_error    changes of streams and work queues
//!   node          its replica of the state, its epoch, its clock, its connections
//!   observe       audit log, events, drops, traces
//!   log           the entrance to the replicated log
//!   pacing        the turns and the window of the log and of the forward streams
//! Plain types
//!   index         the clean subscribers of this node
//!   tenants       tenants whose histories must go
//!   topics        what special topics stand for
//! ```
//!
//! Lock order, outermost first: a publisher's order, the replicated state, the subscriber index or the subscribers
//! of `$SYS`, a connection's outbox. Nothing is awaited under any of them, and nothing is written to a socket
//! under the first three.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod access;
mod admission;
mod apply;
mod backlog;
mod components;
mod connect;
mod deliver;
mod index;
mod leader;
mod lease;
mod lifecycle;
mod log;
mod node;
mod observe;
mod pacing;
mod publish;
mod quotas;
mod service;
mod shared;
mod sink_error;
mod sites;
mod streams;
mod subscribe;
mod tenants;
#[cfg(test)]
mod tests;
mod topics;
mod work_queues;

pub use access::Acl;
pub use access::log_in::LogInRules;
pub use access::policy::Permissions;
pub use apply::{Applier, run_persisted};
pub use backlog::damage::{UNREADABLE_REMEDY, kind_and_name, list_consumers};
pub use backlog::discard::Inspection;
pub use backlog::{BacklogBudget, BacklogStats, Backlogs};
pub use components::{Broker, BrokerConfig};
pub use connect::conflicts::ClientIdConflict;
pub use deliver::consumer::{ConsumeError, Consumed, Consumer, Ended};
pub use deliver::withholding::WithheldSummary;
pub use lease::LeaseLossRules;
pub use log::ChangeFailed;
pub use log::credential::{inherit_credential, with_credential};
pub use mqtt::topic::as_level;
pub use node::NodeServices;
pub use node::clients::Clients;
pub use node::clock::{ClusterClock, SteadyTime};
pub use node::views::View;
pub use observe::drops::{DropStage, DropSummary, Drops};
pub use observe::{audit, events, telemetry, trace};
pub use publish::UNDELIVERABLE;
pub use publish::delayed::NotDelayed;
pub use publish::operator::Published;
pub use publish::stamps::SenderStamps;
pub use quotas::{QuotaEnforcer, RefusalCounts};
pub use service::{FromPeers, Front};
pub use sink_error::SinkError;
pub use state::CONSUMER_PREFIX;
pub use streams::{ReaderInfo, Selector, StreamMessage, StreamSlice, Streams};
pub use subscribe::sys::{SysInterest, SysValues};
pub use work_queues::{DeadLetter, FlowQueues, Job, JobPage, WorkQueues, WorkerInfo};
