//! `cluster.rejoin`: a node that its cluster has removed joins again as a new one.
//!
//! It does so only after a restart. A supervisor restarts a process that exits, which would undo the removal before the
//! operator has stopped the node. So a node that is removed while it serves stays up, outside the cluster.

use std::sync::Arc;

use cluster::store::{DataDir, Identity};
use tracing::warn;
use util::env;

use super::alone::seal_empty_successor;
use crate::error::StartError;

/// Replaces the data of a removed node by that of a new one, and returns the new identity. The cluster has everything
/// that is discarded. The backlogs of flows, which only this node has, are kept.
pub(crate) async fn discard_membership(
    identity: Arc<Identity>,
    dir: &DataDir,
) -> Result<Arc<Identity>, StartError> {
    warn!(
        "node {:016x} was removed from its cluster: discarding its replica and joining as a new node (cluster.rejoin)",
        identity.node_id()
    );
    let dir = dir.clone();
    env::blocking(move || {
        seal_empty_successor(&dir, env::random_u64().max(1))?;
        identity.open_successor(&dir).map(Arc::new).map_err(StartError::Open)
    })
    .await
}
