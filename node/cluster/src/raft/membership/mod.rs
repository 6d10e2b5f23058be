//! Adds and removes members, and carries out every membership change: on the leader, one at a time.

pub(super) mod maintenance;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use state::NodeId;
use tracing::info;
use util::env;

use super::copies::Copies;
use super::group::Group;
use super::health::{ALIVE_MS, is_alive};
use super::types::PeerNode;
use super::voting_rules::{self, RemovalError};
use super::{ChangeError, Leadership, Status, VoterTracker, probe, scoped};
use crate::peer::Member;

/// Pause before a membership change is tried again because another one is under way.
const CHANGE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit of a membership change, including the wait for another one.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ACKNOWLEDGEMENT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The nodes that were seen as members, to distinguish a removed node from an unknown one.
pub(super) type SeenMembers = Mutex<BTreeSet<NodeId>>;

/// Whether a member may be removed although the others lack stored messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    KeepingCopies,
    Forced,
}

pub(super) struct Membership {
    group: Arc<Group>,
    leadership: Leadership,
    voters: Arc<VoterTracker>,
    seen: Arc<SeenMembers>,
    changing: tokio::sync::Mutex<()>,
}

impl Membership {
    pub(super) fn new(
        group: Arc<Group>,
        leadership: Leadership,
        voters: Arc<VoterTracker>,
        seen: Arc<SeenMembers>,
    ) -> Self {
        Self { group, leadership, voters, seen, changing: tokio::sync::Mutex::default() }
    }

