//! Keeps the list of traces the same on all nodes. They exchange it directly, not through the log, so that a cluster
//! without a quorum can be traced.

use std::sync::Arc;
use std::time::Duration;

use broker::trace::{self, Phase, Trace, Traces};
use cluster::peer::PeerChannel;
use rookery_proto::peer::traces_client::TracesClient;
use state::NodeId;
use tokio::sync::watch;

use super::member::Member;

/// How long another node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node with a running trace tells the others, for those that were down.
const SHARE_INTERVAL: Duration = Duration::from_secs(5);

/// Asks another member about traces; `None`: it does not answer in time.
pub async fn ask<T>(
    member: &Member,
    node: NodeId,
    call: impl AsyncFnOnce(TracesClient<PeerChannel>) -> Result<tonic::Response<T>, tonic::Status>,
) -> Option<T> {
    let client = TracesClient::new(member.channels.bulk(node)?);
    tokio::time::timeout(ANSWER_TIMEOUT, call(client)).await.ok()?.ok().map(tonic::Response::into_inner)
}

/// Exchanges the list of traces with the other members. Returns all traces, and the names of those that did not
/// answer.
pub async fn exchange(traces: &Traces, member: &Member, updates: Vec<Trace>) -> (Vec<Trace>, Vec<String>) {
    let known = trace::encode(traces.exchange(updates).await);
    let asked = member.others().into_iter().map(|peer| {
        let known = known.clone();
        async move {
            let call = async move |mut client: TracesClient<_>| client.exchange(known).await;
            (ask(member, peer.node, call).await, peer.name)
        }
    });
    let (mut heard, mut unreached) = (Vec::new(), Vec::new());
    for (answer, name) in futures::future::join_all(asked).await {
        match answer {
            Some(list) => heard.extend(trace::decode(list)),
            None => unreached.push(name),
        }
    }
    (traces.exchange(heard).await, unreached)
}

/// Keeps the list the same on all members, until the node stops.
pub(super) async fn share(traces: Arc<Traces>, member: Arc<Member>, mut stopping: watch::Receiver<bool>) {
    // Learn of traces that were started while this node was down.
    let mut is_due = true;
    loop {
        if is_due {
            exchange(&traces, &member, Vec::new()).await;
        }
        tokio::select! {
            () = tokio::time::sleep(SHARE_INTERVAL) => {}
            _ = stopping.wait_for(|stop| *stop) => return,
        }
        is_due = traces.exchange(Vec::new()).await.iter().any(|t| t.phase == Phase::Running);
    }
}
