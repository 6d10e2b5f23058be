//! The cluster as one node sees it.

use std::collections::BTreeMap;

use cluster::raft::{MemberReport, Status};
use server::{Member, Node};
use state::{LogIndex, NodeId};
use util::version;

use crate::sight::MemberView;
use crate::{ClusterStatus, Member as MemberInfo, MemberState, Role};

/// The trouble of a node that has started after a stop of all nodes, while a date is in doubt.
const DOWNTIME_UNKNOWN: &str = "serves no clients until the downtime of the cluster is known";
/// The trouble of a node that could not renew its lease, for example without a quorum.
pub const NO_LEASE: &str = "no lease: cannot acknowledge requests";

/// The cluster as this node sees it, after asking each member for its state.
pub async fn cluster_health(node: &Node) -> ClusterStatus {
    let Some(member) = node.member() else { return cluster_status(node) };
    // Read this before asking the others how far they are: the log grows.
    let end = log_end(&member.raft.status());
    let up = |id| member.broker.state().cluster().node(id).is_some_and(|n| n.up);
    let (sight, told) =
        tokio::join!(MemberView::fresh(&member, node.reach()), member.raft.member_reports(up));
    build_status(node, &member, &sight, end, Some(told))
}

/// The cluster as this node sees it, without asking the other members.
pub fn cluster_status(node: &Node) -> ClusterStatus {
    match node.member() {
        Some(member) => {
            let end = log_end(&member.raft.status());
            build_status(node, &member, &MemberView::of(&member, node.reach()), end, None)
        }
        None => status_outside_cluster(node),
    }
}

/// The status of a node that is in no cluster.
fn status_outside_cluster(node: &Node) -> ClusterStatus {
    ClusterStatus {
        cluster_id: node.cluster_id().map(|id| id.to_string()),
        alone: node.is_alone(),
        node: node.info().name.clone(),
        startup: node.startup_status(),
        ..ClusterStatus::default()
    }
}

/// `told`: the answers of the members that are up, if they were asked.
fn build_status(
    node: &Node,
    member: &Member,
    sight: &MemberView,
    end: LogIndex,
    mut told: Option<BTreeMap<NodeId, MemberReport>>,
) -> ClusterStatus {
    let mut answer = status_outside_cluster(node);
    let status = member.raft.status();
    let leader = member.raft.leadership().present_leader();
    let state = member.broker.state();
    answer.term = status.term;
    answer.feature_level = state.cluster().feature_level();
    answer.ca = Some(member.channels.identity().keyring.standing().current.to_string());
    for peer in status.members() {
        let known = state.cluster().node(peer.node);
        let info = known.as_ref().map(|n| n.info.clone()).unwrap_or_default();
        let is_up = sight.is_up(peer.node, known.is_some_and(|n| n.up));
        let says = told.as_mut().map(|told| told.remove(&peer.node));
        // It may have died, be unreachable, or not serve clients yet.
        let is_silent = is_up && matches!(says, Some(None));
        let MemberReport { mut trouble, applied } = says.flatten().unwrap_or_default();
        if is_silent {
            trouble = Some(format!("unreachable from {}", node.info().name));
        }
        let matched = || status.followers.iter().find(|f| f.node == peer.node)?.matched;
        let applied = if peer.node == node.id() { status.applied } else { applied.or_else(matched) };
        if is_up && state.cluster().awaits_wall_clock() && !state.cluster().is_clock_settled(peer.node) {
            trouble.get_or_insert_with(|| DOWNTIME_UNKNOWN.to_owned());
        }
        if peer.node == node.id() && !member.lease.is_valid() {
            trouble.get_or_insert_with(|| NO_LEASE.to_owned());
        }
        let leads = leader == Some(peer.node);
        if leads {
            answer.leader = Some(peer.name.clone());
        }
        answer.members.push(MemberInfo {
            id: format!("{:016x}", peer.node),
            name: peer.name.clone(),
            role: if status.is_voter(peer.node) { Role::Voter.into() } else { Role::Learner.into() },
            state: if is_up { MemberState::Up.into() } else { MemberState::Down.into() },
            heard_s_ago: sight.heard_s_ago(peer.node),
            draining: state.cluster().draining(peer.node).is_some(),
            peer_addr: member.channels.address(peer.node).unwrap_or_else(|| peer.peer_addr.clone()),
            api_addr: info.api_addr,
            mqtt_addr: info.mqtt_addr,
            ws_addr: info.ws_addr,
            applied: applied.unwrap_or(0),
            // If a member is up and does not answer, its lag is unknown.
            lag: if is_up && applied.is_none() { 0 } else { end.saturating_sub(applied.unwrap_or(0)) },
            version: version::release(&info.version).to_owned(),
            commit: version::commit(&info.version).map(str::to_owned),
            leader: leads,
            trouble,
        });
    }
    answer.members.sort_by(|a, b| a.name.cmp(&b.name));
    answer
}

/// The last entry of the log that this node knows of.
pub fn log_end(status: &Status) -> LogIndex {
    status.last_log.unwrap_or(0).max(status.committed.unwrap_or(0))
}
