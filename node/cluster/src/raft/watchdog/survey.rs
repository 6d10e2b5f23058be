//! Both sides of the Probe RPC, with which a node compares its delay and its links with those of its peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use rookery_proto::consensus::watchdog_client::WatchdogClient;
use rookery_proto::consensus::watchdog_server::{Watchdog as Service, WatchdogServer};
use rookery_proto::consensus::{ProbeRequest, ProbeResponse};
use state::NodeId;
use tonic::{Request, Response, Status};
use util::env;

use super::rules::{PeerReport, Survey};
use super::{Delay, Watchdog};
use crate::peer::PeerId;
use crate::raft;
use crate::raft::group::Group;

/// Least time limit for checking a link, which takes two round trips.
const MIN_LINK_TIMEOUT: Duration = Duration::from_millis(400);
/// Time for the peers' reports, in link timeouts.
const REPORT_TIMEOUTS: u32 = 2;
/// The same for a leader without fast links to a quorum: the reports that would replace it arrive over its slow links.
const SLOW_REPORT_TIMEOUTS: u32 = 5;

/// Surveys the other voters. Only a leader has them check their links.
pub(super) async fn run(
    group: &Group,
    status: &raft::Status,
    delay: Option<Delay>,
    overdue: BTreeSet<NodeId>,
) -> Survey {
    let voters: BTreeSet<NodeId> = status.voters.iter().map(|voter| voter.node).collect();
    let members: Vec<NodeId> =
        if status.is_leader() { status.members().map(|member| member.node).collect() } else { Vec::new() };
    let (began, timeout) = (env::now(), link_timeout(group));
    let links = check_links(group, &members, timeout).shared();
    let deadline = async {
        let lacks_quorum = links.clone().await.intersection(&voters).count() <= voters.len() / 2;
        let timeouts =
            if status.is_leader() && lacks_quorum { SLOW_REPORT_TIMEOUTS } else { REPORT_TIMEOUTS };
        env::until(Some(began + timeout * timeouts)).await;
    }
    .shared();
    let reports = voters.iter().filter(|node| **node != group.me).map(|node| async {
        tokio::select! {
            biased;
            report = report(group, *node, &members) => report,
            () = deadline.clone() => None,
        }
    });
    let (links, reports) = tokio::join!(links.clone(), join_all(reports));
    let mut peers: Vec<PeerReport> = reports.into_iter().flatten().collect();
    for peer in &mut peers {
        peer.lag = status.followers.iter().find(|f| f.node == peer.node).map_or(0, |f| f.lag);
    }
    Survey { voters: voters.clone(), delay_ms: delay.map_or(0, |delay| delay.ms), links, overdue, peers }
}

async fn report(group: &Group, node: NodeId, members: &[NodeId]) -> Option<PeerReport> {
    let request = ProbeRequest { check_links: members.to_vec(), call_back: false };
    let response = call(group, node, request, SLOW_REPORT_TIMEOUTS * link_timeout(group)).await?;
    Some(PeerReport {
        node,
        delay_ms: response.delay_ms,
        links: response.links.into_iter().collect(),
        lag: 0,
    })
}

/// This node, and those of `members` that it can call and that can call it.
async fn check_links(group: &Group, members: &[NodeId], timeout: Duration) -> BTreeSet<NodeId> {
    let checks = members.iter().filter(|node| **node != group.me).map(|node| async move {
        let request = ProbeRequest { check_links: Vec::new(), call_back: true };
        responds(group, *node, request, timeout).await.then_some(*node)
    });
    join_all(checks).await.into_iter().flatten().chain([group.me]).collect()
}

async fn responds(group: &Group, node: NodeId, request: ProbeRequest, timeout: Duration) -> bool {
    call(group, node, request, timeout).await.is_some()
}

async fn call(
    group: &Group,
    node: NodeId,
    request: ProbeRequest,
    timeout: Duration,
) -> Option<ProbeResponse> {
    let mut client = WatchdogClient::new(group.channels.consensus(node)?);
    let response = tokio::time::timeout(timeout, client.probe(request)).await;
    response.ok()?.ok().map(Response::into_inner)
}

/// Grows with the election timeout, which operators raise for long links.
fn link_timeout(group: &Group) -> Duration {
    Duration::from_millis(group.config.election_max_ms).max(MIN_LINK_TIMEOUT)
}

/// Mount it for members only.
pub(in crate::raft) fn server(watchdog: Arc<Watchdog>) -> WatchdogServer<impl Service> {
    WatchdogServer::new(Handler(watchdog))
}

struct Handler(Arc<Watchdog>);

#[tonic::async_trait]
impl Service for Handler {
    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeResponse>, Status> {
        let caller = PeerId::of(&request)?;
        let request = request.into_inner();
        let group = &*self.0.group;
        if group.candidacy.is_log_incomplete() {
            return Err(Status::unavailable("this node's Raft log is incomplete"));
        }
        let timeout = link_timeout(group);
        if request.call_back && !responds(group, caller, ProbeRequest::default(), timeout).await {
            return Err(Status::unavailable("this node cannot reach the caller"));
        }
        // Half of what the leader allows itself, so that a link near the limit does not move leadership.
        let links = check_links(group, &request.check_links, timeout / 2).await;
        Ok(Response::new(ProbeResponse {
            delay_ms: self.0.peak_delay_ms(),
            links: links.into_iter().collect(),
        }))
    }
}
