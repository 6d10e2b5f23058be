//! Converts Raft messages to and from protobuf.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::EntryPayloadOf;
use rookery_proto::consensus as pb;
use state::NodeId;

use super::codec::{Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use super::types::{Packed, PeerNode, TypeConfig};
use crate::peer::protocol::Unsupported;
pub use crate::peer::protocol::{GROUP, WIRE_VERSION, check};

/// A received pack below this many bytes is copied, because the slice it came in would keep the
/// whole receive buffer alive for as long as the log keeps the entry.
const COPY_BELOW_BYTES: usize = 16 * 1024;

pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;

/// A message that no node of this version sends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("the message is missing {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error("the membership is invalid: {0}")]
    Membership(String),
}

impl From<Malformed> for tonic::Status {
    fn from(e: Malformed) -> Self {
        match e {
            Malformed::Unsupported(unsupported) => unsupported.into(),
            _ => Self::invalid_argument(e.to_string()),
        }
    }
}

pub fn log_id_out(id: &LogId) -> pb::LogId {
    let leader = id.committed_leader_id();
    pb::LogId { term: leader.term, node: leader.node_id, index: id.index() }
}

pub fn log_id_in(id: pb::LogId) -> LogId {
    LogId::new(LeaderId { term: id.term, node_id: id.node }, id.index)
}

pub fn vote_out(vote: &Vote) -> pb::Ballot {
    let leader = vote.leader_id();
    pb::Ballot { term: leader.term, node: leader.node_id, committed: vote.is_committed() }
}

/// # Errors
/// The vote is missing.
pub fn vote_in(vote: Option<pb::Ballot>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed::Missing("a vote"))?;
    Ok(if vote.committed {
        Vote::new_committed(vote.term, vote.node)
    } else {
        Vote::new(vote.term, vote.node)
    })
}

pub fn member_out(node: NodeId, peer: &PeerNode) -> pb::Member {
    pb::Member { node, name: peer.name.clone(), peer_addr: peer.peer_addr.clone(), zone: String::new() }
}

pub fn membership_out(membership: &Membership) -> pb::MembershipConfig {
    pb::MembershipConfig {
        voters: membership
            .get_joint_config()
            .iter()
            .map(|set| pb::NodeSet { nodes: set.iter().copied().collect() })
            .collect(),
        members: membership.nodes().map(|(id, node)| member_out(*id, node)).collect(),
    }
}

/// # Errors
/// A voter is not a member.
pub fn membership_in(config: pb::MembershipConfig) -> Result<Membership, Malformed> {
    let voters: Vec<BTreeSet<NodeId>> =
        config.voters.into_iter().map(|set| set.nodes.into_iter().collect()).collect();
    let members: BTreeMap<NodeId, PeerNode> = config
        .members
        .into_iter()
        .map(|m| (m.node, PeerNode { name: m.name, peer_addr: m.peer_addr }))
        .collect();
    Membership::new(voters, members).map_err(|e| Malformed::Membership(e.to_string()))
}

pub fn entry_out(entry: &Entry) -> pb::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => pb::entry::Payload::Blank(pb::Blank {}),
        EntryPayload::Normal(packed) => pb::entry::Payload::Pack(packed.0.clone()),
        EntryPayload::Membership(m) => pb::entry::Payload::Membership(membership_out(m)),
    };
    pb::Entry { id: Some(log_id_out(&entry.log_id)), payload: Some(payload) }
}

/// # Errors
/// Parts are missing or contradictory.
pub fn entry_in(entry: pb::Entry) -> Result<Entry, Malformed> {
    let id = entry.id.ok_or(Malformed::Missing("an entry's id"))?;
    let payload: EntryPayloadOf<TypeConfig> = match entry.payload {
        Some(pb::entry::Payload::Blank(_)) => EntryPayload::Blank,
        Some(pb::entry::Payload::Pack(bytes)) => EntryPayload::Normal(Packed(unpinned(bytes))),
        Some(pb::entry::Payload::Membership(m)) => EntryPayload::Membership(membership_in(m)?),
        None => return Err(Malformed::Missing("an entry's payload")),
    };
    Ok(Entry { log_id: log_id_in(id), payload })
}

/// Copies a small pack, so that it does not keep the receive buffer alive.
pub fn unpinned(bytes: Bytes) -> Bytes {
    if bytes.len() < COPY_BELOW_BYTES { Bytes::copy_from_slice(&bytes) } else { bytes }
}

pub fn append_out(request: &AppendRequest) -> pb::AppendRequest {
    pb::AppendRequest {
        wire: WIRE_VERSION,
        group: GROUP,
        vote: Some(vote_out(&request.vote)),
        prev_log: request.prev_log_id.as_ref().map(log_id_out),
        entries: request.entries.iter().map(entry_out).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_out),
    }
}

/// # Errors
/// See [`Malformed`].
pub fn append_in(request: pb::AppendRequest) -> Result<AppendRequest, Malformed> {
    check(request.wire, request.group)?;
    let vote = vote_in(request.vote)?;
    // A deposed leader of feature level 10 can pair its old vote with a later term's commit (openraft#2245). Its
    // follower would then apply entries that were never committed.
    let is_own = |commit: &LogId| commit.committed_leader_id() <= vote.leader_id();
    Ok(AppendRequest {
        vote,
        prev_log_id: request.prev_log.map(log_id_in),
        entries: request.entries.into_iter().map(entry_in).collect::<Result<_, _>>()?,
        leader_commit: request.leader_commit.map(log_id_in).filter(is_own),
    })
}

