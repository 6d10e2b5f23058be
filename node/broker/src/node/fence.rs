//! The one place that decides whether this node may speak for the replicated state.
//!
//! Pushes to clients take a [`Fence`], which costs no round trip. Reads by operators take
//! [`LocalNode::confirm_current`], because an acknowledged publish has not waited for this node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use session::{Fence, FenceSource};

use super::LocalNode;

/// The pause between two attempts to reach a leader.
const CONFIRM_RETRY: Duration = Duration::from_millis(10);

impl FenceSource for LocalNode {
    fn is_current(&self) -> bool {
        self.may_acknowledge()
    }
}

impl LocalNode {
    /// Whether this node may acknowledge what the cluster must not contradict.
    pub fn may_acknowledge(&self) -> bool {
        self.has_lease() && self.has_serving_level() && self.is_clock_known()
    }

    /// Whether this node holds the lease of an epoch that has begun.
    pub fn has_lease(&self) -> bool {
        self.is_alive() && self.lease.is_valid()
    }

    /// `None`: this node may be stale. Deliveries that the caller holds back are resumed when it is current again.
    #[inline]
    pub(crate) fn fence(&self) -> Option<Fence> {
        let fence = Fence::check(self);
        if fence.is_none() {
            self.has_held_back.store(true, Ordering::Release);
        }
        fence
    }

    /// Whether a fence was refused since the last call. The lease may lapse and return between two checks of the monitor.
    pub(crate) fn take_held_back(&self) -> bool {
        self.has_held_back.swap(false, Ordering::AcqRel)
    }

    /// Makes one attempt at [`Self::confirm_current`]. It fails at once without a lease or a leader, and while the clock
    /// lacks the cluster's downtime.
    pub async fn try_confirm_current(&self) -> bool {
        // Below the serving level, no tick would end the wait for the downtime.
        if self.has_serving_level() && !self.is_clock_known() {
            return false;
        }
        // Below the serving level, the leader may be too old to tell its commit index.
        self.has_lease() && (self.lease.catch_up().await || !self.has_serving_level()) && self.has_lease()
    }

    /// Completes once this node holds a lease, and has applied everything that was committed before the call. Reads
    /// that follow are linearizable. Without a quorum it never completes.
    pub async fn confirm_current(&self) {
        while !self.try_confirm_current().await {
            tokio::time::sleep(CONFIRM_RETRY).await;
        }
    }
}
