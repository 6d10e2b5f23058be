//! A node's view of its Raft group.

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use serde::Serialize;
use state::{LogIndex, NodeId};
use util::env;

use super::Consensus;
use super::answers::{Answers, Voters};
use crate::peer::Member;

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Follower,
    Learner,
    Candidate,
    /// Raft has stopped.
    Stopped,
}

/// The progress of a follower or learner, which only the leader knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FollowerStatus {
    pub node: NodeId,
    pub matched: Option<LogIndex>,
    /// Entries that it lacks.
    pub lag: u64,
    /// Milliseconds since the last request that it has answered was sent; `None`: it has answered none in this term.
    pub answered_ms_ago: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Status {
    pub node: NodeId,
    pub role: Role,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    /// A membership change is under way.
    pub changing: bool,
    /// A membership change was left half done by a leader that is gone.
    pub half_changed: bool,
    pub followers: Vec<FollowerStatus>,
    pub last_log: Option<LogIndex>,
    pub committed: Option<LogIndex>,
    pub applied: Option<LogIndex>,
    pub snapshot: Option<LogIndex>,
    pub purged: Option<LogIndex>,
    /// On the leader: milliseconds since a quorum certainly followed it.
    pub quorum_ms_ago: Option<u64>,
}

impl Status {
    pub(super) fn of(raft: &Consensus, answers: &Answers) -> Self {
        let metrics = raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let member = |id: NodeId| {
            let node = membership.get_node(&id).cloned().unwrap_or_default();
            Member { node: id, name: node.name, peer_addr: node.peer_addr }
        };
        let (term, now_ms) = (metrics.current_term, env::boot_ms());
        let ago = |at_ms: u64| now_ms.saturating_sub(at_ms);
        let voters = Voters { me: metrics.id, sets: membership.get_joint_config() };
        let quorum_ms = answers.quorum_ms(term, now_ms, &voters);
        let is_joint = membership.get_joint_config().len() > 1;
        let is_committed = metrics.membership_config == metrics.committed_membership_config;
        let followers = metrics.replication.unwrap_or_default().into_iter().filter(|(n, _)| *n != metrics.id);
        Self {
            node: metrics.id,
            role: if metrics.running_state.is_err() {
                Role::Stopped
            } else {
                match metrics.state {
                    ServerState::Leader => Role::Leader,
                    ServerState::Follower => Role::Follower,
                    ServerState::Learner => Role::Learner,
                    ServerState::Candidate => Role::Candidate,
                    ServerState::Shutdown => Role::Stopped,
                }
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            voters: membership.voter_ids().map(member).collect(),
            learners: membership.non_write_voter_ids().map(member).collect(),
            changing: is_joint || !is_committed,
            half_changed: is_joint && is_committed,
            followers: followers
                .map(|(node, matched)| {
                    let matched = matched.map(|id| id.index());
                    FollowerStatus {
                        node,
                        matched,
                        lag: metrics
                            .last_log_index
                            .map_or(0, |last| (last + 1).saturating_sub(matched.map_or(0, |m| m + 1))),
                        answered_ms_ago: answers.last_ms(term, node).map(ago),
                    }
                })
                .collect(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.max(metrics.cluster_committed).map(|id| id.index()),
            applied: metrics.last_applied.map(|id| id.index()),
            snapshot: metrics.snapshot.map(|id| id.index()),
            purged: metrics.purged.map(|id| id.index()),
            quorum_ms_ago: quorum_ms.filter(|_| metrics.state == ServerState::Leader).map(ago),
        }
    }

    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Of a leader: whether a quorum has confirmed it within `limit_ms`.
    pub(super) fn is_followed(&self, limit_ms: u64) -> bool {
        // The only voter is a quorum by itself, and has nobody to ask.
        self.voters.len() == 1 || self.quorum_ms_ago.is_some_and(|ago_ms| ago_ms < limit_ms)
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|m| m.node == node)
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.iter().any(|m| m.node == node)
    }

    /// All voters and learners.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.voters.iter().chain(&self.learners)
    }
}

#[cfg(any(test, feature = "testing"))]
impl Status {
    /// The status of node 1, which leads. A follower is (id, lag, answered ms ago).
    pub fn led_by_1(voters: &[NodeId], learners: &[NodeId], followers: &[(NodeId, u64, u64)]) -> Self {
        let member = |node: &NodeId| Member { node: *node, name: String::new(), peer_addr: String::new() };
        Self {
            node: 1,
            role: Role::Leader,
            term: 1,
            leader: Some(1),
            voters: voters.iter().map(member).collect(),
            learners: learners.iter().map(member).collect(),
            changing: false,
            half_changed: false,
            followers: followers
                .iter()
                .map(|&(node, lag, ago)| FollowerStatus {
                    node,
                    matched: Some(1000),
                    lag,
                    answered_ms_ago: Some(ago),
                })
                .collect(),
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            quorum_ms_ago: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_one_while_a_quorum_confirms_it() {
        let of =
            |voters: &[NodeId], quorum_ms_ago| Status { quorum_ms_ago, ..Status::led_by_1(voters, &[], &[]) };
        assert!(of(&[1], None).is_followed(100) && of(&[1], Some(60_000)).is_followed(100));
        assert!(of(&[1, 2, 3], Some(50)).is_followed(100));
        assert!(!of(&[1, 2, 3], Some(100)).is_followed(100) && !of(&[1, 2, 3], None).is_followed(100));
    }
}
