//! Rebalancing: nodes above their share disconnect clients, some of which reconnect to nodes below theirs.
//!
//! It proceeds in rounds. Each gives the fuller nodes a quota, waits until they have met it and the clients are back, and
//! then measures what that gained. `apply` takes these decisions, so no node coordinates and no failover loses them.

pub(crate) mod distribution;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::distribution::Distribution;
use super::Cluster;
use crate::{Epoch, NodeId, Outcome, Unchanged};

/// The size of a round while it is unknown whether clients arrive elsewhere, as a percentage of all clients.
const PROBE_PERCENT: u64 = 1;
/// The size of a round after one that made progress.
const ROUND_PERCENT: u64 = 10;
/// A round may always have this many disconnects per node, so that round robin reaches every node several times.
const ROUND_MIN_PER_NODE: u64 = 8;
/// The rebalance has stalled after the disconnects of this many probes without progress.
const STALL_PROBES: u64 = 2;
/// Progress is at least this fraction of the gain that round robin yields with a single empty node.
const PROGRESS_DIVISOR: u64 = 4;
/// The budget of a whole rebalance. Round robin needs about one disconnect per client.
const DISCONNECTS_PER_CLIENT_MAX: u64 = 3;
/// The next round begins once this percentage of the disconnected clients is back.
const RECONNECTED_PERCENT: u64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceOptions {
    /// Maximum disconnects per second, of all nodes together.
    pub rate_per_s: u32,
    /// By how much a node may deviate from its share.
    pub tolerance_percent: u32,
    pub timeout_s: u32,
}

impl RebalanceOptions {
    pub const TOLERANCES_PERCENT: RangeInclusive<u32> = 1..=50;
    pub const TIMEOUTS_S: RangeInclusive<u32> = 1..=86_400;
    pub const DEFAULT_TOLERANCE_PERCENT: u32 = 5;
    pub const DEFAULT_TIMEOUT_S: u32 = 1_800;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebalanceCommand {
    /// Starts a rebalance, or replaces the options of the running one and restarts its timeout.
    Start(RebalanceOptions),
    Stop,
    /// The origin has disconnected this many more clients. `is_done`: it has finished the round, and released them all.
    Report {
        id: u64,
        round: u32,
        disconnected: u64,
        is_done: bool,
    },
}

/// Why a rebalance has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebalanceEnd {
    Balanced,
    Stopped,
    TimedOut,
    /// A node went down, restarted, joined, or started or stopped draining.
    Interrupted,
    /// The clients reconnect, but not to the emptier nodes.
    Stalled,
    /// Fewer than half of a round's clients reconnected in time.
    NotReconnecting,
    /// The fuller nodes have no client left that they may disconnect.
    Immovable,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Round {
    number: u32,
    before: Distribution,
    quotas: BTreeMap<NodeId, u64>,
    done: BTreeSet<NodeId>,
    disconnected: u64,
    /// When the last node was done.
    done_at_ms: Option<u64>,
}

/// The running rebalance, or the last one. Times are those of the cluster's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// Counts from 1.
    pub id: u64,
    pub options: RebalanceOptions,
    pub started_at_ms: u64,
    /// Why and when it has ended.
    pub end: Option<(RebalanceEnd, u64)>,
    pub disconnected: u64,
    deadline_ms: u64,
    disconnects_max: u64,
    /// The disconnects since the last progress, and what the emptier nodes have gained by them.
    spent: u64,
    gained: i64,
    round: Round,
}

/// A node's part in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShedOrder {
    pub round: u32,
    pub quota: u64,
    /// The time between two disconnects. The rates of all nodes add up to that of the rebalance.
    pub interval: Duration,
}

impl Rebalance {
    /// How long a round waits for its clients to reconnect.
    pub const RECONNECT_TIMEOUT_MS: u64 = 30_000;

    /// What this epoch of the node has to do now.
    pub fn order_for(&self, node: NodeId, epoch: Epoch) -> Option<ShedOrder> {
        let Round { number, before, quotas, done, .. } = &self.round;
        let takes_part = before.nodes.iter().any(|of| (of.node, of.epoch) == (node, epoch));
        let quota =
            *quotas.get(&node).filter(|_| self.end.is_none() && takes_part && !done.contains(&node))?;
        let all = Duration::from_secs(quotas.values().sum()) / self.options.rate_per_s.max(1);
        Some(ShedOrder { round: *number, quota, interval: all / u32::try_from(quota).unwrap_or(u32::MAX) })
    }

