//! Request and response types, shared by the HTTP API and the command line.

pub mod archive;
pub mod clients;
mod cluster;
pub mod configuration;
pub mod delayed;
mod error;
pub mod events;
pub mod expiries;
pub mod flows;
pub mod history;
pub mod keys;
pub mod live;
mod log;
pub mod messages;
pub mod nodes;
pub mod presence;
pub mod presubscriptions;
mod probes;
pub mod queues;
pub mod rebalance;
pub mod schemas;
pub mod settings;
pub mod sites;
pub mod streams;
pub mod subscriptions;
pub mod tenants;
pub mod traces;
pub mod unreadable;
pub mod warnings;

pub use cluster::*;
pub use error::*;
pub use log::LogRequest;
pub use probes::*;
