//! The last stage of a proposal: the proposer, and the backpressure that it exerts on the pacer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster::peer::lease::Lease;
use cluster::raft::{Done, Propose};
use futures::future::BoxFuture;
use state::{Command, NodeId, State};
use tokio::sync::oneshot;
use util::sharded::ShardedRwLock;

use super::idle_ticks::IdleTicks;
use super::{Log, Urgency};
use crate::pacing::{Lane, Link, Load};

/// The measured time in `apply` that the commands in flight may take.
pub(crate) const APPLY_MS_MAX: u32 = 60;
/// The fill level of the proposer's queue at which light work waits. Overload protection starts at a quarter.
pub(super) const FILL_MAX: f64 = 1.0 / 16.0;
/// A node that takes longer to catch up has probably failed, and must not stop the others.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(600);

pub(super) struct LogLink {
    pub me: NodeId,
    pub proposer: Arc<dyn Propose>,
    pub lease: Arc<Lease>,
    pub state: Arc<ShardedRwLock<State>>,
    pub idle_ticks: IdleTicks,
    pub epoch: AtomicU64,
    /// A planned stop has begun. The end of the epoch would discard what still waits, so there is no backpressure.
    pub is_stopping: AtomicBool,
}

impl LogLink {
    pub fn send(&self, command: Command, urgency: Urgency, done: Done) {
        self.idle_ticks.release(&*self.proposer);
        match urgency {
            Urgency::Now => self.proposer.propose(command, done),
            Urgency::Deferred => self.proposer.propose_deferred(command, done),
            Urgency::While(is_needed) => self.proposer.propose_while(command, is_needed, done),
            Urgency::Persisted(persisted) => self.proposer.propose_persisted(command, persisted, done),
        }
    }

    /// Whether another node is up.
    fn has_live_peers(&self) -> bool {
        self.state.read().cluster().live_nodes().any(|(node, ..)| node != self.me)
    }
}

impl Load for LogLink {
    fn is_slow(&self) -> bool {
        !self.is_stopping.load(Ordering::Acquire) && self.proposer.load().apply_ms >= APPLY_MS_MAX
    }

    fn is_busy(&self, lane: Lane) -> bool {
        if self.is_stopping.load(Ordering::Acquire) {
            return false;
        }
        match lane {
            Lane::Heavy => self.proposer.is_saturated(),
            // Light commands fill the next pack while the link is saturated, which is what makes their throughput.
            Lane::Light | Lane::Claims => {
                let load = self.proposer.load();
                load.is_backlogged || load.fill >= FILL_MAX
            }
        }
    }
}

impl Link for LogLink {
    fn confirmation(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if !self.has_live_peers() {
                return;
            }
            let (sender, confirmed) = oneshot::channel::<()>();
            let lease = self.lease.clone();
            let done: Done = Box::new(move |result| {
                if let Ok(applied) = result {
                    lease.when_applied_everywhere(applied.at.index, Box::new(move |_| drop(sender)));
                }
            });
            self.send(Log::no_op(), Urgency::Now, done);
            let _ = tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await;
        })
    }
}