pub fn vote_request_out(request: &VoteRequest) -> pb::VoteRequest {
    pb::VoteRequest {
        wire: WIRE_VERSION,
        group: GROUP,
        vote: Some(vote_out(&request.vote)),
        last_log: request.last_log_id.as_ref().map(log_id_out),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_out),
    }
}

/// `own` is the receiver's vote.
///
/// # Errors
/// See [`Malformed`].
pub fn vote_request_in(request: pb::VoteRequest, own: Vote) -> Result<VoteRequest, Malformed> {
    check(request.wire, request.group)?;
    let vote = vote_in(request.vote)?;
    let leadership_transfer_from = match request.transfer_from {
        Some(from) => Some(vote_in(Some(from))?),
        // A node before feature level 16 does not name the leader. A transfer's target campaigns in the next term.
        None => {
            (request.leadership_transfer && own.leader_id().term + 1 == vote.leader_id().term).then_some(own)
        }
    };
    Ok(VoteRequest { vote, last_log_id: request.last_log.map(log_id_in), leadership_transfer_from })
}

pub fn vote_response_out(response: &VoteResponse) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_out(&response.vote)),
        last_log: response.last_log_id.as_ref().map(log_id_out),
        granted: response.vote_granted,
        heard_ago_ms: None,
    }
}

/// # Errors
/// See [`Malformed`].
pub fn vote_response_in(response: pb::VoteResponse) -> Result<VoteResponse, Malformed> {
    Ok(VoteResponse {
        vote: vote_in(response.vote)?,
        vote_granted: response.granted,
        last_log_id: response.last_log.map(log_id_in),
    })
}

/// Everything about a snapshot but its bytes.
pub fn snapshot_header_out(vote: &Vote, meta: &SnapshotMeta, size: u64) -> pb::SnapshotHeader {
    pb::SnapshotHeader {
        wire: WIRE_VERSION,
        group: GROUP,
        vote: Some(vote_out(vote)),
        last_log: meta.last_log_id.as_ref().map(log_id_out),
        membership_log: meta.last_membership.log_id().as_ref().map(log_id_out),
        membership: Some(membership_out(meta.last_membership.membership())),
        size,
    }
}

/// # Errors
/// See [`Malformed`].
pub fn snapshot_header_in(header: pb::SnapshotHeader) -> Result<(Vote, SnapshotMeta), Malformed> {
    check(header.wire, header.group)?;
    let membership = membership_in(header.membership.ok_or(Malformed::Missing("a membership"))?)?;
    let meta = SnapshotMeta {
        last_log_id: header.last_log.map(log_id_in),
        last_membership: StoredMembership::new(header.membership_log.map(log_id_in), membership),
    };
    Ok((vote_in(header.vote)?, meta))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, node: NodeId, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: node }, index)
    }

    #[test]
    fn append_survives_the_wire() {
        let membership = Membership::new(
            vec![BTreeSet::from([1, 2]), BTreeSet::from([1, u64::MAX])],
            BTreeMap::from([
                (1, PeerNode { name: "a".into(), peer_addr: "a:1".into() }),
                (2, PeerNode::default()),
                (9, PeerNode::default()),
                (u64::MAX, PeerNode::default()),
            ]),
        )
        .expect("a membership");
        let request = AppendRequest {
            vote: Vote::new_committed(7, 3),
            prev_log_id: Some(id(6, 2, 41)),
            entries: vec![
                Entry { log_id: id(7, 3, 42), payload: EntryPayload::Blank },
                Entry { log_id: id(7, 3, 43), payload: EntryPayload::Normal(Packed(vec![1, 2, 3].into())) },
                Entry { log_id: id(7, 3, 44), payload: EntryPayload::Membership(membership) },
            ],
            leader_commit: Some(id(6, 2, 40)),
        };
        let back = append_in(append_out(&request)).expect("well-formed");
        assert_eq!(back.vote, request.vote);
        assert_eq!(back.prev_log_id, request.prev_log_id);
        assert_eq!(back.entries, request.entries);
        assert_eq!(back.leader_commit, request.leader_commit);
    }

    #[test]
    fn a_later_leaders_commit_is_not_accepted() {
        // A term may have several leaders, ordered by node.
        for (commit, is_kept) in
            [(id(6, 9, 40), true), (id(7, 3, 41), true), (id(7, 4, 42), false), (id(9, 3, 43), false)]
        {
            let (vote, leader_commit) = (Vote::new_committed(7, 3), Some(commit));
            let request = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit };
            let received = append_in(append_out(&request)).expect("well-formed");
            assert_eq!(received.leader_commit, is_kept.then_some(commit), "{commit}");
        }
    }

    #[test]
    fn leadership_transfer_is_carried() {
        for leadership_transfer_from in [None, Some(Vote::new_committed(2, 7))] {
            let request = VoteRequest { vote: Vote::new(3, 1), last_log_id: None, leadership_transfer_from };
            let sent = vote_request_out(&request);
            assert_eq!(sent.leadership_transfer, leadership_transfer_from.is_some(), "for older nodes");
            assert_eq!(vote_request_in(sent, Vote::new_committed(2, 9)), Ok(request));
        }
    }

    #[test]
    fn an_older_nodes_transfer_overrides_only_the_lease_of_the_preceding_term() {
        let ordinary = vote_request_out(&VoteRequest::new(Vote::new(3, 1), None));
        let transfer = pb::VoteRequest { leadership_transfer: true, ..ordinary };
        let from = |own| vote_request_in(transfer, own).expect("well-formed").leadership_transfer_from;
        assert_eq!(from(Vote::new_committed(2, 7)), Some(Vote::new_committed(2, 7)));
        assert_eq!(from(Vote::new_committed(3, 7)), None);
    }
}
