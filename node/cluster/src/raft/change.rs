//! Changes of membership and leadership. Any node accepts them and passes them to the leader.

use std::time::Duration;

use rookery_proto::consensus as pb;
use state::NodeId;
use util::env;

use super::copies::Copies;
use super::membership::Removal;
use super::node::{ChangeError, Node};
use super::wire::{GROUP, Malformed, WIRE_VERSION};
use super::{network, rotate};
use crate::peer::{Channels, Fingerprint, Member};

/// How long to search for a leader that makes the change.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// One attempt at one leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// A rotation takes long, because all members renew their connections one by one.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A change for the leader to make. Asking twice does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Add a learner, or change a member's address.
    Add(Member),
    /// Refused unless a quorum of the remaining voters holds every stored message.
    Remove(NodeId),
    /// Remove a node whose data is gone, whatever the others lack.
    ForceRemove(NodeId),
    /// Changes nothing, but is refused if `Remove` would be refused now.
    CheckRemoval(NodeId),
    /// Make a member that has lost a part of its log a learner, until it has caught up.
    Readmit(NodeId),
    /// To this node, or to the most advanced voter.
    TransferLeader(Option<NodeId>),
    /// Replace the authority `from` by a new one; with `force`, leave members behind that do not answer.
    Rotate { from: Fingerprint, force: bool },
}

impl Change {
    /// Time limits of one attempt and of all attempts together.
    fn time_limits(&self) -> (Duration, Duration) {
        match self {
            Self::Rotate { .. } => (ROTATION_TIMEOUT, ROTATION_TIMEOUT),
            _ => (ATTEMPT_TIMEOUT, SEARCH_TIMEOUT),
        }
    }
}

impl Node {
    /// Has the current leader make a change.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, change: Change) -> Result<(), ChangeError> {
        let deadline = env::now() + change.time_limits().1;
        loop {
            let result = match self.leader() {
                Some(leader) if leader == self.id() => self.change_here(change.clone()).await,
                Some(leader) => forward(self.channels(), leader, change.clone()).await,
                None => Err(ChangeError::NoLeader),
            };
            match result {
                Err(ChangeError::NoLeader | ChangeError::NotLeader(_)) if env::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(ChangeError::NotLeader(_)) => return Err(ChangeError::NoLeader),
                result => return result,
            }
        }
    }

    /// Removes this node from its cluster.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn leave(&self) -> Result<(), ChangeError> {
        self.change(Change::Remove(self.id())).await
    }

    /// Checks that the other members do not depend on `node` for stored messages. It also queries those that are down:
    /// a node loses its lease while it installs a snapshot.
    ///
    /// # Errors
    /// [`ChangeError::Refused`]: they are still copying them.
    pub async fn check_drain(&self, node: NodeId) -> Result<(), ChangeError> {
        if !self.group().replica.has_messages() {
            return Ok(());
        }
        let status = self.status();
        let copies = Copies::ask(self.group(), &status, |_| true).await;
        copies.check_drain(&status, node).map_err(|error| ChangeError::Refused(error.to_string()))
    }

    pub(super) async fn change_here(&self, change: Change) -> Result<(), ChangeError> {
        match change {
            Change::Add(member) => self.membership().admit(member).await,
            Change::Remove(node) => self.membership().remove(node, Removal::KeepingCopies).await,
            Change::ForceRemove(node) => self.membership().remove(node, Removal::Forced).await,
            Change::CheckRemoval(node) => self.membership().check_removal(node).await,
            Change::Readmit(node) => self.membership().readmit(node).await,
            Change::TransferLeader(to) => self.leadership().transfer(to).await.map(|_| ()),
            Change::Rotate { from, force } => {
                rotate::rotate(self.group(), self.membership(), self.leadership(), from, force).await
            }
        }
    }
}

/// Asks `leader` to make the change, once.
pub(super) async fn forward(channels: &Channels, leader: NodeId, change: Change) -> Result<(), ChangeError> {
    let channel = channels.consensus(leader).ok_or(ChangeError::NoLeader)?;
    let mut client = network::client(channel);
    let (timeout, _) = change.time_limits();
    // A rotation renews the very connection that carries this request.
    let is_cut = matches!(change, Change::Rotate { .. });
    let request = pb::ChangeRequest::from(change);
    let answer = tokio::time::timeout(timeout, client.change(request))
        .await
        .map_err(|_| ChangeError::Unknown("timed out waiting for the leader".to_owned()))?;
    match answer.map(tonic::Response::into_inner) {
        Ok(answer) if answer.not_leader => {
            Err(ChangeError::NotLeader((answer.leader != 0).then_some(answer.leader)))
        }
        Ok(answer) if answer.refused.is_empty() => Ok(()),
        Ok(answer) if answer.unfinished => Err(ChangeError::Unfinished(answer.refused)),
        Ok(answer) => Err(ChangeError::Refused(answer.refused)),
        // The request or the answer may have been lost; asking again is harmless.
        Err(status) if is_cut || status.code() == tonic::Code::Unavailable => Err(ChangeError::NoLeader),
        Err(status) => {
            channels.note_refusal(leader, &status);
            Err(ChangeError::Refused(status.message().to_owned()))
        }
    }
}

impl From<Change> for pb::ChangeRequest {
    fn from(change: Change) -> Self {
        let check_copies = matches!(change, Change::Remove(_));
        Self { wire: WIRE_VERSION, group: GROUP, change: Some(change.into()), check_copies }
    }
}

impl From<Change> for pb::change_request::Change {
    fn from(change: Change) -> Self {
        match change {
            Change::Add(member) => Self::AddLearner(member.into()),
            Change::Remove(node) | Change::ForceRemove(node) => Self::Remove(node),
            Change::CheckRemoval(node) => Self::CheckRemoval(node),
            Change::Readmit(node) => Self::Readmit(node),
            Change::TransferLeader(to) => Self::Transfer(pb::TransferTo { node: to.unwrap_or(0) }),
            Change::Rotate { from, force } => {
                Self::Rotate(pb::RotateAuthority { from: from.0.to_vec().into(), force })
            }
        }
    }
}

impl TryFrom<pb::ChangeRequest> for Change {
    type Error = Malformed;

    fn try_from(request: pb::ChangeRequest) -> Result<Self, Malformed> {
        use pb::change_request::Change as C;
        Ok(match request.change.ok_or(Malformed::Missing("a change"))? {
            C::AddLearner(member) => Self::Add(member.into()),
            C::Remove(node) if request.check_copies => Self::Remove(node),
            // An older release does not say whether its operator used force, and has checked for itself.
            C::Remove(node) => Self::ForceRemove(node),
            C::CheckRemoval(node) => Self::CheckRemoval(node),
            C::Readmit(node) => Self::Readmit(node),
            C::Transfer(to) => Self::TransferLeader((to.node != 0).then_some(to.node)),
            C::Rotate(rotate) => {
                let from = rotate.from[..].try_into().map_err(|_| Malformed::Missing("a fingerprint"))?;
                Self::Rotate { from: Fingerprint(from), force: rotate.force }
            }
        })
    }
}
