//! Tracks what decides who votes, and waits until all expected voters vote. Before that, the loss of one node may stop
//! the cluster, so a node that starts does not serve clients yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use state::NodeId;
use util::env;

use super::copies::Copies;
use super::group::Group;
use super::health::HealthRecord;
use super::probe;
use super::server_watch::ServerWatch;
use super::status::Status;
use super::voting_rules::{self, Peer};

/// Pause between two requests to the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The inputs of the voting rules: the health and the zone of each member, and the size of a cluster being founded.
pub struct VoterTracker {
    group: Arc<Group>,
    /// Recorded while this node leads.
    health: Mutex<HealthRecord>,
    /// What the members last said of their stored messages, while a change of the voters waits for those.
    copies: Mutex<Copies>,
    /// The zone that each member reports.
    zones: Mutex<BTreeMap<NodeId, String>>,
    /// [`super::NodeConfig::founders`], until those vote.
    founders: AtomicUsize,
}

/// The last committed membership, as this node knows it.
#[derive(Clone, Copy, Debug)]
struct Committed {
    /// This node is a member.
    has_me: bool,
    members: usize,
    /// During a change, the number before it.
    voters: usize,
    changing: bool,
}

impl VoterTracker {
    pub(super) fn new(group: Arc<Group>) -> Self {
        let zones = Mutex::new(BTreeMap::from([(group.me, group.config.zone.clone())]));
        Self {
            health: Mutex::default(),
            copies: Mutex::default(),
            zones,
            founders: AtomicUsize::new(group.config.founders),
            group,
        }
    }

    pub(super) fn set_zone(&self, node: NodeId, zone: String) {
        self.zones.lock().insert(node, zone);
    }

    pub(super) fn set_copies(&self, copies: Copies) {
        *self.copies.lock() = copies;
    }

    /// Completes when all expected voters vote, and this node knows that this is committed. From then on the others can
    /// continue after the loss of any node. `report` is called with what the node waits for, for operators.
    pub async fn wait_for_expected(&self, report: impl Fn(String)) {
        let mut changes = ServerWatch::new(&self.group.raft);
        loop {
            let expected = self.ask_expected_voters().await;
            changes.update();
            let Some(why) = waits_for(self.committed(), expected) else { return };
            report(why);
            drop(tokio::time::timeout(POLL_INTERVAL, changes.changed()).await);
        }
    }

    /// Call this when the cluster that this node has founded is complete.
    pub fn set_founded(&self) {
        self.founders.store(0, Ordering::Relaxed);
    }

    /// On the leader: how many nodes must vote before the node `joining` serves clients.
    pub(super) fn expected_voters(&self, joining: NodeId) -> Option<usize> {
        let status = self.group.status();
        let expected = || {
            let copies = self.copies.lock().clone();
            voting_rules::expected_voters(&self.peers(&status, &copies), joining, self.group.config.voters)
        };
        status.is_leader().then(|| expected().max(self.founders.load(Ordering::Relaxed)))
    }

    /// On the leader: the members and their health, which this also records.
    pub(super) fn peers(&self, status: &Status, copies: &Copies) -> Vec<Peer> {
        let now_ms = env::boot_ms();
        let (mut health, zones) = (self.health.lock(), self.zones.lock());
        health.note(status, now_ms);
        let peer = |node, votes| Peer {
            node,
            votes,
            leads: node == status.node,
            zone: zones.get(&node).cloned().unwrap_or_default(),
            health: health.health(node, now_ms),
            lapses: health.lapses(node),
            completeness: copies.of(node),
        };
        let voters = status.voters.iter().map(|m| peer(m.node, true));
        voters.chain(status.learners.iter().map(|m| peer(m.node, false))).collect()
    }

    /// `None`: there is no leader, or it does not answer.
    async fn ask_expected_voters(&self) -> Option<usize> {
        let leader = self.group.leader()?;
        if leader == self.group.me {
            return self.expected_voters(leader);
        }
        let hello = probe::ask(self.group.channels.consensus(leader)?).await.ok()?;
        (hello.expected_voters > 0).then_some(hello.expected_voters as usize)
    }

    fn committed(&self) -> Committed {
        let metrics = self.group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.committed_membership_config.membership();
        let configs = membership.get_joint_config();
        Committed {
            has_me: membership.get_node(&self.group.me).is_some(),
            members: membership.nodes().count(),
            voters: configs.first().map_or(0, |voters| voters.len()),
            changing: configs.len() > 1,
        }
    }
}

/// What the node waits for; `None`: nothing.
fn waits_for(committed: Committed, expected: Option<usize>) -> Option<String> {
    let Committed { has_me, members, voters, changing } = committed;
    let Some(expected) = expected else {
        return Some("waiting for a leader to report the number of voters".to_owned());
    };
    if !has_me {
        return Some("this node's membership is not committed yet".to_owned());
    }
    if voters >= expected && !changing {
        return None;
    }
    let why = match expected.saturating_sub(members) {
        _ if changing => "a membership change is in progress".to_owned(),
        0 => "waiting for learners to catch up".to_owned(),
        1 => "waiting for one more node to join".to_owned(),
        missing => format!("waiting for {missing} more nodes to join"),
    };
    Some(format!("{voters} of {expected} voters: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_waits_until_it_knows_that_all_expected_voters_vote() {
        let three = Committed { has_me: true, members: 3, voters: 3, changing: false };
        assert_eq!(waits_for(three, Some(3)), None);
        assert_eq!(waits_for(three, Some(1)), None, "more than there have to be");
        for (committed, expected, why) in [
            (three, None, "waiting for a leader"),
            (Committed { has_me: false, ..three }, Some(3), "not committed yet"),
            (Committed { voters: 1, changing: true, ..three }, Some(3), "1 of 3 voters: a membership change"),
            (Committed { changing: true, ..three }, Some(3), "3 of 3 voters: a membership change"),
            (Committed { voters: 1, ..three }, Some(3), "1 of 3 voters: waiting for learners"),
            (Committed { voters: 1, members: 2, ..three }, Some(3), "waiting for one more node to join"),
            (Committed { voters: 1, members: 1, ..three }, Some(3), "2 more nodes to join"),
        ] {
            let waits = waits_for(committed, expected).expect("waits");
            assert!(waits.contains(why), "{waits}");
        }
    }
}
