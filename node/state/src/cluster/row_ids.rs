//! When the flows of an upgraded cluster switch from sequential row IDs to IDs by array element.
//!
//! Targets deduplicate by row ID, so a message that an older release may have delivered in part must keep its numbering.
//! The receive time decides, because every buffer, dead letter and source already preserves it.

use serde::{Deserialize, Serialize};

use super::Cluster;

/// Covers clock skew, and the time until every node with a lease has applied the cutover.
const MARGIN_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RowIdCutover {
    /// The cluster had no flows when it was upgraded.
    #[default]
    Unneeded,
    /// `Raise` carries no date, so the next `Date` sets it.
    AwaitsDate,
    /// Milliseconds since the Unix epoch.
    At(u64),
}

impl Cluster {
    /// Called once, when the cluster reaches the level.
    pub(super) fn begin_row_id_cutover(&mut self) {
        if self.settings.flows.all().len() > 0 {
            self.row_id_cutover = RowIdCutover::AwaitsDate;
        }
    }

    pub(crate) fn date_row_id_cutover(&mut self, date_ms: u64) {
        if self.row_id_cutover == RowIdCutover::AwaitsDate {
            self.row_id_cutover = RowIdCutover::At(date_ms.saturating_add(MARGIN_MS));
        }
    }

    /// Whether a flow numbers the rows of a message received at `at_ms` sequentially, as releases up to 0.3 did.
    pub fn has_sequential_row_ids(&self, flow: &str, at_ms: u64) -> bool {
        let predates_cutover = match self.row_id_cutover {
            RowIdCutover::Unneeded => !self.numbers_rows_by_element(),
            RowIdCutover::AwaitsDate => true,
            RowIdCutover::At(cutover_ms) => at_ms < cutover_ms,
        };
        // A flow with an ID was added after the upgrade, though its source may have older records.
        predates_cutover && self.settings.flow(flow).is_none_or(|flow| flow.id == 0)
    }
}
