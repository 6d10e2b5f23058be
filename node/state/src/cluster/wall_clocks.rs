//! Measures how long all nodes were down, by their wall clocks.
//!
//! The replicated clock counts the time that leaders measure. While all nodes are down, nobody measures it:
//! their wall clocks then tell, once, how long that was. Each node reports its wall clock when it starts,
//! from time to time, and whenever another node starts. A report of an earlier epoch shows that its node was
//! up all the time. If no earlier epoch is left, the whole cluster was down, and the clock advances by the
//! lower median of what a quorum of nodes estimates, so one wrong wall clock does not move it. Nor does
//! setting a clock: nodes report what theirs would show otherwise (`server/steady_clock/`). Removed members
//! are neither waited for nor counted.
//!
//! A node that distrusts its date reports nothing. The leader then holds the clock until the others are a quorum without
//! it, because downtime cannot be added later: it would also expire whatever was published in the meantime.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::nodes::{EpochId, Nodes};
use crate::NodeId;
use crate::limits::{RESTART_TIMEOUT_MS, WALL_CLOCK_AGE_MAX_MS};

/// Estimates that differ by more than this disagree.
const SPREAD_MAX_MS: u64 = 60_000;

/// What one node's wall clock showed at one moment of the replicated clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    clock_ms: u64,
    wall_ms: u64,
}

/// A node has returned, and it is not known yet whether others were up meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Restart {
    /// The replicated clock at its beginning.
    began_ms: u64,
    /// The epochs that began since.
    begun: BTreeSet<EpochId>,
    told: BTreeMap<NodeId, Sample>,
}

/// Which estimates decide, by feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The estimates of the first quorum count, and none without one.
    FirstQuorum,
    /// The estimates of a quorum that agrees count; otherwise, those of all nodes that have returned when the wait ends.
    Agreement,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WallClocks {
    /// The last report of each node, but for those of the current restart.
    samples: BTreeMap<NodeId, Sample>,
    restart: Option<Restart>,
}

impl WallClocks {
    /// An epoch has begun; `returns`: its node had an earlier one.
    pub(crate) fn epoch_began(&mut self, epoch_id: EpochId, returns: bool, clock_ms: u64) {
        if let Some(restart) = &mut self.restart {
            restart.begun.insert(epoch_id);
        } else if returns && !self.samples.is_empty() {
            let begun = BTreeSet::from([epoch_id]);
            self.restart = Some(Restart { began_ms: clock_ms, begun, told: BTreeMap::new() });
        }
    }

    /// If the epoch began before the restart, its node was up all the time: wall clocks are not needed.
    pub(crate) fn heard_from(&mut self, epoch_id: EpochId) {
        if self.predates_restart(epoch_id) {
            self.settle(0);
        }
    }

    /// Whether a restart is pending, and this epoch began before it.
    pub(crate) fn predates_restart(&self, epoch_id: EpochId) -> bool {
        self.restart.as_ref().is_some_and(|restart| !restart.begun.contains(&epoch_id))
    }

    /// This epoch has advanced the clock. If it began before the restart, the step may cover time during which the
    /// restarted nodes were down, and their wall clocks must not count that again.
    pub(crate) fn advanced_by(&mut self, epoch_id: EpochId, step_ms: u64) {
        if let Some(restart) = self.restart.as_mut().filter(|restart| !restart.begun.contains(&epoch_id)) {
            for sample in restart.told.values_mut() {
                sample.clock_ms = sample.clock_ms.saturating_add(step_ms);
            }
        }
    }

    pub(crate) fn restart_began_ms(&self) -> Option<u64> {
        self.restart.as_ref().map(|restart| restart.began_ms)
    }

    /// The node's wall clock shows `wall_ms` now. During a restart, `clock_ms` may be behind.
    pub(crate) fn told(&mut self, node: NodeId, wall_ms: u64, clock_ms: u64) {
        match &mut self.restart {
            Some(restart) => {
                restart.told.insert(node, Sample { clock_ms, wall_ms });
            }
            None => self.sample(node, wall_ms, clock_ms),
        }
    }

    /// The node's wall clock showed `wall_ms` at `clock_ms`.
    pub(crate) fn sample(&mut self, node: NodeId, wall_ms: u64, clock_ms: u64) {
        self.samples.retain(|_, s| s.clock_ms.saturating_add(WALL_CLOCK_AGE_MAX_MS) >= clock_ms);
        self.samples.insert(node, Sample { clock_ms, wall_ms });
    }

    /// The node is no longer a member.
    pub(crate) fn removed(&mut self, node: NodeId) {
        self.samples.remove(&node);
        if let Some(restart) = &mut self.restart {
            restart.told.remove(&node);
        }
    }

