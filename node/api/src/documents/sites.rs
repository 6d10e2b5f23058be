//! The sites that are bridged to this cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteList {
    /// Sorted by name, then by user.
    pub sites: Vec<SiteInfo>,
    /// Sites or their reports may be missing, because over 10,000 topics under `bridges/` are retained.
    pub truncated: bool,
}

/// A site, as the center sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteInfo {
    pub name: String,
    /// `null` if the site is anonymous, or its user is no longer known.
    pub user: Option<String>,
    /// Whether it uses a link rather than plain MQTT.
    pub link: bool,
    /// Whether any of its clients is connected.
    pub connected: bool,
    /// Time since it disconnected; `null` if it is connected, or disconnected at an unknown time before this node started.
    pub disconnected_for_ms: Option<u64>,
    /// Time since its last report or link heartbeat; `null` if that was at an unknown time before this node started.
    pub heartbeat_age_ms: Option<u64>,
    /// Whether it raises the alarm `site_silent`.
    pub silent: bool,
    /// Whether two live sites use this name.
    pub conflict: bool,
    /// The site's outbound backlog, as of its last report; `null` if it has sent none.
    pub report: Option<SiteReport>,
    /// Messages queued here for the site; `null` if no session of it is known.
    pub queued: Option<u64>,
    /// Messages for the site that its sessions here have dropped at a queue limit.
    pub dropped: Option<u64>,
    /// The IDs of its connections and sessions.
    pub clients: Vec<String>,
}

/// The retained message that a site publishes to `bridges/NAME`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteReport {
    /// Unix time in milliseconds, by the site's clock.
    pub time: u64,
    /// Messages in the site's buffer.
    pub waiting: u64,
    pub waiting_bytes: u64,
    /// The lag: the age of the oldest buffered message.
    pub oldest_ms: u64,
    /// Messages that the site has dropped from a full buffer.
    pub dropped: u64,
    pub dead_letters: u64,
    /// Whether the site's outbound flow is paused.
    pub paused: bool,
}
