//! Records in a node's identity on disk that it is a member, of a new cluster or of one that it has joined. All
//! functions block.

use std::io;
use std::sync::Arc;

use cluster::peer::{ClusterId, Grant, Keyring, Save, StepError};
use cluster::store::{ClusterKeys, Identity};

use super::error::StartError;

/// Founds a cluster. Its log begins when the node starts as a member. `is_alone`: the node founds it only because no
/// cluster is configured. `ancestor`: the cluster whose data it starts with.
///
/// # Errors
/// A disk error; the system gives no random numbers.
pub(super) fn found(
    identity: &Arc<Identity>,
    is_alone: bool,
    ancestor: Option<ClusterId>,
) -> Result<Keyring, StartError> {
    let cluster = ancestor.map_or_else(ClusterId::generate, ClusterId::descendant);
    let cluster = cluster.map_err(|e| StartError::Runtime(io::Error::other(e)))?;
    let grant = Grant::generate(cluster).map_err(StepError::from)?;
    identity.set_founding(Some(cluster.0)).map_err(StartError::Runtime)?;
    identity.set_alone(is_alone.then_some(cluster.0)).map_err(StartError::Runtime)?;
    enter(identity, cluster, grant)
}

/// Makes the node a member of the cluster of the grant.
///
/// # Errors
/// A disk error; the keys cannot be created.
pub(super) fn enter(
    identity: &Arc<Identity>,
    cluster: ClusterId,
    grant: Grant,
) -> Result<Keyring, StartError> {
    let keyring = Keyring::new(cluster, identity.node_id(), grant, saving(identity))?;
    identity.join_cluster(cluster.0).map_err(StartError::Runtime)?;
    Ok(keyring)
}

/// Stores the keys of a keyring.
pub(super) fn saving(identity: &Arc<Identity>) -> Save {
    let identity = identity.clone();
    Box::new(move |keys| identity.set_keys(ClusterKeys(keys.to_vec())))
}