    /// Nodes whose wall clocks count, or may.
    pub(crate) fn reporters(&self) -> impl Iterator<Item = NodeId> {
        self.samples.keys().chain(self.restart.iter().flat_map(|restart| restart.told.keys())).copied()
    }

    /// Whether a node that has returned withholds a report without which there is no quorum that agrees.
    pub(crate) fn awaits_report(&self, nodes: &Nodes) -> bool {
        let Some(restart) = &self.restart else { return false };
        let is_silent =
            |(node, epoch_id)| restart.begun.contains(&epoch_id) && !restart.told.contains_key(&node);
        nodes.live_epochs().any(is_silent) && !restart.is_agreed(&self.samples)
    }

    /// How much the clock must advance, milliseconds, once that is known.
    pub(crate) fn verdict(&mut self, clock_ms: u64, nodes: &Nodes, rule: Rule) -> Option<u64> {
        let restart = self.restart.as_ref()?;
        let all_are_new = nodes.live_epochs().all(|(_, epoch_id)| restart.begun.contains(&epoch_id));
        let all_have_told = nodes.live_epochs().all(|(node, _)| restart.told.contains_key(&node));
        let is_overdue = clock_ms.saturating_sub(restart.began_ms) >= RESTART_TIMEOUT_MS;
        let estimates = restart.estimates(&self.samples);
        let clocks = restart.clocks(&self.samples);
        let has_quorum = estimates.len() > clocks / 2;
        let is_enough = match rule {
            Rule::FirstQuorum => has_quorum,
            // Raft needs only a quorum of its voters, such as one node of two.
            Rule::Agreement if is_overdue => has_quorum || all_have_told,
            Rule::Agreement => estimates.len() == clocks || restart.is_agreed(&self.samples),
        };
        let median_ms = estimates.get(estimates.len().saturating_sub(1) / 2).copied();
        let ahead_ms = match median_ms {
            Some(behind_ms) if all_are_new && is_enough && (all_have_told || is_overdue) => behind_ms,
            _ if is_overdue => 0,
            _ => return None,
        };
        self.settle(ahead_ms);
        Some(ahead_ms)
    }

    /// What the node's wall clock shows when the replicated clock is at `clock_ms`; `None`: it has not
    /// reported any.
    pub(crate) fn wall_at(&self, node: NodeId, clock_ms: u64) -> Option<u64> {
        let sample = self.samples.get(&node)?;
        Some(sample.wall_ms.saturating_add(clock_ms.saturating_sub(sample.clock_ms)))
    }

    /// Whether a node in this epoch can rely on the clock. Before that, it may not let a client begin or end
    /// a session.
    pub(crate) fn is_settled(&self, epoch_id: EpochId) -> bool {
        self.restart.as_ref().is_none_or(|restart| !restart.begun.contains(&epoch_id))
    }

    fn settle(&mut self, ahead_ms: u64) {
        let Some(restart) = self.restart.take() else { return };
        for (node, sample) in restart.told {
            let clock_ms = sample.clock_ms.saturating_add(ahead_ms);
            self.samples.insert(node, Sample { clock_ms, ..sample });
        }
    }
}

impl Restart {
    fn is_recent(&self, sample: &Sample) -> bool {
        sample.clock_ms.saturating_add(WALL_CLOCK_AGE_MAX_MS) >= self.began_ms
    }

    /// The number of nodes that were up shortly before the restart.
    fn clocks(&self, samples: &BTreeMap<NodeId, Sample>) -> usize {
        samples.values().filter(|sample| self.is_recent(sample)).count()
    }

    /// Whether a majority of them have the same estimate.
    fn is_agreed(&self, samples: &BTreeMap<NodeId, Sample>) -> bool {
        let quorum = self.clocks(samples) / 2 + 1;
        self.estimates(samples).windows(quorum).any(|close| close[quorum - 1] - close[0] <= SPREAD_MAX_MS)
    }

    /// How far the clock is behind according to each node that reported before and since, in ascending order.
    fn estimates(&self, samples: &BTreeMap<NodeId, Sample>) -> Vec<u64> {
        let mut behind: Vec<u64> = self
            .told
            .iter()
            .filter_map(|(node, now)| {
                let then = samples.get(node).filter(|sample| self.is_recent(sample))?;
                let elapsed_ms = now.wall_ms.saturating_sub(then.wall_ms);
                Some(then.clock_ms.saturating_add(elapsed_ms).saturating_sub(now.clock_ms))
            })
            .collect();
        behind.sort_unstable();
        behind
    }
}
