//! The PROXY protocol, versions 1 and 2: what a proxy reports about a client, before the client's own bytes
//! [The PROXY protocol, versions 1 and 2, haproxy.org]. `forwarded.rs` has the same for HTTP proxies.
//! Parsing does no I/O.

mod forwarded;
mod header;
mod sources;
#[cfg(test)]
mod tests;
mod transport;
mod v1;
mod v2;

pub(super) use forwarded::InvalidHop;
pub use forwarded::{ForwardedHeader, ForwardedPolicy};
pub use header::{Header, HeaderReader, Malformed, parse};
pub use sources::ProxySources;
pub(super) use transport::{Forwarding, Proxied, ProxiedTransport};
