//! Communication between nodes: gRPC channels and services, joining, forward streams, leases.

mod auth;
mod authority;
mod backoff;
#[cfg(test)]
mod certificate_tests;
mod channel;
mod connection;
mod dial;
pub mod forward;
mod handshakes;
mod inquiry;
mod introductions;
mod join;
mod join_secret;
mod keyring;
pub mod lease;
mod member;
pub(crate) mod protocol;
mod recent_ips;
mod repair;
pub(crate) mod rotation;
mod seek;
#[cfg(test)]
mod seek_tests;
mod server;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tls;
mod token;
mod unreachable;

pub use auth::*;
pub use authority::{Authority, AuthorityError, Fingerprint, Proven};
pub use backoff::Backoff;
pub use channel::*;
pub use connection::{Caller, PeerStream};
pub use dial::Dial;
pub use inquiry::{Answerer, inquiry_server};
pub use introductions::{CallerRun, Introductions};
pub use join::{
    Admit, Capacity, CheckCapacity, JoinError, JoinService, Joined, NotAdmitted, join, membership_server,
};
pub use join_secret::{JoinSecret, JoinSecretError};
pub use keyring::{Grant, Keyring, Save, Step, StepError, TrustState};
pub use member::Member;
pub use recent_ips::RecentIps;
pub use repair::{FetchError, fetch_records, repair_server, serves_records};
pub use rotation::{KeysService, keys_server};
pub use seek::{Found, Receive, SeekError, SeekService, Sought, formation_server, seek};
pub use server::{incoming, listen, pausable, serve};
pub use token::{BadToken, JoinToken};
pub use unreachable::Unreachable;
