//! Spawns the broker's background tasks.

use std::sync::Arc;

use cluster::raft::scoped;
use tokio::sync::watch;
use util::env;

use super::LocalNode;

/// Spawns a task that is cancelled at `stop`.
pub(crate) fn spawn_until(stop: &watch::Receiver<bool>, task: impl Future<Output = ()> + Send + 'static) {
    let mut stop = stop.clone();
    env::spawn(scoped(async move {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = task => {}
        }
    }));
}

/// As [`spawn_until`], but the task starts only once the cluster has reached the serving level. Every task that proposes
/// commands needs this: below that level, some member may not understand them.
pub(crate) fn spawn_when_serving(
    node: &Arc<LocalNode>,
    stop: &watch::Receiver<bool>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let node = node.clone();
    spawn_until(stop, async move {
        node.serving_level_reached().await;
        task.await;
    });
}