    /// No membership change begins while the guard is held.
    pub(super) async fn lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Whether the node was a member and is not any more. Only a node that has seen it as a member, or a leader that a
    /// quorum confirmed lately, can tell; others return false.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        // Read `seen` first, and then the same metrics that it is filled from. In the other order, or with other
        // metrics, a member that has just been added would look like a removed one, and would forget the cluster.
        let seen = self.seen.lock().contains(&node);
        let present = {
            let metrics = self.group.raft.server_metrics();
            let now = metrics.borrow_watched();
            now.membership_config.get_node(&node).is_some()
                || now.committed_membership_config.get_node(&node).is_some()
        };
        if present || seen {
            return !present;
        }
        let status = self.group.status();
        !status.is_member(node)
            && !status.changing
            && status.quorum_ms_ago.is_some_and(|ms| ms < self.group.config.election_min_ms)
    }

    /// On the leader: as [`Self::add_learner`], for a node that joins. No two running nodes may have the same name,
    /// since operators and logs identify nodes by it.
    ///
    /// # Errors
    /// See [`ChangeError`]; refused if another running member has that name.
    pub(super) async fn admit(&self, joining: Member) -> Result<(), ChangeError> {
        let status = self.group.leading()?;
        if !status.is_member(joining.node) {
            for other in status.members().filter(|member| member.name == joining.name) {
                if other.node == self.group.me
                    || !probe::is_missing(&self.group.channels, other.node, || false).await
                {
                    return Err(ChangeError::Refused(name_is_taken(other)));
                }
            }
        }
        self.add_learner(joining).await
    }

    /// On the leader: adds a learner, or changes the address of a member.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub(super) async fn add_learner(&self, member: Member) -> Result<(), ChangeError> {
        let _one_at_a_time = self.lock().await;
        let peer = PeerNode { name: member.name, peer_addr: member.peer_addr };
        let status = self.group.leading()?;
        let nodes = BTreeMap::from([(member.node, peer.clone())]);
        let change = match status.members().find(|m| m.node == member.node) {
            Some(known) if known.peer_addr == peer.peer_addr && known.name == peer.name => {
                // A leader that was replaced may not know that the node has been removed.
                return self.leadership.quorum_round().await.map(drop);
            }
            Some(_) => ChangeMembers::SetNodes(nodes),
            None => ChangeMembers::AddNodes(nodes),
        };
        self.group.channels.learn(member.node, &peer.peer_addr);
        self.commit(change, true).await?;
        info!("node {:016x} ({}) at {} is a member", member.node, peer.name, peer.peer_addr);
        Ok(())
    }

    /// On the leader: removes a node from the cluster. A learner that has caught up takes over its vote. Does nothing
    /// if the node is not a member.
    ///
    /// # Errors
    /// See [`ChangeError`]; refused if the live voters that stay would not be a quorum. A leader that has to remove
    /// itself hands over leadership first, and returns `NotLeader` with its successor.
    pub(super) async fn remove(&self, node: NodeId, removal: Removal) -> Result<(), ChangeError> {
        let _one_at_a_time = self.lock().await;
        let status = self.group.leading()?;
        if !status.is_member(node) {
            return self.leadership.quorum_round().await.map(drop);
        }
        let replacement = self.replacement_for(&status, node, removal).await?;
        if node == self.group.me {
            if voting_rules::successor(&self.group.leading()?).is_none()
                && let Some(replacement) = replacement
            {
                self.commit(ChangeMembers::AddVoterIds(BTreeSet::from([replacement])), true).await?;
            }
            return Err(ChangeError::NotLeader(Some(self.leadership.transfer(None).await?)));
        }
        let change = if status.is_voter(node) {
            replace_voter(node, replacement)
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([node]))
        };
        self.commit(change, false).await?;
        info!("node {node:016x} was removed from the cluster");
        Ok(())
    }

    /// On the leader: whether [`Self::remove`] would be refused now.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub(super) async fn check_removal(&self, node: NodeId) -> Result<(), ChangeError> {
        self.replacement_for(&self.group.leading()?, node, Removal::KeepingCopies).await.map(drop)
    }

    /// On the leader: makes a member that has lost a part of its log a learner, until it has caught up.
    ///
    /// # Errors
    /// See [`ChangeError`]; refused if the others are not a quorum without it.
    pub(super) async fn readmit(&self, node: NodeId) -> Result<(), ChangeError> {
        let _one_at_a_time = self.lock().await;
        let status = self.group.leading()?;
        if node == self.group.me || !status.is_member(node) {
            return Err(ChangeError::Refused(format!("node {node:016x} is not another member")));
        }
        // Do this even if its vote cannot be taken, because an operator may let it continue nevertheless.
        self.allow_log_revert(node, &status).await?;
        if status.is_voter(node) {
            // It stays a member, so its messages remain available.
            let replacement = self.replacement_for(&status, node, Removal::Forced).await?;
            self.commit(replace_voter(node, replacement), true).await?;
        } else {
            // A leader that was replaced may not know that the node votes by now.
            self.leadership.quorum_round().await?;
        }
        info!("node {node:016x} has lost part of its Raft log: it is a learner until it has caught up");
        Ok(())
    }

    /// On the leader: lets a member continue with less than it has acknowledged.
    async fn allow_log_revert(&self, node: NodeId, status: &Status) -> Result<(), ChangeError> {
        let matched = status.followers.iter().find(|f| f.node == node).and_then(|f| f.matched);
        if let Some(matched) = matched {
            self.group.reverted.record(node, matched);
        }
        let allowed = scoped(self.group.raft.trigger().allow_next_revert(&node, true)).await;
        allowed.map_err(|_| ChangeError::Stopped)?.map_err(|e| ChangeError::Refused(e.to_string()))
    }

    /// The learner that takes over the vote of a member that loses it, if there is one.
    ///
    /// # Errors
    /// The other voters would not be a quorum, or too few of them hold every stored message.
    async fn replacement_for(
        &self,
        status: &Status,
        node: NodeId,
        removal: Removal,
    ) -> Result<Option<NodeId>, ChangeError> {
        let needs_copies = removal == Removal::KeepingCopies && self.group.replica.has_messages();
        if !status.is_voter(node) && !needs_copies {
            return Ok(None);
        }
        // Ask them all, because a node that has just died still counts as alive. A change that no quorum confirms would
        // stay half done.
        let copies = Copies::ask(&self.group, status, |member| member != node).await;
        let mut status = self.status_once_acknowledged(|member| copies.has_answered(member)).await?;
        let peers = self.voters.peers(&status, &copies);
        status.followers.retain(|f| f.node == node || copies.has_answered(f.node));
        let replacement = voting_rules::check_removal(&status, &peers, node);
        let is_learner_behind =
            || status.learners.iter().any(|learner| copies.of(learner.node).missing() > 0);
        let replacement = match replacement {
            // The check below says what the learner lacks.
            Err(RemovalError::LastVoter) if needs_copies && is_learner_behind() => None,
            other => other.map_err(|e| ChangeError::Refused(e.to_string()))?,
        };
        if needs_copies {
            copies
                .check_removal(&status, node, replacement)
                .map_err(|e| ChangeError::Refused(e.to_string()))?;
        }
        Ok(replacement)
    }

    /// The leader's status, once the members that are known to be running have acknowledged a request of its term. Right
    /// after an election none has, and all would count as unreachable.
    async fn status_once_acknowledged(
        &self,
        is_running: impl Fn(NodeId) -> bool,
    ) -> Result<Status, ChangeError> {
        let deadline = env::now() + Duration::from_millis(ALIVE_MS);
        loop {
            let status = self.group.leading()?;
            let is_settled = status.followers.iter().all(|f| !is_running(f.node) || is_alive(f));
            if is_settled || env::now() >= deadline {
                return Ok(status);
            }
            tokio::time::sleep(ACKNOWLEDGEMENT_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn commit(
        &self,
        change: ChangeMembers<NodeId, PeerNode>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        use openraft::errors::ChangeMembershipError as E;
        let deadline = env::now() + CHANGE_TIMEOUT;
        loop {
            let (raft, change) = (self.group.raft.clone(), change.clone());
            let result = self.group.on_runtime(async move { raft.change_membership(change, retain).await });
            let result = tokio::time::timeout_at(deadline, result)
                .await
                .map_err(|_| ChangeError::Unknown("timed out waiting for a quorum".to_owned()))??;
            match result {
                Ok(_) => return Ok(()),
                // A new leader must commit an entry of its own term first.
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    E::InProgress(_) | E::UncommittedLeaderLog(_),
                ))) if env::now() < deadline => {
                    tokio::time::sleep(CHANGE_RETRY_INTERVAL).await;
                }
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(f))) => {
                    return Err(ChangeError::NotLeader(f.leader_id));
                }
                Err(RaftError::APIError(e @ ClientWriteError::LogEntryDiscarded(_))) => {
                    return Err(ChangeError::Unknown(e.to_string()));
                }
                Err(RaftError::APIError(e)) => return Err(ChangeError::Refused(e.to_string())),
                Err(RaftError::Fatal(_)) => return Err(ChangeError::Stopped),
            }
        }
    }
}

fn replace_voter(node: NodeId, replacement: Option<NodeId>) -> ChangeMembers<NodeId, PeerNode> {
    let mut changes = vec![ChangeMembers::RemoveVoters(BTreeSet::from([node]))];
    changes.extend(replacement.map(|learner| ChangeMembers::AddVoterIds(BTreeSet::from([learner]))));
    ChangeMembers::Batch(changes)
}

/// Explains to an operator why a joining node with this member's name is refused.
pub fn name_is_taken(member: &Member) -> String {
    format!(
        "member {} at {} is still considered up; unless this node replaces it, set a different node.name \
         (or ROOKERY__NODE__NAME)",
        member.name, member.peer_addr
    )
}
