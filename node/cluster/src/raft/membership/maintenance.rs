//! The changes that the leader makes unasked: who votes, and the addresses of members that have moved.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use openraft::ChangeMembers;
use state::NodeId;
use tracing::{debug, info};
use util::env;

use super::Membership;
use crate::peer::Member;
use crate::raft::copies::Copies;
use crate::raft::voting_rules::{self, Reconfiguration, Rules};

/// How often the leader checks whether it should change the membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(in crate::raft) async fn run(membership: Weak<Membership>) {
    let mut ticks = env::ticks(CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        let Some(membership) = membership.upgrade() else { return };
        if membership.group.is_leader() {
            membership.reconfigure_voters().await;
            membership.write_new_address().await;
        }
    }
}

impl Membership {
    /// Changes who votes, so that the cluster survives as many losses as possible.
    async fn reconfigure_voters(&self) {
        let _one_at_a_time = self.lock().await;
        let status = self.group.status();
        if status.half_changed {
            let unchanged = ChangeMembers::AddVoterIds(BTreeSet::new());
            if let Err(e) = self.commit(unchanged, true).await {
                debug!("cannot complete an earlier leader's membership change now: {e}");
            }
            return;
        }
        let rules =
            Rules { voters: self.group.config.voters, dead_after_ms: self.group.config.dead_after_ms };
        // Needed even if there is nothing to change, because it records the members' health.
        let mut peers = self.voters.peers(&status, &Copies::all(&status));
        if !status.is_leader() || status.changing || voting_rules::next_change(&peers, rules).is_none() {
            return self.voters.set_copies(Copies::default());
        }
        // Members are asked only while a change is due, so an idle cluster pays nothing for it.
        if self.group.replica.has_messages() {
            let is_well = |node| peers.iter().any(|peer| peer.node == node && peer.health.is_well());
            let copies = Copies::ask(&self.group, &status, is_well).await;
            peers = self.voters.peers(&self.group.status(), &copies);
            self.voters.set_copies(copies);
        }
        let Some(Reconfiguration { add, remove }) = voting_rules::next_change(&peers, rules) else { return };
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::RemoveVoters(remove.iter().copied().collect()),
            ChangeMembers::AddVoterIds(add.iter().copied().collect()),
        ]);
        match self.commit(change, true).await {
            Ok(()) => info!("voters added: {}; removed: {}", ids(&add), ids(&remove)),
            Err(e) => debug!("cannot change the voters (add {}, remove {}): {e}", ids(&add), ids(&remove)),
        }
    }

    /// Writes the new address of a member that has moved to the log, where nodes that start later find it.
    async fn write_new_address(&self) {
        let me = self.group.channels.identity();
        let status = self.group.status();
        if !status.is_leader() || status.changing {
            return;
        }
        let moved = status.members().find_map(|member| {
            let now = if member.node == me.node {
                me.advertised.clone()
            } else {
                self.group.channels.self_reported_address(member.node)?
            };
            (now != member.peer_addr).then(|| Member { peer_addr: now, ..member.clone() })
        });
        if let Some(moved) = moved
            && let Err(e) = self.add_learner(moved).await
        {
            debug!("cannot write a member's new address to the Raft log: {e}");
        }
    }
}

fn ids(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(|n| format!("{n:016x}")).collect::<Vec<_>>().join(", ")
}
