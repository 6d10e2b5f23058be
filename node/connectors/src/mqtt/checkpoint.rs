//! What the cluster remembers of a source's session at the remote broker.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Context;

/// See [`Source::checkpoint`](crate::Source::checkpoint).
const BYTES_MAX: usize = 64 << 10;

/// The hash of the last retained QoS 0 payload that a flow has received, by the hash of its topic.
pub type RetainedDigests = BTreeMap<u64, u64>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The client ID under which the flow has subscribed.
    pub client_id: String,
    /// The [`Context::incarnation`] that last subscribed. Empty: none has subscribed to all filters yet.
    pub incarnation: String,
    /// The filters that the session may have. MQTT has no way to list them.
    pub filters: BTreeSet<Box<str>>,
    /// `None`: they are unknown, or too many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<RetainedDigests>,
    /// See [`site_link::Offer::is_diverted`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_diverted: bool,
}

impl Checkpoint {
    /// Release 0.3 stored the bare client ID, and its clusters had a single incarnation.
    pub fn decode(text: &str, context: &Context) -> Self {
        serde_json::from_str(text).unwrap_or_else(|_| Self {
            client_id: text.to_owned(),
            incarnation: context.cluster.to_string(),
            filters: BTreeSet::new(),
            retained: None,
            is_diverted: false,
        })
    }

    /// Omits filters that do not fit, because the cluster would refuse the whole checkpoint.
    pub fn encode(mut self) -> String {
        loop {
            let text = serde_json::to_string(&self).expect("all fields are strings");
            if text.len() <= BYTES_MAX || self.filters.is_empty() {
                return text;
            }
            let kept = self.filters.len() * BYTES_MAX / text.len();
            self.filters = self.filters.into_iter().take(kept).collect();
        }
    }
}
