//! Leases: which nodes are live, and what every live node has applied.
//!
//! Every node renews a lease with the leader. The leader grants a renewal only after a quorum has answered it since
//! the request arrived. For the node, the lease counts from the moment at which it sent the request. So a node's own
//! deadline (`fence_ms` after sending) always passes before any leader, this one or the next, declares the node down
//! (`lease_ms` after the last arrival, or after the last moment at which an earlier leader can have had a quorum). A
//! node that may have been declared down knows it without being told.
//!
//! Renewals carry a node's applied index to the leader, and the minimum over the live nodes back. So a node learns that
//! all others have applied an entry too.
//!
//! The same stream carries requests for the leader's commit index ([`Lease::catch_up`]).

mod client;
mod deadline;
mod read_index;
mod service;
mod table;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use futures::future::BoxFuture;

pub use client::Lease;
pub use service::LeaseService;
pub use table::{Refusal, Renewal, Round, Table};

use state::{Epoch, LogIndex, NodeId};

/// How long leases run. The same on all nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// From the arrival of a node's last granted renewal until the leader declares the node down.
    pub lease_ms: u64,
    /// From the sending of a node's last granted renewal until the node stops acknowledging.
    pub fence_ms: u64,
    /// From one renewal to the next. If it divides a second, a node renews when it does other regular work.
    pub renew_ms: u64,
    /// How long a new leader waits at least for renewals, before it declares nodes down that had a lease from an
    /// earlier leader.
    pub settle_ms: u64,
}

impl Default for LeaseTimes {
    fn default() -> Self {
        // The promise is that requests wait at most 1.8 s for a dead node: the lease, and 100 ms to notice its end
        // and to commit `NodeDown`. A new leader that is elected within 0.9 s of the old one's death does not make it
        // longer.
        Self { lease_ms: 1700, fence_ms: 1400, renew_ms: 250, settle_ms: 800 }
    }
}

/// Most time to notice an expired lease, commit the node's end and sweep, milliseconds.
pub const SWEEP_MS: u64 = 300;
/// Least difference between `lease_ms` and `fence_ms`, so that clocks of different speed cannot let a node acknowledge
/// after it was declared down, milliseconds.
pub const MARGIN_MS: u64 = 200;

impl LeaseTimes {
    /// Worst time from a node's death, the leader's included, until its wills are published and its routes are gone,
    /// milliseconds. `election_ms`: the slowest election.
    pub fn worst_ms(&self, election_ms: u64) -> u64 {
        self.lease_ms.max(election_ms + self.settle_ms) + SWEEP_MS
    }

    /// Whether a node always knows that its lease has ended before the leader declares it down, and a single lost
    /// renewal does not cost the lease.
    pub fn are_consistent(&self) -> bool {
        self.fence_ms + MARGIN_MS <= self.lease_ms
            && self.renew_ms > 0
            && self.renew_ms * 2 <= self.fence_ms.min(self.settle_ms)
    }
}

/// One live epoch in this node's applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Live {
    pub node: NodeId,
    pub epoch: Epoch,
    /// Index of the entry that began the epoch. Earlier entries do not concern it. If unknown, 0 is safe: others then
    /// wait for the epoch's first report.
    pub up_at: LogIndex,
}

/// What leases need from Raft and the replicated state. Called from tasks, sometimes under a lock of the lease
/// module. No method of [`Lease`] takes that lock, so the host may hold its own locks while it calls them.
pub trait LeaseHost: Send + Sync + 'static {
    /// This node and its current epoch. An epoch may be reported before its `NodeUp` is applied; the leader refuses
    /// renewals until it is.
    fn me(&self) -> (NodeId, Epoch);
    /// The leader, as far as this node knows.
    fn leader(&self) -> Option<NodeId>;
    /// The term this node leads, `None` while it does not.
    fn leading(&self) -> Option<u64>;
    /// For the leader of `term`: a moment of `env::boot_ms` after which no round began that a quorum answered,
    /// neither of an earlier leader nor of its own. `None`: unknown, so perhaps now.
    fn heard_leaders(&self, term: u64) -> Option<u64>;
    /// Whether an entry of the term that this node leads has been applied here.
    fn term_applied(&self) -> bool;
    /// The last index known to be committed.
    fn committed(&self) -> LogIndex;
    /// The live epochs as of the last applied entry, never older than the last index passed to [`Lease::applied`].
    fn live(&self) -> Vec<Live>;
    /// Asks a quorum, after the call, whether this node still leads.
    fn quorum_round(&self) -> BoxFuture<'static, bool>;
    /// The same with the next heartbeat, which is sent anyway.
    fn heartbeat_round(&self) -> BoxFuture<'static, bool> {
        self.quorum_round()
    }
    /// Proposes the end of an epoch, as the leader of `term`. The proposal must take effect only if it is appended in
    /// that term. Proposed again under another leader, it could end an epoch whose lease that leader has renewed.
    /// It may be discarded, so it is repeated while the epoch is live.
    fn propose_down(&self, node: NodeId, epoch: Epoch, term: u64);
    /// Whether this node should ask for renewals now.
    fn may_renew(&self) -> bool {
        true
    }
    /// On the leader: a renewal has arrived from `node`.
    fn renewal_arrived(&self, _node: NodeId) {}
    /// Whether this leader is about to be replaced. Declaring nodes down is then left to its successor.
    fn is_stepping_down(&self) -> bool {
        false
    }
    /// Called when the lease becomes valid, for the first time or again.
    fn regained(&self) {}
    /// The cluster's clock on the leader, milliseconds, which grants carry. `None`: not known.
    fn clock_ms(&self) -> Option<u64> {
        None
    }
    /// A grant has shown that the leader's clock is within these bounds now.
    fn leader_clock(&self, _bounds_ms: RangeInclusive<u64>) {}
}

/// Called once: with `true` when every live node has applied the index, or with `false` when this node's epoch has
/// ended before. Must not block.
pub type Everywhere = Box<dyn FnOnce(bool) + Send>;
