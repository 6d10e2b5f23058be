//! The log filter of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Body of `PUT /api/v1/log`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogRequest {
    /// Levels and `TARGET=LEVEL`, separated by commas.
    pub filter: String,
    /// Seconds until the configured filter is restored, up to a day. By default, the filter stays until the next
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_s: Option<u64>,
}
