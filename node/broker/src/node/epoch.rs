//! The epochs of this node. An epoch begins when its NodeUp is applied here. It ends when the cluster declares the node
//! down, or when a snapshot skips entries that its connections should have seen. `lifecycle.rs` ends the connections.

use std::sync::atomic::Ordering;

use state::{Command, Epoch, NodeId};

use super::LocalNode;
use crate::log::{Proposal, Sponsor};

impl LocalNode {
    pub fn epoch(&self) -> Epoch {
        self.epoch.load(Ordering::Acquire)
    }

    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    /// Whether `epoch` of `node` is the one in which this node serves clients now.
    pub(crate) fn is_current(&self, node: NodeId, epoch: Epoch) -> bool {
        node == self.me && epoch == self.epoch() && self.is_alive()
    }

    /// Sets the node's next epoch. It begins when its NodeUp has been applied here.
    pub fn expect_epoch(&self, epoch: Epoch) {
        debug_assert!(epoch >= self.epoch(), "epochs never go back");
        self.stop_serving();
        self.epoch.store(epoch, Ordering::Release);
        self.log.follow_epoch(epoch);
    }

    pub(crate) fn begin_epoch(&self) {
        debug_assert!(self.epoch() > 0, "an epoch begins only after it was drawn");
        tracing::info!(epoch = self.epoch(), "this node serves clients");
        self.alive.store(true, Ordering::Release);
        self.begun.notify_waiters();
    }

    /// Completes once an epoch of this node has begun. The first one that was started may be over before.
    pub async fn epoch_begun(&self) {
        loop {
            let notified = self.begun.notified();
            if self.is_alive() {
                return;
            }
            notified.await;
        }
    }

    /// Completes when the next epoch begins.
    pub(crate) async fn next_epoch_begun(&self) {
        self.begun.notified().await;
    }

    /// From now on, effects of the log are not carried out for this epoch.
    pub(crate) fn stop_serving(&self) {
        self.alive.store(false, Ordering::Release);
    }

    /// Gives up this epoch's lease, and starts the next epoch unless the node is stopping.
    pub(crate) fn request_next_epoch(&self) {
        self.lease.end_epoch(self.epoch());
        if !self.is_stopping() {
            (self.start_epoch)();
        }
    }

    /// Tells the other nodes how many clients this one has room for, in this epoch. Returns false if that is
    /// not possible yet: no epoch has begun, or the cluster is below the serving level.
    pub fn announce_room(&self, connections_max: u32) -> bool {
        let can_announce = self.is_alive() && self.has_serving_level();
        if can_announce {
            self.log.submit(Proposal::of_node(Command::Room { connections_max }), drop);
        }
        can_announce
    }

    /// Stops accepting clients.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.log.lift_backpressure();
    }

    /// Whether a planned stop has begun.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Ends this node's epoch on its own request. Completes when that is committed.
    pub async fn farewell(&self) {
        if !self.is_alive() {
            return;
        }
        let _ = self.log.submit_and_wait(Sponsor::Node, Command::Farewell).await;
    }

    /// Declares a node down, because the leader of `term` found that epoch without a lease.
    pub fn declare_down(&self, node: NodeId, epoch: Epoch, term: u64) {
        self.log.submit(Proposal::of_node(Command::NodeDown { node, epoch, term }), drop);
    }
}
