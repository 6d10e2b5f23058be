//! The backlog report that a site retains at the center.

use serde::{Deserialize, Serialize};

use crate::Frame;

/// The topic of a site's report. The right to publish there is also the right to open a link of that name.
pub fn report_topic(site: &str) -> String {
    format!("bridges/{site}")
}

/// A report is most of an idle site's traffic, so a link carries it in binary, and the center restores its JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogReport {
    time: u64,
    waiting: u64,
    waiting_bytes: u64,
    oldest_ms: u64,
    dropped: u64,
    dead_letters: u64,
    paused: bool,
}

impl Frame for BacklogReport {}

impl BacklogReport {
    /// The binary form of a payload. `None`: the center could not restore it byte for byte.
    pub fn pack(json: &[u8]) -> Option<Vec<u8>> {
        let report: Self = serde_json::from_slice(json).ok()?;
        (report.to_json() == json).then(|| report.to_bytes())
    }

    pub(crate) fn to_json(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("numbers and a boolean")
    }
}
