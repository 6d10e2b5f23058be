//! Moves the flows that are stalled on this node to a node where they can make progress.

mod policy;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::peer::Channels;
use flows::{Flows, Stall};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rookery_proto::flows::flow_checks_client::FlowChecksClient;
use rookery_proto::flows::flow_checks_server::{FlowChecks, FlowChecksServer};
use rookery_proto::flows::{CheckRequest, CheckResponse};
use state::{Epoch, FlowPlacement, NodeId};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tracing::{debug, warn};
use util::env;

use self::policy::{Reader, next_placement};
use super::Queues;
use crate::node::Node;

const STALL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A little more than the timeout of the check itself.
const PEER_CHECK_TIMEOUT: Duration = Duration::from_secs(6);

/// The service for peers. Mount it for members only.
pub(crate) fn checks_server(node: &Arc<Node>) -> FlowChecksServer<CheckHandler> {
    FlowChecksServer::new(CheckHandler(Arc::downgrade(node)))
}

pub(crate) struct CheckHandler(Weak<Node>);

#[tonic::async_trait]
impl FlowChecks for CheckHandler {
    async fn check(&self, request: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        let flows = self.0.upgrade().and_then(|node| Some(node.flows().running.get()?.0.clone()));
        let flows = flows.ok_or_else(|| Status::unavailable("this node runs no flows"))?;
        let flow = request.into_inner().flow;
        Ok(Response::new(CheckResponse { can_connect: flows.can_connect(&flow).await }))
    }
}

pub(super) struct Supervisor {
    pub flows: Arc<Flows>,
    pub queues: Queues,
    pub channels: Channels,
}

impl Supervisor {
    /// Never returns.
    pub async fn run(self) {
        let mut supervised = BTreeSet::new();
        let mut searches = FuturesUnordered::new();
        let mut ticks = env::ticks(STALL_POLL_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    for flow in self.flows.stalled() {
                        if supervised.insert(flow.clone()) {
                            searches.push(self.relocate(flow));
                        }
                    }
                }
                Some(flow) = searches.next() => {
                    supervised.remove(&flow);
                }
            }
        }
    }

    /// Returns the flow's name once it has moved, or its stall has ended.
    async fn relocate(&self, flow: Arc<str>) -> Arc<str> {
        let stalled = StalledFlow { supervisor: self, flow: flow.clone() };
        if let Some(placement) = next_placement(&stalled).await {
            let to = self.queues.0.broker.state().cluster().node(placement.node).map(|node| node.info.name);
            let to = to.unwrap_or_default();
            match self.queues.place(&flow, placement).await {
                Ok(()) => warn!(%flow, %to, "moved a flow that makes no progress on this node"),
                Err(error) => debug!(%flow, %to, %error, "cannot move a stalled flow yet"),
            }
        }
        flow
    }
}

struct StalledFlow<'a> {
    supervisor: &'a Supervisor,
    flow: Arc<str>,
}

impl StalledFlow<'_> {
    async fn peer_can_connect(&self, node: NodeId) -> bool {
        let Some(channel) = self.supervisor.channels.bulk(node) else { return false };
        let mut client = FlowChecksClient::new(channel);
        let checked =
            timeout(PEER_CHECK_TIMEOUT, client.check(CheckRequest { flow: self.flow.to_string() })).await;
        matches!(checked, Ok(Ok(response)) if response.get_ref().can_connect)
    }
}

impl Reader for StalledFlow<'_> {
    fn stall(&self) -> Option<Stall> {
        let Supervisor { flows, queues, .. } = self.supervisor;
        // Without a candidate, not even this node's own check is worth its connection.
        if queues.candidates(&self.flow).is_empty() {
            return None;
        }
        flows.stall(&self.flow)
    }

    fn placement(&self) -> Option<FlowPlacement> {
        self.supervisor.queues.placement(&self.flow)
    }

    fn clock_ms(&self) -> u64 {
        self.supervisor.queues.0.broker.clock().now_ms()
    }

    async fn can_connect(&self) -> bool {
        self.supervisor.flows.can_connect(&self.flow).await
    }

    async fn find_candidate(&self) -> Option<(NodeId, Epoch)> {
        let candidates = self.supervisor.queues.candidates(&self.flow);
        let checks: Vec<_> = candidates.iter().map(|(node, _)| self.peer_can_connect(*node)).collect();
        let passed = join_all(checks).await.iter().position(|can_connect| *can_connect)?;
        Some(candidates[passed])
    }
}
