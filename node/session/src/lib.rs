//! The protocol of one connection. Packets from the client become calls of `Service`; messages to it become
//! bytes in its outbox. No I/O, no async, no clock: bytes and time are arguments. `DESIGN.md` has the
//! decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod acks;
mod admission;
mod backpressure;
mod charge;
mod clearance;
mod closing;
mod conn;
mod counters;
mod deliver;
mod durability;
mod event;
mod fence;
mod handshake;
mod inbound;
mod limits;
mod link;
mod minority;
mod namespace;
mod notice;
mod order;
mod outbound;
pub mod overhead;
pub mod overload;
pub mod pool;
mod service;
pub mod stamps;
mod status;
pub mod tap;
mod traffic;
mod transport;
mod websocket;
mod writer;

pub use acks::{Acks, FILTERS_AT_ONCE};
pub use backpressure::Backpressure;
pub use charge::held_bytes;
pub use clearance::Clearance;
pub use closing::Reason;
pub use conn::{Conn, listener_name};
pub use counters::{Counters, Metric, PacketKind, PublishRefusal};
pub use deliver::{
    Copies, Delivered, Deliveries, Delivery, DeliveryInterest, DeliveryStage, GroupDelivery, JobNotSent,
    JobTicket, Outstanding, PacedDeliveries, QueuedDeliveries, RetainedDeliveries, SentMessage, Take,
    Unacknowledged, Unsent, Unsettled, Verdict, WithheldLive, drop_reason,
};
pub use durability::Durability;
pub use event::{Direction, Event};
pub use fence::{Fence, FenceSource};
pub use handshake::{AuthStep, Handshake, LogIn};
pub use inbound::{Flow, Inbound, Lookahead, LookaheadCause};
pub use limits::Limits;
pub use link::{LinkPhase, SiteLink};
pub use minority::Minority;
pub use namespace::Namespace;
pub use notice::{NoticeError, NoticeTemplate, ReplacedNotice};
pub use order::{Held, Path, PublishOrder};
pub use service::*;
pub use traffic::Traffic;
pub use transport::{Context, Transport};
pub use util::batch::{WriteBatch, batch_writes, delegate_writes, flush_writes, hold_writes};
pub use websocket::WebSocketOutput;
pub use writer::Writer;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
