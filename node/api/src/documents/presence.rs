//! Who is online.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserPresence {
    pub username: String,
    /// At least one client of the user is connected.
    pub online: bool,
    /// The device kinds from which the user is connected.
    pub devices: Vec<String>,
    /// Connected clients, followed by offline sessions; at most 1,000.
    pub clients: Vec<UserClient>,
}

/// A client of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserClient {
    pub clientid: String,
    pub online: bool,
    /// Device kind; `null` if unknown.
    pub device: Option<String>,
    /// The name of the node that it is connected to.
    pub node: Option<String>,
    /// Source address of the most recent connection.
    pub ipaddress: Option<String>,
    /// Listener of the most recent connection.
    pub listener: Option<String>,
    /// Connection time, as Unix time in milliseconds; `null` if the client is offline.
    pub since_ms: Option<u64>,
}

/// The messages that removing a user would discard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserBacklog {
    pub username: String,
    /// Messages queued for the user's persistent sessions.
    pub queued: u64,
    /// The user has more than 1,000 clients, and only that many were counted.
    pub partial: bool,
}
