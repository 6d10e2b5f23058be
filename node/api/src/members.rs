//! Finds the members that a request names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use server::{Member, Node};
use state::NodeId;

use super::ErrorKind;
use super::error::ApiError;
use super::nodes::SELF;

/// How long to wait until a change is committed.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The node as a member of its cluster.
///
/// # Errors
/// The node is in no cluster.
pub(super) fn member_of(node: &Node) -> Result<Arc<Member>, ApiError> {
    node.member().ok_or_else(|| {
        ApiError::new(ErrorKind::Unavailable, "this node is not in a cluster yet, or is still starting")
    })
}

/// The member of this name, or of this id of 16 hexadecimal digits.
pub(super) fn find(member: &Member, wanted: &str) -> Result<NodeId, ApiError> {
    let status = member.raft.status();
    let found: Vec<NodeId> = status
        .members()
        .filter(|m| m.name == wanted || format!("{:016x}", m.node) == wanted)
        .map(|m| m.node)
        .collect();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(ApiError::new(ErrorKind::NotFound, format!("member {wanted:?} not found"))),
        _ => Err(ApiError::invalid(format!("multiple members are named {wanted:?}; specify one by ID"))),
    }
}

/// The member of this name or id, or this node if it is [`SELF`]. Returns its id and its name.
pub(super) fn named(member: &Member, wanted: &str) -> Result<(NodeId, String), ApiError> {
    let id = if wanted == SELF { member.id() } else { find(member, wanted)? };
    let name = member.raft.status().members().find(|m| m.node == id).map(|m| m.name.clone());
    Ok((id, name.unwrap_or_else(|| format!("{id:016x}"))))
}

/// The names of the nodes that are up.
pub(super) struct Names(pub BTreeMap<NodeId, String>);

impl Names {
    pub fn new(member: &Member) -> Self {
        Self(
            member
                .broker
                .state()
                .cluster()
                .live_nodes()
                .map(|(node, _, info)| (node, info.name.clone()))
                .collect(),
        )
    }

    /// Includes the nodes that are down.
    pub fn of_members(member: &Member) -> Self {
        Self(member.raft.status().members().map(|peer| (peer.node, peer.name.clone())).collect())
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }

    pub fn of(&self, node: NodeId) -> String {
        self.0.get(&node).cloned().unwrap_or_else(|| format!("{node:016x}"))
    }

    pub fn of_all(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        nodes.into_iter().map(|node| self.of(node)).collect()
    }
}

/// Refuses a feature until a rolling upgrade has made it available.
pub(super) fn require_upgrade(
    member: &Member,
    is_available: fn(&state::Cluster) -> bool,
    feature: &str,
) -> Result<(), ApiError> {
    if is_available(member.broker.state().cluster()) {
        return Ok(());
    }
    let what = format!("{feature} requires all nodes to run this release: finish the upgrade first");
    Err(ApiError::new(ErrorKind::Conflict, what))
}

/// Waits until a change is committed, up to a timeout.
pub(super) async fn wait_committed<T, E: Into<ApiError>>(
    change: impl Future<Output = Result<T, E>>,
) -> Result<T, ApiError> {
    let unfinished = || {
        let what = "timed out waiting for the change to commit; it may still take effect";
        ApiError::new(ErrorKind::Timeout, what)
    };
    tokio::time::timeout(COMMIT_TIMEOUT, change).await.map_err(|_| unfinished())?.map_err(Into::into)
}

/// The leader decides whether enough copies remain. Below the serving floor, it may run a release without that check.
///
/// # Errors
/// Another node lacks stored messages, of which `leaving` may have the only copy.
pub fn check_copies(member: &Member, leaving: NodeId) -> Result<(), ApiError> {
    if !member.is_below_floor() {
        return Ok(());
    }
    let lacks_here = member.broker.backlogs.stats().missing > 0;
    let state = member.broker.state();
    let mut others = state.cluster().live_nodes().filter(|(node, ..)| *node != leaving);
    // This node's own report may not be committed yet.
    let lacks = |node| state.cluster().pressure_of(node).missing || (node == member.id() && lacks_here);
    let Some((.., info)) = others.find(|(node, ..)| lacks(*node)) else {
        return Ok(());
    };
    let what = format!(
        "{} is missing stored messages, and the node to be removed may have the only copy; keep that node \
         running until rookery_backlog_missing_messages is 0. If its data is permanently lost, use `rookery \
         cluster forget --force`",
        info.name
    );
    Err(ApiError::new(ErrorKind::Unsafe, what))
}
