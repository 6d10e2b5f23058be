//! Certificates, revocation lists and API keys that expire.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpiryList {
    /// The earliest first.
    pub expiries: Vec<Expiry>,
    /// Nodes that did not respond.
    pub unanswered: Vec<String>,
}

/// Something in use that expires.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Expiry {
    /// Unix time in seconds.
    pub expires_at_s: i64,
    /// When its alarm is raised, as Unix time in seconds.
    pub alarm_at_s: i64,
    /// `certificate`, `intermediate`, `client_ca`, `crl` or `api_key`.
    pub kind: String,
    /// The configuration key of its file, such as `listeners.tls.cert_file`. Empty for an API key.
    pub source: String,
    /// A certificate's subject, a revocation list's issuer, or an API key's name.
    pub name: String,
    /// The nodes that have loaded it. Empty for an API key.
    pub nodes: Vec<String>,
}
