//! **A cluster keeps its identity, and never takes its own archive for another cluster's.**
//!
//! A restore or a recovery changes the Raft cluster ID, but not the ID by which other brokers know the cluster. No fault
//! here clones a cluster or touches its bucket, so any doubt about the archive is a false alarm that stops the uploads.

use futures_util::FutureExt as _;
use state::ClusterRole;

use super::Invariant;
use crate::now_ms;
use crate::world::{FIRST_CLUSTER, World};

const SAMPLE_MS: u64 = 100;

pub struct Identity;

impl Invariant for Identity {
    fn look(&mut self, world: &World) -> Option<String> {
        if !now_ms().is_multiple_of(SAMPLE_MS) {
            return None;
        }
        if matches!(world.archive().has_rival().now_or_never(), Some(Ok(true))) {
            return Some("identity: a leader has taken the archive for that of a copy".to_owned());
        }
        world.members().find_map(|machine| {
            // A node that is joining has no state yet.
            let member = machine.member().filter(|member| member.broker.node.may_acknowledge())?;
            let (id, role) = (member.lasting_id(), member.role());
            (id != FIRST_CLUSTER.to_string() || role != ClusterRole::Primary)
                .then(|| format!("identity: {} serves as {id}, {role:?}", machine.host()))
        })
    }
}
