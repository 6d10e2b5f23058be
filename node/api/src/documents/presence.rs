//! Who is online.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserPresence {
    pub username: String,
    /// At least one client of the user is connected.
    pub online: bool,
    /// The kinds of devices from which the user is connected.
    pub devices: Vec<String>,
    /// Those that are connected or have a session, the connected ones first; at most 1,000.
    pub clients: Vec<UserClient>,
}

/// A client of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserClient {
    pub clientid: String,
    pub online: bool,
    /// The kind of its device; `null`: unknown.
    pub device: Option<String>,
    /// The name of the node that it is connected to.
    pub node: Option<String>,
    /// Where it connected from last.
    pub ipaddress: Option<String>,
    /// The listener that it connected to last.
    pub listener: Option<String>,
    /// When it connected, milliseconds since the Unix epoch; `null`: it is away.
    pub since_ms: Option<u64>,
}
