//! The epochs of this node. An epoch begins when its NodeUp is applied here. It ends when the cluster
//! declares the node down, or when a snapshot skips entries that its connections should have seen. All its
//! connections end with it, and the node starts a new epoch.

use std::sync::atomic::Ordering;

use mqtt::ReasonCode;
use session::Cause;
use state::{Command, Epoch, NodeId, ROOM_LEVEL};

use super::Broker;

/// Starts a new epoch of this node: draws its number and proposes the NodeUp.
pub type StartEpoch = Box<dyn Fn() + Send + Sync>;

impl Broker {
    /// Sets the node's next epoch. It begins when its NodeUp has been applied here.
    pub fn expect_epoch(&self, epoch: Epoch) {
        self.alive.store(false, Ordering::Release);
        self.epoch.store(epoch, Ordering::Release);
    }

    pub(super) fn begin_epoch(&self) {
        tracing::info!(epoch = self.epoch(), "this node serves clients");
        self.alive.store(true, Ordering::Release);
        self.begun.notify_waiters();
        self.begin_lapse_again();
        if let Some(wiring) = self.wiring() {
            wiring.forwarder.peer_up(wiring.me, self.epoch());
            for (node, epoch) in self.live_peers() {
                wiring.forwarder.peer_up(node, epoch);
            }
        }
        self.report_wall_clock();
        self.announce_draining();
    }

    /// Tells the other nodes how many clients this one has room for, in this epoch. Returns false if that is
    /// not possible yet: no epoch has begun, or some member would not understand the command.
    pub fn announce_room(&self, connections_max: u32) -> bool {
        let can_say = self.is_alive() && self.state().cluster().feature_level() >= ROOM_LEVEL;
        if can_say {
            self.propose_quietly(Command::Room { connections_max });
        }
        can_say
    }

    /// Completes once an epoch of this node has begun. The first one that was started may be over before.
    pub async fn begun(&self) {
        loop {
            let told = self.begun.notified();
            if self.is_alive() {
                return;
            }
            told.await;
        }
    }

    /// Called when the cluster has declared this epoch down.
    pub(super) fn end_epoch(&self) {
        if !self.is_stopping() {
            tracing::warn!(epoch = self.epoch(), "the cluster declared this node's life over");
        }
        self.restart_epoch();
    }

    /// Ends this epoch with all of its connections, and starts the next one.
    pub fn restart_epoch(&self) {
        self.close_all();
        if let Some(wiring) = self.wiring() {
            wiring.lease.end_epoch(self.epoch());
            if !self.is_stopping() {
                (wiring.rebirth)();
            }
        }
    }

    /// Stops accepting clients.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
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
        let _ = self.propose_until(Command::Farewell).await;
    }

    /// Declares a node down, because the leader of `term` found that epoch without a lease.
    pub fn declare_down(&self, node: NodeId, epoch: Epoch, term: u64) {
        self.propose_quietly(Command::NodeDown { node, epoch, term });
    }

    /// Closes every connection of this node with 0x8B. 3.x clients only see the close.
    pub fn close_all(&self) {
        self.alive.store(false, Ordering::Release);
        for conn in self.clients.drain() {
            conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
            // The event loop may be in the middle of what it has read. The rest must not be published in
            // another epoch, before the publishes that the client has to send again [MQTT-4.6.0-1].
            conn.publish_order().lock().get_or_insert_default().end();
        }
        self.consumers.end_all();
        self.local.write().clear();
        self.progress.take_all();
    }
}
