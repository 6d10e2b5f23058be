//! The event log.

mod sentence;

pub use broker::events::{Event, EventKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::sentence::{NumberFormat, sentence};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    /// Active alarms, then the most recent events.
    pub events: Vec<Event>,
    /// More events match. Those of the busiest sources were omitted first.
    pub truncated: bool,
    /// Nodes that did not respond.
    pub unanswered: Vec<String>,
}
