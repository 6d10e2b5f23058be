//! Accepts packs, and begins, drains and ends the epochs of nodes.

use crate::cluster::Cluster;
use crate::cluster::drain::Drain;
use crate::cluster::nodes::{Accepted, EpochId};
use crate::{Command, Effect, Epoch, NodeId, Outcome, Pack, Unchanged};

/// Why a pack may be applied. `None`: it is a duplicate, out of sequence, or of an epoch that is not up.
#[inline]
pub(crate) fn classify(cluster: &Cluster, pack: &Pack) -> Option<Accepted> {
    let begins_with_node_up = matches!(pack.commands.first(), Some(Command::NodeUp { .. }));
    cluster.nodes.accept(pack.origin, pack.epoch, pack.seq, begins_with_node_up)
}

pub(crate) struct NodeHandler<'a> {
    pub cluster: &'a mut Cluster,
    pub effects: &'a mut Vec<Effect>,
}

impl NodeHandler<'_> {
    /// Counts a pack as applied, and returns the epoch that sent it. `None`: the pack must be ignored.
    #[inline]
    pub(crate) fn accept(&mut self, pack: &Pack) -> Option<EpochId> {
        let epoch_id = match classify(self.cluster, pack)? {
            Accepted::Opens => self.node_up(pack)?,
            Accepted::Continues(epoch_id) => {
                // Any pack shows that its node is up. With clock reports, that does not settle a restart: the restarted
                // nodes also need the time that this node has measured.
                if !self.cluster.has_clock_reports() {
                    self.cluster.clock.wall_clocks.heard_from(epoch_id);
                }
                epoch_id
            }
        };
        self.cluster.nodes.advance(pack.origin);
        Some(epoch_id)
    }

    fn node_up(&mut self, pack: &Pack) -> Option<EpochId> {
        let Some(Command::NodeUp { info }) = pack.commands.first() else { return None };
        if self.cluster.archive.is_retired {
            return None;
        }
        let node = pack.origin;
        let used = self.cluster.feature_level;
        if info.feature_level < used {
            self.effects.push(Effect::Outdated { node, understood: info.feature_level, used });
            return None;
        }
        let returns = self.cluster.nodes.knows(node);
        self.node_down(node, None);
        let epoch_id = self.cluster.nodes.open(node, pack.epoch, info.clone());
        self.cluster.clock.wall_clocks.epoch_began(epoch_id, returns, self.cluster.clock.now_ms);
        self.effects.push(Effect::NodeUp { node, epoch: pack.epoch });
        Some(epoch_id)
    }

    /// Ends the node's current epoch if it is `epoch` (any, if `None`).
    pub(crate) fn node_down(&mut self, node: NodeId, epoch: Option<Epoch>) {
        if let Some(epoch) = self.cluster.end_epoch(node, epoch) {
            self.effects.push(Effect::NodeDown { node, epoch });
        }
    }

    pub(crate) fn end_all_epochs(&mut self) {
        for status in self.cluster.nodes() {
            self.node_down(status.node, None);
        }
    }

    /// `Command::Drain`.
    pub(crate) fn drain(&mut self, node: NodeId, drain: Option<Drain>) -> Outcome {
        let Some(epoch_id) = self.cluster.nodes.epoch_id_of(node) else {
            return Outcome::Unchanged(Unchanged::NotFound);
        };
        let before = match drain {
            Some(drain) => self.cluster.drains.insert(epoch_id, drain),
            None => self.cluster.drains.remove(&epoch_id),
        };
        if before != drain
            && let Some((node, epoch)) = self.cluster.nodes.up(epoch_id)
        {
            self.effects.push(Effect::Drain { node, epoch, drain });
        }
        Outcome::Ok
    }
}
