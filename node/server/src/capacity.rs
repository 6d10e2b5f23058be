//! Refuses a joining node that cannot hold the cluster's backlog or state. Every node stores all of both, so its limits
//! would apply to the whole cluster, which would drop messages, or refuse publishes and sessions.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use cluster::peer::{Capacity, CheckCapacity, NotAdmitted};
use cluster::raft::Completeness;
use state::{FrozenBacklogs, NodeId};

use crate::disk::default_budget;
use crate::volume::Volume;

/// How long a member that has just joined may take to receive the cluster's state.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);
const MIB: u64 = 1 << 20;
/// The least that the reserve, the store's headroom and the Raft log take.
const OVERHEAD_BYTES: u64 = 64 * MIB;

/// The capacity for stored messages of a node that has none yet, in bytes. A budget may exceed the free space.
/// `standby_bytes`: the node's copy of the messages as a standby, which the real store replaces. Blocks.
pub(crate) fn measure(dir: &Path, configured_bytes: u64, standby_bytes: u64) -> io::Result<u64> {
    Ok(of_volume(Volume::of(dir)?, configured_bytes, standby_bytes))
}

fn of_volume(volume: Volume, configured_bytes: u64, standby_bytes: u64) -> u64 {
    let free_bytes = volume.free_bytes + standby_bytes;
    let budget_bytes = match configured_bytes {
        0 => default_budget(volume.bytes, free_bytes, 0),
        configured_bytes => configured_bytes,
    };
    budget_bytes.min(free_bytes.saturating_sub(OVERHEAD_BYTES))
}

/// [`check`], for the join service.
pub(crate) fn checker(broker: &Arc<Broker>, me: NodeId) -> CheckCapacity {
    let broker = broker.clone();
    Arc::new(move |capacity| {
        let broker = broker.clone();
        Box::pin(async move { check(&broker, me, capacity).await })
    })
}

/// On the member `me`: checks the capacity of a joining node.
pub(crate) async fn check(broker: &Broker, me: NodeId, capacity: Capacity) -> Result<(), NotAdmitted> {
    let has_state = broker.state().cluster().node(me).is_some();
    if !has_state && tokio::time::timeout(STATE_TIMEOUT, broker.node.epoch_begun()).await.is_err() {
        let why = "the member has not replicated the cluster's state yet";
        return Err(NotAdmitted::Unavailable(why.to_owned()));
    }
    broker.node.log.catch_up().await;
    if let Some(memory_bytes) = capacity.memory_bytes {
        let state = broker.state().memory();
        let state_bytes = (state.sessions + state.retained) as u64;
        check_memory(memory_bytes, state_bytes, broker.node.memory.usage().limit)?;
    }
    check_backlog(broker, capacity.backlog_bytes).await
}

/// A node with less memory than the state takes would exceed its limit, or be killed, while it loads the snapshot.
fn check_memory(memory_bytes: u64, state_bytes: u64, member_memory_bytes: u64) -> Result<(), NotAdmitted> {
    if fits(memory_bytes, state_bytes, member_memory_bytes) {
        return Ok(());
    }
    Err(NotAdmitted::Unfit(format!(
        "its memory limit is {} MiB, but the cluster's state takes {} MiB, and every node holds all of it: give it \
         as much memory as the other nodes, or raise its limits.max_memory_bytes",
        memory_bytes / MIB,
        state_bytes.div_ceil(MIB)
    )))
}

async fn check_backlog(broker: &Broker, capacity_bytes: u64) -> Result<(), NotAdmitted> {
    let stats = broker.backlogs.stats();
    let is_complete = broker.backlogs.repair.completeness() == Completeness::Complete;
    // There are two upper bounds. The store includes garbage, and is no bound while it lacks records.
    let store_bytes = if is_complete { stats.bytes + stats.index_bytes } else { u64::MAX };
    if fits(capacity_bytes, store_bytes, stats.budget_bytes) {
        return Ok(());
    }
    // The state counts a record once for each feed that has it, and knows nothing of the index.
    let record_bytes = broker.node.walk_backlogs(FrozenBacklogs::needed_bytes).await;
    let index_bytes =
        u128::from(stats.index_bytes) * u128::from(record_bytes) / u128::from(stats.bytes.max(1));
    let backlog_bytes = (record_bytes + stats.index_bytes.min(index_bytes as u64)).min(store_bytes);
    if fits(capacity_bytes, backlog_bytes, stats.budget_bytes) {
        return Ok(());
    }
    Err(NotAdmitted::Unfit(format!(
        "it has room for {} MiB of stored messages, but the cluster holds {} MiB, and every node stores all of \
         them: give it a larger volume, raise its limits.max_backlog_bytes (by default at most half of the \
         volume), or reduce the backlog",
        capacity_bytes / MIB,
        backlog_bytes.div_ceil(MIB)
    )))
}

/// A backlog overshoots the budget, so a node with the member's own budget always fits. Volumes of the same nominal size
/// may differ by 1 %.
fn fits(capacity_bytes: u64, backlog_bytes: u64, member_budget_bytes: u64) -> bool {
    capacity_bytes >= backlog_bytes.min(member_budget_bytes - member_budget_bytes / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_room_for_the_backlog_or_the_budget_of_the_member() {
        assert!(fits(300, 300, 1_000) && !fits(299, 300, 1_000));
        assert!(fits(990, 1_200, 1_000) && !fits(989, 1_200, 1_000));
    }

    #[test]
    fn a_node_needs_memory_for_the_state_or_as_much_as_the_member() {
        assert!(matches!(check_memory(500 * MIB, 900 * MIB, 4_000 * MIB), Err(NotAdmitted::Unfit(_))));
        assert_eq!(check_memory(1_000 * MIB, 900 * MIB, 4_000 * MIB), Ok(()));
        assert_eq!(check_memory(500 * MIB, 900 * MIB, 500 * MIB), Ok(()), "a full cluster can still grow");
    }

    #[test]
    fn a_budget_counts_only_up_to_the_free_space() {
        let dir = std::env::temp_dir();
        assert_eq!(measure(&dir, MIB, 0).expect("a volume"), MIB);
        assert!(measure(&dir, 1 << 50, 0).expect("a volume") < 1 << 50);
    }

    #[test]
    fn a_standby_with_a_full_budget_has_room_for_the_same_messages() {
        let half_bytes = 5_000 * MIB;
        let volume = Volume { bytes: 2 * half_bytes, free_bytes: half_bytes };
        assert!(!fits(of_volume(volume, 0, 0), half_bytes, half_bytes));
        assert!(fits(of_volume(volume, 0, half_bytes), half_bytes, half_bytes));
    }
}
