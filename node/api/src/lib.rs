//! The HTTP API of a node: health, metrics, and `/api/v1` for operators.
//!
//! `server` runs a node and knows nothing of HTTP. Handlers are in `routes`, in the file of their topic.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod budget;
mod caller;
mod documents;
mod error;
mod fence;
mod floor;
mod guard;
mod inquiry;
mod loading;
mod manual;
mod members;
mod mqtt;
mod openapi;
mod origin;
mod page;
mod reply;
mod request;
mod review;
mod route;
mod routes;
mod run;
mod serve;
mod sight;
mod socket;
mod tenancy;
#[cfg(test)]
mod testing;
mod token;
mod visitors;
mod warning;

pub use caller::Via;
pub use documents::*;
pub use fence::STALE_HEADER;
pub use guard::{Access, Hosts, Mode};
pub use manual::{ManualFile, set_manual};
pub use routes::router;
pub use run::{RunError, run};
pub use socket::SocketError;
pub use warning::WARNING_HEADER;
