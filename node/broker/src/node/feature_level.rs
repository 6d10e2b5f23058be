//! The serving level, and the task that raises the cluster's feature level to it.
//!
//! Below [`SERVING_LEVEL`], members may run any older release, and those stop at a command that they do not know. This
//! node then acknowledges nothing, and its tasks that propose are held (`tasks::spawn_when_serving`). So no other
//! code in the broker checks the level for a feature of the previous release.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use state::{Command, NodeId, SERVING_LEVEL, State};
use tokio::sync::Notify;
use util::env;

use super::LocalNode;
use crate::log::Sponsor;

/// How often the leader checks whether all members support a higher level.
const RAISE_INTERVAL: Duration = Duration::from_millis(250);

/// Set once the cluster has reached [`SERVING_LEVEL`]. The level never decreases.
#[derive(Default)]
pub(super) struct ServingLatch {
    is_set: AtomicBool,
    on_set: Notify,
}

impl LocalNode {
    /// Whether the cluster's feature level is at least [`SERVING_LEVEL`].
    #[inline]
    pub fn has_serving_level(&self) -> bool {
        self.serving.is_set.load(Ordering::Acquire)
    }

    /// Completes once [`Self::has_serving_level`] is true.
    pub async fn serving_level_reached(&self) {
        let notified = self.serving.on_set.notified();
        if !self.has_serving_level() {
            notified.await;
        }
    }

    /// Records whether `state` has the serving level. Returns true if it has just reached it.
    pub(crate) fn update_serving_level(&self, state: &State) -> bool {
        if self.has_serving_level() || state.cluster().feature_level() < SERVING_LEVEL {
            return false;
        }
        self.serving.is_set.store(true, Ordering::Release);
        self.serving.on_set.notify_waiters();
        true
    }

    /// While this node leads, raises the cluster's level to the highest that all members support. Never returns.
    pub(crate) async fn raise_feature_level(
        self: Arc<Self>,
        members_if_leader: impl Fn() -> Option<Vec<NodeId>>,
    ) {
        let mut ticks = env::ticks(RAISE_INTERVAL);
        loop {
            tokio::select! {
                biased;
                // Clients wait for the level, so a starting node does not wait for the next tick.
                () = self.next_epoch_begun() => {}
                _ = ticks.tick() => {}
            }
            if !self.is_alive() {
                continue;
            }
            let Some(members) = members_if_leader() else { continue };
            let level = self.state().cluster().feature_level_to_raise(&members);
            if let Some(level) = level {
                // Waiting keeps proposals from piling up while nothing can be committed. A failed one is retried.
                let _ = self.log.submit_and_wait(Sponsor::Node, Command::Raise { level }).await;
            }
        }
    }
}
