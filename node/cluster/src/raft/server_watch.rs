//! Watches this node's vote, role, leader and membership.

use openraft::async_runtime::{RecvError, WatchReceiver};
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;

use super::Consensus;
use super::types::TypeConfig;

type Metrics = RaftServerMetrics<TypeConfig>;

/// openraft's server metrics without `last_leader_contact`, which changes with every request that a follower receives.
pub(super) struct ServerWatch {
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    seen: Option<Metrics>,
}

impl ServerWatch {
    pub(super) fn new(raft: &Consensus) -> Self {
        Self { metrics: raft.server_metrics(), seen: None }
    }

    /// Returns the current metrics, and marks them as seen.
    pub(super) fn update(&mut self) -> &Metrics {
        let now = self.read();
        self.seen.insert(now)
    }

    /// Completes when the metrics differ from those last seen. Fails when Raft has stopped.
    pub(super) async fn changed(&mut self) -> Result<(), RecvError> {
        while Some(self.read()) == self.seen {
            self.metrics.changed().await?;
        }
        Ok(())
    }

    fn read(&mut self) -> Metrics {
        Metrics { last_leader_contact: None, ..self.metrics.borrow_and_update().clone() }
    }
}
