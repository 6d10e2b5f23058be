//! Authenticators that depend on an external service: JSON Web Tokens, HTTP callbacks and databases. They are separate
//! from `auth` so that the sans-I/O crates do not depend on an HTTP or TLS stack. `DESIGN.md` has the decisions.
//!
//! Events are logged under `rookery_auth::…`, so that one log filter covers all authentication.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod concurrency_limit;
pub mod database;
pub mod http;
pub mod jwt;
mod remote;
mod settings;
#[cfg(test)]
mod testing;

pub use settings::{AllowedAlgorithm, DatabaseConfig, HttpAuthConfig, JwtConfig};
