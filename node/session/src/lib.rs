//! The protocol of one connection. Packets from the client become calls of `Service`; messages to it become
//! bytes in its outbox. No I/O, no async, no clock: bytes and time are arguments. `DESIGN.md` has the
//! decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod acks;
mod admission;
mod aliases;
mod backlog;
mod closing;
mod conn;
mod copies;
mod counters;
mod deliver;
mod durability;
mod event;
mod inbound;
mod limits;
mod order;
mod outbound;
pub mod overload;
pub mod pool;
mod proof;
mod replay;
mod service;
mod transport;
mod window;
mod writing;

pub use acks::FILTERS_AT_ONCE;
pub use backlog::{Backlog, Unsettled};
pub use closing::Reason;
pub use conn::{Conn, listener_name};
pub use copies::Copies;
pub use counters::{Counters, Metric, PacketKind, PublishRefusal};
pub use deliver::{Delivered, Delivery, GroupDelivery, drop_reason};
pub use durability::Durability;
pub use event::{Direction, Event};
pub use inbound::{Flow, Inbound};
pub use limits::Limits;
pub use order::{Held, Path, PublishOrder};
pub use proof::{AuthStep, LogIn};
pub use replay::Take;
pub use service::*;
pub use transport::{Context, Transport};
pub use util::batch::{WriteBatch, batch_writes, flush_writes, hold_writes};
pub use window::{Unacknowledged, packet_id_of};

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