    /// Ends the rebalance, or begins the next round, if it is time for that.
    fn advance(&mut self, now: Distribution, now_ms: u64) -> Result<(), RebalanceEnd> {
        let round = &mut self.round;
        if !now.has_same_nodes(&round.before) {
            return Err(RebalanceEnd::Interrupted);
        }
        if now_ms >= self.deadline_ms {
            return Err(RebalanceEnd::TimedOut);
        }
        if round.done.len() < round.quotas.len() {
            return Ok(());
        }
        let waited_ms = now_ms.saturating_sub(*round.done_at_ms.get_or_insert(now_ms));
        // Clients are counted, not identified: many get a new client ID with each connection.
        let away = round.before.clients().saturating_sub(now.clients());
        let are_back = away * 100 <= round.disconnected * (100 - RECONNECTED_PERCENT);
        if !are_back && waited_ms < Self::RECONNECT_TIMEOUT_MS && round.disconnected > 0 {
            return Ok(());
        }
        if now.is_balanced(self.options.tolerance_percent) {
            return Err(RebalanceEnd::Balanced);
        }
        if round.disconnected == 0 && round.number > 0 {
            return Err(if self.spent > 0 { RebalanceEnd::Stalled } else { RebalanceEnd::Immovable });
        }
        if away * 2 > round.disconnected {
            return Err(RebalanceEnd::NotReconnecting);
        }
        self.begin_round(now)
    }

    /// Judges the finished round, and sizes the next one accordingly.
    fn begin_round(&mut self, now: Distribution) -> Result<(), RebalanceEnd> {
        let nodes = now.nodes.len() as u64;
        let size = |percent: u64| (now.clients() * percent / 100).max(ROUND_MIN_PER_NODE * nodes);
        self.spent += self.round.disconnected;
        self.gained += now.gain_since(&self.round.before);
        let has_progressed = self.gained >= (self.spent / (PROGRESS_DIVISOR * nodes)).max(1) as i64;
        if has_progressed {
            (self.spent, self.gained) = (0, 0);
        }
        if self.spent >= STALL_PROBES * size(PROBE_PERCENT) || self.disconnected >= self.disconnects_max {
            return Err(RebalanceEnd::Stalled);
        }
        let quotas = now.quotas(size(if has_progressed { ROUND_PERCENT } else { PROBE_PERCENT }));
        self.round = Round { number: self.round.number + 1, before: now, quotas, ..Round::default() };
        Ok(())
    }
}

impl Cluster {
    /// The running rebalance, or the last one.
    pub fn rebalance(&self) -> Option<&Rebalance> {
        self.rebalance.as_deref()
    }

    pub fn running_rebalance(&self) -> Option<&Rebalance> {
        self.rebalance().filter(|rebalance| rebalance.end.is_none())
    }

    /// `Command::Rebalance`.
    pub(crate) fn apply_rebalance(&mut self, origin: NodeId, command: RebalanceCommand) -> Outcome {
        if !self.can_rebalance() {
            return Outcome::Unchanged(Unchanged::Conflict);
        }
        match command {
            RebalanceCommand::Start(options) => self.start_rebalance(options),
            RebalanceCommand::Stop => self.end_rebalance(RebalanceEnd::Stopped),
            RebalanceCommand::Report { id, round, disconnected, is_done } => {
                let Some(rebalance) = self.rebalance.as_deref_mut().filter(|known| known.id == id) else {
                    return Outcome::Stale;
                };
                rebalance.disconnected += disconnected;
                if rebalance.round.number == round && rebalance.round.quotas.contains_key(&origin) {
                    rebalance.round.disconnected += disconnected;
                    rebalance.round.done.extend(is_done.then_some(origin));
                }
            }
        }
        self.advance_rebalance();
        Outcome::Ok
    }

    fn start_rebalance(&mut self, options: RebalanceOptions) {
        let started_at_ms = self.clock_ms();
        let deadline_ms = started_at_ms + u64::from(options.timeout_s) * 1_000;
        if let Some(running) = self.rebalance.as_deref_mut().filter(|known| known.end.is_none()) {
            (running.options, running.deadline_ms) = (options, deadline_ms);
            return;
        }
        let before = self.distribution();
        let small_cluster = STALL_PROBES * ROUND_MIN_PER_NODE * before.nodes.len() as u64;
        self.rebalance = Some(Box::new(Rebalance {
            id: self.rebalance().map_or(0, |last| last.id) + 1,
            options,
            started_at_ms,
            end: None,
            disconnected: 0,
            deadline_ms,
            disconnects_max: DISCONNECTS_PER_CLIENT_MAX * before.clients() + small_cluster,
            spent: 0,
            gained: 0,
            round: Round { before, ..Round::default() },
        }));
    }

    fn end_rebalance(&mut self, why: RebalanceEnd) {
        if let Some(rebalance) = &mut self.rebalance {
            rebalance.end.get_or_insert((why, self.clock.now_ms));
        }
    }

    /// Runs with every tick of the clock.
    pub(crate) fn advance_rebalance(&mut self) {
        let now = self.running_rebalance().map(|_| self.distribution());
        if let Some((rebalance, now)) = self.rebalance.as_deref_mut().zip(now)
            && let Err(why) = rebalance.advance(now, self.clock.now_ms)
        {
            self.end_rebalance(why);
        }
    }
}
