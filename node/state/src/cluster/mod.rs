//! Cluster control: nodes and their epochs, the clock, the feature level, and the operators' settings.

pub(crate) mod archive;
pub(crate) mod calendar;
pub(crate) mod clock;
pub(crate) mod credentials;
pub(crate) mod credit;
pub(crate) mod drain;
pub(crate) mod features;
pub(crate) mod identity;
pub(crate) mod nodes;
pub(crate) mod over_share;
pub(crate) mod pressure;
pub(crate) mod rates;
pub(crate) mod rebalance;
pub(crate) mod row_ids;
pub(crate) mod runs;
pub(crate) mod settings;
pub(crate) mod state_budget;
pub(crate) mod tenants;
pub(crate) mod wall_clocks;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use self::calendar::Calendar;
use self::clock::Clock;
use self::credit::StateCredit;
use self::drain::Drain;
use self::nodes::{EpochId, NodeStatus, Nodes};
use self::over_share::OverShare;
use self::rebalance::Rebalance;
use self::settings::Settings;
use self::state_budget::StateBudget;
use crate::limits::{QueueLimits, WhenFull};
use crate::{Epoch, NodeId, NodeInfo, Pressure};

/// The control plane of the state. It depends on no other part.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) clock: Clock,
    pub(crate) calendar: Calendar,
    pub(crate) archive: crate::ArchiveState,
    pub(crate) identity: crate::ClusterIdentity,
    pub(crate) feature_level: u32,
    pub(crate) settings: Settings,
    /// Never reset. See [`Self::is_api_closed`].
    pub(crate) was_api_closed: bool,
    pub(crate) refused_runs: runs::RefusedRuns,
    pub(crate) row_id_cutover: row_ids::RowIdCutover,
    /// Here, so that a placeholder has it too: flows go on sending while a snapshot is loaded.
    pub(crate) births: crate::BirthRegistry,
    /// Chunks of commands whose last chunk is still missing, by the epoch that sent them. Only of epochs that
    /// are up.
    pub(crate) chunks: BTreeMap<EpochId, Vec<Bytes>>,
    /// By member, up or not.
    pub(crate) state_budgets: BTreeMap<NodeId, StateBudget>,
    pub(crate) credit: StateCredit,
    /// The epochs that are up and draining.
    pub(crate) drains: BTreeMap<EpochId, Drain>,
    /// The running rebalance, or the last one.
    pub(crate) rebalance: Option<Box<Rebalance>>,
    /// The epochs that are up and short of something.
    pub(crate) pressures: BTreeMap<EpochId, Pressure>,
    /// The epochs that are up and have owners over their share of the disk budget.
    pub(crate) over_share: BTreeMap<EpochId, Arc<OverShare>>,
    /// The epochs that are up and have tenants or users that publish.
    pub(crate) publish_rates: BTreeMap<EpochId, Arc<crate::PublishRates>>,
}

impl Cluster {
    /// Nodes that are up, by id.
    pub fn live_nodes(&self) -> impl Iterator<Item = (NodeId, Epoch, &NodeInfo)> {
        self.nodes.live()
    }

    /// Whether this epoch of the node is up.
    pub fn is_live(&self, node: NodeId, epoch: Epoch) -> bool {
        self.nodes.status(node).is_some_and(|s| s.up && s.epoch == epoch)
    }

    pub fn node(&self, node: NodeId) -> Option<NodeStatus> {
        self.nodes.status(node)
    }

    /// Every node that ever was up, by id.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.nodes.statuses().collect()
    }

    /// The limits by which the node's commands are applied.
    pub fn queue_limits(&self, node: NodeId) -> QueueLimits {
        QueueLimits { when_full: self.when_full(), ..self.nodes.limits(node).queue }
    }

    /// All nodes refuse if any live one is configured to: otherwise one would drop what another has promised to keep.
    pub fn when_full(&self) -> WhenFull {
        let refuses = self.nodes.live().any(|(.., info)| info.limits.queue.when_full == WhenFull::Refuse);
        if refuses { WhenFull::Refuse } else { WhenFull::DropOldest }
    }

    /// Client ids the node owns.
    pub fn claims_of(&self, node: NodeId) -> usize {
        self.nodes.claims_of(node)
    }

    #[inline]
    pub(crate) fn tracks_births(&self) -> bool {
        self.settings.flows.any_decodes_sparkplug() && self.has_birth_registry()
    }

    /// Whether the address is in a banned network.
    pub fn is_address_banned(&self, address: IpAddr) -> bool {
        self.settings.is_address_banned(address, self.clock_ms())
    }

    /// Whether the client id, the user or the address is banned.
    pub fn is_banned(&self, client: &str, user: Option<&str>, address: Option<IpAddr>) -> bool {
        self.settings.is_banned(client, user, address, self.clock_ms())
    }

    /// Ends the node's current epoch if it is `epoch` (any, if `None`), and returns the one that ended.
    pub(crate) fn end_epoch(&mut self, node: NodeId, epoch: Option<Epoch>) -> Option<Epoch> {
        let ended = self.nodes.down(node, epoch, self.session_clock_ms())?;
        self.chunks.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        self.drains.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        self.pressures.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        self.over_share.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        self.publish_rates.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        self.calendar.offsets_ms.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
        Some(ended)
    }

    /// The encoded command that ends with the chunk `last`.
    pub(crate) fn join_chunks(&self, epoch_id: EpochId, last: &Bytes) -> Vec<u8> {
        let chunks = self.chunks.get(&epoch_id).into_iter().flatten().chain([last]);
        let mut whole = Vec::with_capacity(chunks.clone().map(Bytes::len).sum());
        chunks.for_each(|chunk| whole.extend_from_slice(chunk));
        whole
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert!(self.clock.outage_ms <= self.clock.now_ms, "outages are part of the elapsed time");
        debug_assert!(
            self.chunks.keys().chain(self.drains.keys()).all(|epoch_id| self.nodes.is_up(*epoch_id)),
            "chunks and drains end with their epoch"
        );
    }
}
