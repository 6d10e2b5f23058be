//! Cluster control: nodes and their epochs, the clock, the feature level, and the operators' settings.

pub(crate) mod clock;
pub(crate) mod drain;
pub(crate) mod features;
pub(crate) mod nodes;
pub(crate) mod over_share;
pub(crate) mod rebalance;
pub(crate) mod settings;
pub(crate) mod state_budget;
pub(crate) mod tenants;
pub(crate) mod wall_clocks;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use self::clock::Clock;
use self::drain::Drain;
use self::nodes::{Accepted, EpochId, NodeStatus, Nodes};
use self::over_share::OverShare;
use self::rebalance::Rebalance;
use self::settings::Settings;
use self::state_budget::StateBudget;
use crate::limits::{QueueLimits, WhenFull};
use crate::{Command, Effect, Epoch, NodeId, NodeInfo, Pack, PackError, Pressure};

/// The control plane of the state. It depends on no other part.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) clock: Clock,
    pub(crate) feature_level: u32,
    pub(crate) settings: Settings,
    /// Here, so that a placeholder has it too: flows go on sending while a snapshot is loaded.
    pub(crate) births: crate::BirthRegistry,
    /// Chunks of commands whose last chunk is still missing, by the epoch that sent them. Only of epochs that
    /// are up.
    pub(crate) chunks: BTreeMap<EpochId, Vec<Bytes>>,
    /// By member, up or not.
    pub(crate) state_budgets: BTreeMap<NodeId, StateBudget>,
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

    /// What any live node is short of.
    #[inline]
    pub fn pressure(&self) -> Pressure {
        if self.pressures.is_empty() {
            return Pressure::default();
        }
        let all = || self.pressures.values();
        Pressure {
            disk: all().any(|of| of.disk),
            memory: all().any(|of| of.memory),
            missing: all().any(|of| of.missing),
        }
    }

    /// What the node has reported in its current epoch.
    pub fn pressure_of(&self, node: NodeId) -> Pressure {
        self.nodes.epoch_id_of(node).and_then(|id| self.pressures.get(&id)).copied().unwrap_or_default()
    }

    /// `Command::Pressure`.
    pub(crate) fn set_pressure(&mut self, epoch_id: EpochId, pressure: Pressure) {
        self.pressures.insert(epoch_id, pressure);
        self.pressures.retain(|_, pressure| *pressure != Pressure::default());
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

    /// Whether the address is in a banned network.
    pub fn is_address_banned(&self, address: IpAddr) -> bool {
        self.settings.is_address_banned(address, self.clock_ms())
    }

    /// Whether the client id, the user or the address is banned.
    pub fn is_banned(&self, client: &str, user: Option<&str>, address: Option<IpAddr>) -> bool {
        self.settings.is_banned(client, user, address, self.clock_ms())
    }

    /// Counts a pack as applied, and returns the epoch that sent it. `None`: the pack must be ignored.
    #[inline]
    pub(crate) fn accept(&mut self, pack: &Pack, effects: &mut Vec<Effect>) -> Option<EpochId> {
        let epoch_id = match self.nodes.accept(pack)? {
            Accepted::Opens => self.node_up(pack, effects)?,
            Accepted::Continues(epoch_id) => {
                // Any pack shows that its node is up. With clock reports, that does not settle a restart: the restarted
                // nodes also need the time that this node has measured.
                if !self.has_clock_reports() {
                    self.clock.wall_clocks.heard_from(epoch_id);
                }
                epoch_id
            }
        };
        self.nodes.advance(pack.origin);
        Some(epoch_id)
    }

    fn node_up(&mut self, pack: &Pack, effects: &mut Vec<Effect>) -> Option<EpochId> {
        let Some(Command::NodeUp { info }) = pack.commands.first() else { return None };
        let node = pack.origin;
        if !self.understands(node, info, effects) {
            return None;
        }
        let returns = self.nodes.knows(node);
        self.node_down(node, None, effects);
        let epoch_id = self.nodes.open(node, pack.epoch, info.clone());
        self.clock.wall_clocks.epoch_began(epoch_id, returns, self.clock.now_ms);
        effects.push(Effect::NodeUp { node, epoch: pack.epoch, info: info.clone() });
        Some(epoch_id)
    }

    /// Ends the node's current epoch if it is `epoch` (any, if `None`).
    pub(crate) fn node_down(&mut self, node: NodeId, epoch: Option<Epoch>, effects: &mut Vec<Effect>) {
        if let Some(epoch) = self.nodes.down(node, epoch, self.session_clock_ms()) {
            self.chunks.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            self.drains.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            self.pressures.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            self.over_share.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            self.publish_rates.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            effects.push(Effect::NodeDown { node, epoch });
        }
    }

    /// Reassembles the command that ends with the chunk `last`.
    pub(crate) fn reassemble(&self, epoch_id: EpochId, last: &Bytes) -> Result<Command, PackError> {
        let chunks = self.chunks.get(&epoch_id).into_iter().flatten().chain([last]);
        let mut whole = Vec::with_capacity(chunks.clone().map(Bytes::len).sum());
        chunks.for_each(|chunk| whole.extend_from_slice(chunk));
        Command::decode(&whole)
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert!(self.clock.outage_ms <= self.clock.now_ms, "outages are part of the elapsed time");
        debug_assert!(
            self.chunks.keys().chain(self.drains.keys()).all(|epoch_id| self.nodes.is_up(*epoch_id)),
            "chunks and drains end with their epoch"
        );
    }
}
