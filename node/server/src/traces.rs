//! Keeps the list of traces the same on all nodes. They exchange it directly, not through the log, so that a cluster
//! without a quorum can be traced.

use std::sync::Arc;
use std::time::Duration;

use broker::trace::{self, Phase, Trace};
use cluster::peer::{self, PeerChannel};
use rookery_proto::peer::traces_client::TracesClient;
use state::NodeId;

use super::member::Member;
use super::node::Node;

/// How long another node may take to answer.
const ANSWER: Duration = Duration::from_secs(3);
/// How often a node with a running trace tells the others, for those that were down.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// Asks another member about traces; `None`: it does not answer in time.
pub async fn ask<T>(
    member: &Member,
    node: NodeId,
    call: impl AsyncFnOnce(TracesClient<PeerChannel>) -> Result<tonic::Response<T>, tonic::Status>,
) -> Option<T> {
    let client = TracesClient::new(member.channels.bulk(node)?);
    tokio::time::timeout(ANSWER, call(client)).await.ok()?.ok().map(tonic::Response::into_inner)
}

impl Node {
    /// Exchanges the list of traces with the other members. Returns all traces, and the names of those that did not
    /// answer.
    pub async fn exchange_traces(&self, member: &Member, told: Vec<Trace>) -> (Vec<Trace>, Vec<String>) {
        let known = trace::encode(self.traced().exchange(told).await);
        let asked = self.others(member).into_iter().map(|peer| {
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
        (self.traced().exchange(heard).await, unreached)
    }

    pub fn others(&self, member: &Member) -> Vec<peer::Member> {
        let members = member.raft.members();
        members.into_iter().filter(|peer| peer.node != self.id()).collect()
    }

    /// Keeps the list the same on all members, until the node stops.
    pub(super) async fn share_traces(self: Arc<Self>, member: Arc<Member>) {
        let mut stopping = self.stopping();
        // Learn of traces that were started while this node was down.
        let mut is_due = true;
        loop {
            if is_due {
                self.exchange_traces(&member, Vec::new()).await;
            }
            tokio::select! {
                () = tokio::time::sleep(TELL_EVERY) => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
            is_due = self.traced().exchange(Vec::new()).await.iter().any(|t| t.phase == Phase::Running);
        }
    }
}
