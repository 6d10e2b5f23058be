//! The date that the cluster agrees on: the median of its nodes' wall clocks.
//!
//! A wall clock is kept as its offset from the replicated clock, which stays valid until somebody sets it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Cluster;
use super::nodes::EpochId;
use super::row_ids::RowIdCutover;
use crate::NodeId;

/// A wall clock within this of the agreed date is used as it is. An offset is only as exact as the node's estimate of the
/// replicated clock, and a client on the same machine expects no timestamp before the moment at which it published.
const TOLERANCE_MS: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Calendar {
    /// Of the epochs that are up and have reported.
    pub offsets_ms: BTreeMap<EpochId, i64>,
    agreed_offset_ms: Option<i64>,
    /// This cluster, or one that it was restored from, has agreed on a date.
    has_agreed: bool,
}

impl Calendar {
    /// The new cluster's clocks are unknown.
    pub(crate) fn forget_clocks(&mut self) {
        *self = Self { has_agreed: self.has_agreed, ..Self::default() };
    }
}

fn offset_ms(wall_ms: u64, clock_ms: u64) -> i64 {
    wall_ms.wrapping_sub(clock_ms).cast_signed()
}

impl Cluster {
    /// The wall clock of this epoch showed `wall_ms` at `clock_ms`.
    pub(crate) fn wall_clock_read(&mut self, epoch_id: EpochId, wall_ms: u64, clock_ms: u64) {
        if !self.has_calendar() || !self.clock.wall_clocks.is_settled(epoch_id) {
            return;
        }
        let Calendar { offsets_ms, agreed_offset_ms, has_agreed } = &mut self.calendar;
        offsets_ms.insert(epoch_id, offset_ms(wall_ms, clock_ms));
        // The first node to report, or the last one that is up, may be the one whose clock is wrong. Only Raft knows the
        // members, but each with a memory limit has a state budget until it is removed.
        let members = self.nodes.live_epochs().count().max(self.state_budgets.len());
        if 2 * offsets_ms.len() <= members {
            return;
        }
        let mut sorted: SmallVec<i64, 8> = offsets_ms.values().copied().collect();
        sorted.sort_unstable();
        let (lower, upper) = (sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        // Two clocks that disagree prove nothing, so the date stays as it is between them.
        *agreed_offset_ms = Some(agreed_offset_ms.map_or(lower, |agreed| agreed.clamp(lower, upper)));
        *has_agreed = true;
    }

    /// Until the first agreement, a single wrong clock can put timestamps in the future, so they have to be able to return.
    pub(crate) fn has_monotonic_timestamps(&self) -> bool {
        self.calendar.has_agreed
    }

    /// The date at which a node's wall clock shows `wall_ms` and the replicated clock `clock_ms`.
    pub fn date_ms(&self, wall_ms: u64, clock_ms: u64) -> u64 {
        match self.calendar.agreed_offset_ms {
            Some(agreed) if agreed.abs_diff(offset_ms(wall_ms, clock_ms)) > TOLERANCE_MS => {
                clock_ms.saturating_add_signed(agreed)
            }
            _ => wall_ms,
        }
    }

    /// Whether the node has to report this reading, because it has reported none yet, its wall clock has moved, or an
    /// upgrade needs a date.
    pub fn lacks_wall_clock(&self, node: NodeId, wall_ms: u64, clock_ms: u64) -> bool {
        if self.row_id_cutover == RowIdCutover::AwaitsDate {
            return true;
        }
        let reported =
            self.nodes.epoch_id_of(node).and_then(|epoch_id| self.calendar.offsets_ms.get(&epoch_id));
        self.has_calendar()
            && reported
                .is_none_or(|reported| reported.abs_diff(offset_ms(wall_ms, clock_ms)) > TOLERANCE_MS / 2)
    }
}
