//! TLS below MQTT: certificates from files, and the transport of an encrypted connection.

mod acceptor;
mod client_certificate;
mod files;
mod handshake;
pub mod hello;
mod session;
mod summary;
mod transport;

pub use acceptor::{Acceptor, Loaded};
pub use files::{RECORD_BYTES, TlsFileError, TlsFiles};
pub(super) use handshake::{Step, Stepped};
pub(super) use transport::TlsTransport;
