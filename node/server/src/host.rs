//! Gives leases access to Raft and the replicated state.

use std::ops::RangeInclusive;
use std::sync::Arc;

use broker::Broker;
use cluster::peer::lease::{LeaseHost, Live};
use cluster::raft;
use futures::future::BoxFuture;
use state::{Epoch, LogIndex, NodeId};

/// The parts of the node that its lease uses.
pub struct Host {
    pub broker: Arc<Broker>,
    pub raft: raft::Node,
}

impl LeaseHost for Host {
    fn me(&self) -> (NodeId, Epoch) {
        (self.raft.id(), self.broker.node.epoch())
    }

    fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }

    fn leading(&self) -> Option<u64> {
        let route = *self.raft.route().borrow();
        (route.leader == Some(self.raft.id())).then_some(route.term)
    }

    fn heard_leaders(&self, term: u64) -> Option<u64> {
        self.raft.leadership().heard_leaders(term)
    }

    fn term_applied(&self) -> bool {
        self.leading().is_some_and(|term| self.raft.has_applied_own(term))
    }

    fn committed(&self) -> LogIndex {
        self.raft.commit_index()
    }

    fn live(&self) -> Vec<Live> {
        // The state does not have the log index at which each epoch started. With 0, the others wait for the node's
        // first report, which is right.
        self.broker
            .state()
            .cluster()
            .live_nodes()
            .map(|(node, epoch, _)| Live { node, epoch, up_at: 0 })
            .collect()
    }

    fn quorum_round(&self) -> BoxFuture<'static, bool> {
        let raft = self.raft.clone();
        Box::pin(async move { raft.leadership().quorum_round().await.is_ok() })
    }

    fn heartbeat_round(&self) -> BoxFuture<'static, bool> {
        let raft = self.raft.clone();
        Box::pin(async move { raft.leadership().heartbeat_round().await.is_ok() })
    }

    fn propose_down(&self, node: NodeId, epoch: Epoch, term: u64) {
        self.broker.node.declare_down(node, epoch, term);
    }

    fn may_renew(&self) -> bool {
        self.raft.watchdog().may_renew()
    }

    fn renewal_arrived(&self, node: NodeId) {
        self.raft.watchdog().record_renewal(node);
    }

    fn is_stepping_down(&self) -> bool {
        self.raft.watchdog().is_stepping_down()
    }

    fn regained(&self) {
        self.broker.gate.lease_regained();
    }

    fn clock_ms(&self) -> Option<u64> {
        self.broker.node.leader_clock_ms()
    }

    fn leader_clock(&self, bounds_ms: RangeInclusive<u64>) {
        // A leader that followed its own grants would lose the rounding error of each.
        if self.leading().is_none() {
            self.broker.clock().synchronize(&bounds_ms);
        }
    }
}
