//! Bytes in and out: event loops, listeners, TLS, WebSocket, the PROXY protocol; a tokio front end for
//! simulation. It feeds `session` and knows nothing of the broker. `DESIGN.md` has the decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod deferred;
mod faults;
mod half_open;
#[cfg(feature = "in-memory")]
pub mod in_memory;
mod listener;
mod listener_limits;
mod loops;
mod mailbox;
mod pipe;
pub mod proxy;
mod quick_ack;
mod read_barrier;
mod refused;
mod server;
mod slot;
mod slots;
mod tcp;
mod tls;
mod turn_timer;
pub mod websocket;
mod wheel;

// The sockets of the event loops.
#[cfg(feature = "in-memory")]
use in_memory as sockets;
#[cfg(not(feature = "in-memory"))]
use mio::net as sockets;

pub use listener::{BindError, Bound, Kind, ListenerOptions};
pub use listener_limits::ListenerLimits;
pub use pipe::{Piped, serve, serve_websocket};
pub use proxy::{ForwardedHeader, ForwardedPolicy, ProxySources};
pub use server::Server;
pub use tls::{
    Acceptor, HandshakeFailure, HandshakeLog, Loaded, RECORD_BYTES, Role as TlsRole, Sighting, TenantDomain,
    TicketKey, TicketKeySet, TicketKeys, TlsFileError, TlsFiles, Validity, attribute_text, hello, issuance,
};
pub use websocket::{AllowedOrigin, OriginPolicy};

pub use session::{Counters, Metric, batch_writes, flush_writes};

#[cfg(test)]
mod tests;
