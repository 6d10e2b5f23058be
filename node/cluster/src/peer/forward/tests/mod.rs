mod backpressure;
mod delivery;
mod epochs;
mod relay;

use std::sync::Arc;
use std::time::Duration;

use mqtt::QoS;
use parking_lot::Mutex;
use rookery_proto::peer::lane_request::Part;
use rookery_proto::peer::{LaneHello, LaneRequest};
use state::Epoch;
use tokio::sync::watch;

use super::*;
use crate::peer::testing::{Network, Proxy};

const A: NodeId = 1;
const B: NodeId = 2;
const C: NodeId = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Got {
    from: NodeId,
    lane: u16,
    topic: String,
    payload: Vec<u8>,
    share: Option<String>,
}

/// Keeps what was delivered.
struct Recorder {
    got: Mutex<Vec<Got>>,
    flushed: watch::Sender<usize>,
    /// How long a delivery blocks.
    cost: Mutex<Duration>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self { got: Mutex::default(), cost: Mutex::default(), flushed: watch::channel(0).0 }
    }
}

impl Sink for Recorder {
    fn deliver(
        &self,
        from: NodeId,
        lane: u16,
        publication: &Publication<'_>,
        share: Option<ToGroup<'_>>,
    ) -> Option<Delivering> {
        std::thread::sleep(*self.cost.lock());
        self.got.lock().push(Got {
            from,
            lane,
            topic: publication.topic.to_owned(),
            payload: publication.payload.to_owned(),
            share: share.map(|share| share.filter.to_owned()),
        });
        None
    }

    fn flush(&self) {
        self.flushed.send_replace(self.got.lock().len());
    }
}

impl Recorder {
    async fn count(&self, n: usize) {
        soon(self.flushed.subscribe().wait_for(|flushed| *flushed >= n)).await.unwrap();
    }

    /// Numbers in the payloads of a lane.
    fn numbers(&self, from: NodeId, lane: u16) -> Vec<u64> {
        let got = self.got.lock();
        let mine = got.iter().filter(|g| g.from == from && g.lane == lane);
        mine.map(|g| u64::from_be_bytes(g.payload[..8].try_into().unwrap())).collect()
    }
}

/// Records the calls of completion callbacks, in order.
#[derive(Clone)]
struct Dones {
    called: watch::Sender<Vec<(u64, Result<(), PeerGone>)>>,
}

impl Dones {
    fn new() -> Self {
        Self { called: watch::channel(Vec::new()).0 }
    }

    fn done(&self, number: u64) -> Option<Done> {
        let called = self.called.clone();
        Some(Box::new(move |result| called.send_modify(|c| c.push((number, result)))))
    }

    async fn count(&self, n: usize) -> Vec<(u64, Result<(), PeerGone>)> {
        soon(self.called.subscribe().wait_for(|c| c.len() >= n)).await.unwrap().clone()
    }

    fn so_far(&self) -> usize {
        self.called.borrow().len()
    }
}

struct Node {
    forwarder: Arc<Forwarder>,
    sink: Arc<Recorder>,
    applied: watch::Sender<LogIndex>,
}

struct Cluster {
    nodes: Vec<Node>,
    network: Network,
    _shutdown: watch::Sender<bool>,
}

impl Cluster {
    /// Nodes that do not know each other's epochs yet.
    async fn asleep(nodes: u64, config: ForwardConfig) -> Self {
        let network = Network::of(nodes).await;
        let (shutdown, stop) = watch::channel(false);
        let nodes = (1..=nodes)
            .map(|id| {
                let channels = network.channels[id as usize - 1].clone();
                let forwarder = Forwarder::start(config, id, Arc::new(channels), stop.clone());
                let sink = Arc::new(Recorder::default());
                let (applied, watched) = watch::channel(0);
                let service = forwarder.service(sink.clone(), watched).into_server();
                network.serve(id, Network::server().add_service(network.guard(id, service)));
                Node { forwarder, sink, applied }
            })
            .collect();
        Self { nodes, network, _shutdown: shutdown }
    }

    /// All live in epoch 1.
    async fn start(nodes: u64, config: ForwardConfig) -> Self {
        let cluster = Self::asleep(nodes, config).await;
        for node in 1..=nodes {
            cluster.up(node, 1);
        }
        cluster
    }

    /// Begins the first epoch of all nodes, but tells `silent` only of its own. So it calls nobody, and nobody learns
    /// its real address.
    fn all_up_but_heard_by(&self, silent: NodeId) {
        for node in 1..=self.nodes.len() as NodeId {
            let told = (1..).zip(&self.nodes).filter(|(id, _)| *id != silent || node == silent);
            told.for_each(|(_, n)| n.forwarder.peer_up(node, 1));
        }
    }

    /// A proxy that only carries connections from one of these nodes to the other.
    async fn between(&self, from: NodeId, to: NodeId) -> Arc<Proxy> {
        let proxy = Proxy::to(self.proxy(to).addr).await;
        self.network.channels[from as usize - 1].learn(to, &proxy.addr.to_string());
        proxy
    }

    /// Begins a node's epoch on all nodes.
    fn up(&self, node: NodeId, epoch: Epoch) {
        self.nodes.iter().for_each(|n| n.forwarder.peer_up(node, epoch));
    }

    fn down(&self, node: NodeId, epoch: Epoch) {
        self.nodes.iter().for_each(|n| n.forwarder.peer_down(node, epoch));
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize - 1]
    }

    fn proxy(&self, id: NodeId) -> &Proxy {
        &self.network.proxies[id as usize - 1]
    }
}

impl Node {
    fn send(
        &self,
        to: NodeId,
        lane: u16,
        number: u64,
        qos: QoS,
        done: Option<Done>,
    ) -> Result<(), SendError> {
        self.send_after(0, to, lane, number, qos, done)
    }

    fn send_after(
        &self,
        barrier: LogIndex,
        to: NodeId,
        lane: u16,
        number: u64,
        qos: QoS,
        done: Option<Done>,
    ) -> Result<(), SendError> {
        let payload = number.to_be_bytes();
        let frame = Frame { publication: publication(&payload, qos), barrier, share: None };
        self.forwarder.send(to, lane, frame, done)
    }
}

fn publication(payload: &[u8], qos: QoS) -> Publication<'_> {
    Publication {
        topic: "a/b",
        payload,
        properties: &[],
        qos,
        retain: false,
        expires_at_ms: 0,
        publisher: "p",
    }
}

async fn soon<F: Future>(what: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(20), what).await.expect("in time")
}

/// Polls a condition that has no event to wait for.
async fn eventually(what: impl Fn() -> bool) {
    soon(async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
