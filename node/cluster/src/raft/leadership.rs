//! How a leader knows that it still leads, and how it transfers leadership.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::RaftError;
use openraft::{LinearizerOption, ReadPolicy};
use state::{LogIndex, NodeId};
use util::env;

use super::group::Group;
use super::heard::Heard;
use super::{ChangeError, scoped, voting_rules};

/// How long a round may wait for a heartbeat that is due.
const HEARTBEAT_ROUND_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a change of leadership may take before it is reported as failed.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Confirms and transfers leadership. Cheap to clone.
#[derive(Clone)]
pub struct Leadership {
    pub(super) group: Arc<Group>,
    pub(super) heard: Arc<Heard>,
}

impl Leadership {
    /// The leader, if it was heard lately. [`super::Node::leader`] is the last known leader: another node that may
    /// be dead, or this one, even if no quorum follows it any more.
    pub fn present_leader(&self) -> Option<NodeId> {
        let leader = self.group.leader()?;
        let limit_ms = self.group.leader_silence_ms();
        let is_present = if leader == self.group.me {
            self.group.status().is_followed(limit_ms)
        } else {
            self.heard.ago_ms(env::boot_ms()) < limit_ms
        };
        is_present.then_some(leader)
    }

    /// Confirms with a quorum that this node leads. Only answers to requests that were sent after the call count.
    /// Returns an index that covers everything committed before the call. Before relying on that, wait until this
    /// node has applied it.
    ///
    /// # Errors
    /// This node does not lead, or reaches no quorum.
    pub async fn quorum_round(&self) -> Result<LogIndex, ChangeError> {
        self.round(ReadPolicy::ReadIndex.into()).await
    }

    /// Confirms with a quorum that this node leads, if possible by the answers to what it sends soon anyway.
    ///
    /// # Errors
    /// This node does not lead, or reaches no quorum.
    pub async fn heartbeat_round(&self) -> Result<(), ChangeError> {
        let passive = LinearizerOption::new(Some(Duration::ZERO), false);
        match self.round(passive.with_wait_timeout(HEARTBEAT_ROUND_TIMEOUT)).await {
            Err(ChangeError::NoLeader) => self.quorum_round().await.map(drop),
            confirmed => confirmed.map(drop),
        }
    }

    async fn round(&self, option: LinearizerOption) -> Result<LogIndex, ChangeError> {
        use openraft::errors::LinearizableReadError as E;
        // A leader hears itself.
        self.heard.record(env::boot_ms());
        match scoped(self.group.raft.get_read_linearizer(option)).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(E::ForwardToLeader(f))) => Err(ChangeError::NotLeader(f.leader_id)),
            Err(RaftError::APIError(E::QuorumNotEnough(_))) => Err(ChangeError::NoLeader),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Whether this process is so young that its last one may have heard a leader within `election_max_ms`. It must not
    /// vote against that leader.
    pub(super) fn may_have_heard_a_leader(&self) -> bool {
        self.heard.age_ms(env::boot_ms()) < self.group.config.election_max_ms
    }

    /// For the leader of `term`: no round that a quorum answered, of an earlier leader or its own, began after this
    /// moment of `env::boot_ms`. `None`: unknown.
    pub fn heard_leaders(&self, term: u64) -> Option<u64> {
        self.heard.last_heard(term)
    }

    /// On the leader: transfers leadership to `to`, or to the most advanced voter, and waits until this node sees the
    /// new leader.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, ChangeError> {
        self.transfer_within(to, TRANSFER_TIMEOUT).await
    }

    /// As [`Self::transfer`], within a time limit.
    pub(super) async fn transfer_within(
        &self,
        to: Option<NodeId>,
        limit: Duration,
    ) -> Result<NodeId, ChangeError> {
        let status = self.group.leading()?;
        let to = match to {
            Some(to) if to == self.group.me => return Ok(to),
            Some(to) if !status.is_voter(to) => {
                return Err(ChangeError::Refused(format!("node {to:016x} is not a voter")));
            }
            Some(to) => to,
            None => voting_rules::successor(&status)
                .ok_or_else(|| ChangeError::Refused("there is no other live voter".to_owned()))?,
        };
        scoped(self.group.raft.trigger().transfer_leader(to)).await.map_err(|_| ChangeError::Stopped)?;
        let mut leader = self.group.leader.clone();
        let seen = leader.wait_for(|l| l.is_some_and(|l| l != self.group.me));
        match tokio::time::timeout(limit, seen).await {
            Ok(Ok(now)) => now.ok_or(ChangeError::NoLeader),
            Ok(Err(_)) => Err(ChangeError::Stopped),
            Err(_) => Err(ChangeError::Unknown(format!("leadership transfer to node {to:016x} timed out"))),
        }
    }
}
