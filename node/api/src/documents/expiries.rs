//! Certificates, revocation lists and API keys that expire.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpiryList {
    /// The earliest first.
    pub expiries: Vec<Expiry>,
    /// Nodes that did not respond.
    pub unanswered: Vec<String>,
    #[serde(default)]
    pub client_certificates: ClientCertificates,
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

/// The certificate that each device last presented to any node. Revoked certificates are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientCertificates {
    pub total: u64,
    /// The number that have expired recently, without a renewal having been seen.
    pub expired: u64,
    /// The number that are due for renewal and have not expired yet.
    pub due: u64,
    /// Cumulative counts of those that have not expired yet, the shortest period first.
    pub expiring: Vec<ExpiryPeriod>,
    /// Certificates that expire at or after this Unix time in seconds may be missing from the counts and the list,
    /// because the node's table was full. `null`: none is missing.
    pub truncated_from_s: Option<i64>,
    /// The number that match `search`.
    pub matching: u64,
    /// Up to `limit` of those that match `search`, the earliest expiry first.
    pub earliest: Vec<ClientCertificate>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpiryPeriod {
    pub within_days: u32,
    pub count: u64,
}

/// A certificate with which a client has completed a TLS handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientCertificate {
    /// The earliest expiry of the certificate and its intermediates, as Unix time in seconds.
    pub expires_at_s: i64,
    /// The time from which the certificate is due for renewal, as Unix time in seconds.
    pub alarm_at_s: i64,
    /// The last full handshake, as Unix time in seconds. One on another node can take an hour to show here.
    pub last_seen_at_s: i64,
    /// The subject, preceded by the alternative name that identifies the device, if one does. Long names are abbreviated.
    pub name: String,
    pub issuer: String,
    /// In hexadecimal.
    pub serial: String,
    /// The listener's `tenant`, if it has one.
    pub tenant: Option<String>,
}
