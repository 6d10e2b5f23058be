//! Responses of the probes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether the process is alive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Liveness {
    pub live: bool,
}

/// Whether the node is ready for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    pub ready: bool,
    /// Human-readable reasons; empty when ready.
    pub reasons: Vec<String>,
}

/// Whether a node has started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Startup {
    pub started: bool,
    /// Human-readable reasons; empty when started.
    pub reasons: Vec<String>,
}

/// The cluster's health as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    pub healthy: bool,
    /// Human-readable reasons; empty when healthy.
    pub reasons: Vec<String>,
}
