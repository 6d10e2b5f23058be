//! Flows: messages and events of clients go to databases, services and other brokers. `DESIGN.md` has the decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod arrival;

mod backlog_report;
mod backoff;
mod counters;
mod definition;
mod deliveries;
pub mod envelope;
mod flow;
mod folders;
mod inflow;
mod intake;
mod interests;
mod manager;
mod memory;
mod plan;
mod publish;
mod queue;
mod redact;
mod republish;
mod responses;
mod row_id;
mod runs;
mod schemas;
mod shares;
mod site;
mod sparkplug;
mod sslmode;
mod stall;
mod status;
mod tap;
mod tenancy;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topology;
mod worker;
mod worker_queue;

pub use arrival::{Arrival, CLIENT_PREFIX, Id, Waiting};
pub use backlog_report::Backlog;
pub use definition::{BadFlow, Checked, Definition, Destination, FullQueuePolicy, Guarantee, check_name};
pub use flow::FlowIdentity;
pub use inflow::Claim;
pub use manager::{Flows, Parts};
pub use memory::MemoryBounds;
pub use publish::{NotPublished, Publish};
pub use queue::Limits;
pub use redact::MASK;
pub use republish::Republish;
pub use schemas::SchemaRegistry;
pub use shares::{Contention, DeadLetterShares};
pub use sparkplug::BirthStore;
pub use stall::{Stall, StallCause};
pub use status::FlowStatus;
pub use tenancy::split_name;
pub use worker_queue::{Amount, Cluster, QueuePolicy, Routing, WorkerQueue};
