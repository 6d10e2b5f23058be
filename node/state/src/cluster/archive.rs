//! What all nodes know of the cluster's archive. Only the leader writes to it.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::LogIndex;
use crate::record::FeedId;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveState {
    /// The name under which a promoted cluster has taken the archive over. `None`: the cluster's ID.
    pub owner: Option<String>,
    pub last_report: ArchiveReport,
    /// When an operator last asked to delete the archived history.
    pub reset_ms: u64,
    /// Another cluster has taken over, or is about to. No epoch begins any more, so no node gets a lease.
    pub is_retired: bool,
    /// The entry of the last reset or of the retirement.
    pub requested_at: LogIndex,
    /// The stream offsets that restores have left unused. A stream forgets them when its head passes them.
    pub skipped_offsets: Arc<BTreeMap<FeedId, Vec<Range<u64>>>>,
}

/// The leader's progress. Times are dates, in milliseconds since the Unix epoch; 0: never.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveReport {
    pub reported_ms: u64,
    /// The last archived entry. Every node retains the log from there on, since any may become the leader.
    pub index: LogIndex,
    /// What can be restored, oldest first.
    pub periods: Vec<RangeInclusive<u64>>,
    /// Since when there are changes that a restore would lack.
    pub behind_since_ms: Option<u64>,
    pub bytes: u64,
    pub verified_ms: u64,
    pub verified_segment: u64,
    /// The last [`ArchiveState::reset_ms`] that is complete.
    pub reset_ms: u64,
    pub error: Option<String>,
    /// When the latest gap was found, and its cause.
    pub gap: Option<(u64, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveCommand {
    Report(Box<ArchiveReport>),
    Reset {
        at_ms: u64,
    },
    /// Ends all epochs, after the rest of its pack.
    Retire,
}

impl ArchiveState {
    /// How many of these offsets of a stream ever had a message.
    pub fn count_used(&self, feed: FeedId, offsets: Range<u64>) -> u64 {
        let overlap =
            |range: &Range<u64>| range.end.min(offsets.end).saturating_sub(range.start.max(offsets.start));
        overlap(&offsets)
            .saturating_sub(self.skipped_offsets.get(&feed).into_iter().flatten().map(overlap).sum())
    }

    pub(crate) fn apply(&mut self, command: &ArchiveCommand, index: LogIndex) {
        match command {
            ArchiveCommand::Report(report) => return self.last_report.clone_from(report),
            ArchiveCommand::Reset { at_ms } => self.reset_ms = (self.reset_ms + 1).max(*at_ms),
            ArchiveCommand::Retire => self.is_retired = true,
        }
        self.requested_at = index;
    }
}

impl Cluster {
    pub fn archive(&self) -> &ArchiveState {
        &self.archive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_offsets_do_not_count_as_missed_messages() {
        let skipped_offsets = Arc::new([(1, vec![5..100, 103..200])].into());
        let state = ArchiveState { skipped_offsets, ..ArchiveState::default() };
        assert_eq!([3..201, 7..100, 7..102].map(|offsets| state.count_used(1, offsets)), [6, 0, 2]);
        assert_eq!(state.count_used(2, 3..201), 198);
    }
}
