//! TLS below MQTT: certificates from files, and the transport of an encrypted connection.

mod acceptor;
mod client_certificate;
mod files;
mod handshake;
mod handshake_log;
pub mod hello;
mod inventory;
pub mod issuance;
mod rejected;
mod revocation;
mod session;
mod sighting;
mod summary;
mod tenant_domain;
mod ticket_keys;
mod tickets;
mod transport;
mod trust;

pub use acceptor::{Acceptor, Loaded};
pub use client_certificate::attribute_text;
pub use files::{RECORD_BYTES, TlsFileError, TlsFiles};
pub(super) use handshake::{Step, Stepped};
pub use handshake_log::{HandshakeFailure, HandshakeLog};
pub use inventory::{Role, Validity};
pub(super) use rejected::split_name;
pub use sighting::Sighting;
pub use tenant_domain::TenantDomain;
pub use ticket_keys::{TicketKey, TicketKeySet, TicketKeys};
pub(super) use transport::TlsTransport;
