//! Finds the path of a stream to a node, directly or through a third node.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rookery_proto::peer::ReachRequest;
use rookery_proto::peer::forward_client::ForwardClient;
use state::NodeId;
use tonic::Status;
use util::env;
use util::sharded::ShardedRwLock;

use super::lane::Lane;
use super::peer_lanes::PeerLanes;
use crate::peer::{Dial, MAX_MESSAGE_BYTES, PeerChannel, Unreachable};

/// A node that does not answer a reachability check within this time cannot be reached.
const REACH_TIMEOUT: Duration = Duration::from_millis(500);
/// If sent data is not acknowledged for this long, the node's reachability is checked.
const SILENCE: Duration = Duration::from_millis(500);
/// How often a node is checked while its stream goes through another one.
const DIRECT_PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type LanesByNode = ShardedRwLock<BTreeMap<NodeId, Arc<PeerLanes>>>;

/// The path of one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamPath {
    Direct,
    /// Through another node, which passes everything on.
    Over(NodeId),
}

/// Finds paths to one node.
pub(super) struct PathFinder {
    to: NodeId,
    dial: Arc<dyn Dial>,
    links: Weak<LanesByNode>,
}

impl PathFinder {
    pub(super) fn new(to: NodeId, dial: Arc<dyn Dial>, links: Weak<LanesByNode>) -> Self {
        Self { to, dial, links }
    }

    /// The client for the first node on a path; `None` while its address is unknown.
    pub(super) fn first_stop(&self, way: StreamPath) -> Option<ForwardClient<PeerChannel>> {
        let node = match way {
            StreamPath::Direct => self.to,
            StreamPath::Over(node) => node,
        };
        self.dial.bulk(node).map(client)
    }

    /// Reports that the target refused a direct stream.
    pub(super) fn note_refusal(&self, status: &Status) {
        self.dial.note_refusal(self.to, status);
    }

    /// The direct path, unless only an indirect one works.
    pub(super) async fn find(&self) -> StreamPath {
        if self.is_direct().await {
            StreamPath::Direct
        } else {
            self.around().await.unwrap_or(StreamPath::Direct)
        }
    }

    /// A path through one of the other nodes that can be reached, and that can reach the target.
    async fn around(&self) -> Option<StreamPath> {
        let mut between: Vec<NodeId> = {
            let links = self.links.upgrade()?;
            let links = links.read();
            links.iter().filter(|(node, link)| **node != self.to && link.is_up()).map(|(n, _)| *n).collect()
        };
        let first = env::random_below(between.len() as u64) as usize;
        between.rotate_left(first);
        for node in between {
            if reaches(&*self.dial, node, self.to).await {
                return Some(StreamPath::Over(node));
            }
        }
        None
    }

    /// Returns an indirect path when the node neither acknowledges what `lane` has sent nor answers a check, and
    /// another node can reach it. Keep-alive would notice a silent connection much later. Missing acknowledgements
    /// alone are not enough, since a barrier or a slow subscriber may delay them. A node that nobody reaches may just
    /// be busy.
    pub(super) async fn silent(&self, lane: &Lane) -> StreamPath {
        let mut before = None;
        // All lanes look at the same moments: each wake-up of an idle node costs more than what the lanes do in it.
        let mut looks = env::ticks(SILENCE);
        looks.tick().await;
        loop {
            looks.tick().await;
            let now = lane.unacknowledged_after();
            if now.is_some()
                && now == before
                && !self.is_direct().await
                && let Some(way) = self.around().await
            {
                return way;
            }
            before = now;
        }
    }

    /// Returns when the node can be reached directly again.
    pub(super) async fn direct(&self) {
        loop {
            tokio::time::sleep(DIRECT_PROBE_INTERVAL).await;
            if self.is_direct().await {
                return;
            }
        }
    }

    async fn is_direct(&self) -> bool {
        reaches(&*self.dial, self.to, self.to).await
    }
}

/// Whether `node` answers, and says that it reaches `to` if that is another.
pub(super) async fn reaches(dial: &dyn Dial, node: NodeId, to: NodeId) -> bool {
    probe(dial, node, to).await.is_ok()
}

/// How long `node` takes to answer on the connection for messages.
///
/// # Errors
/// Why it does not answer.
pub async fn round_trip(dial: &dyn Dial, node: NodeId) -> Result<Duration, Unreachable> {
    let asked = env::now();
    probe(dial, node, node).await.map(|()| asked.elapsed())
}

async fn probe(dial: &dyn Dial, node: NodeId, to: NodeId) -> Result<(), Unreachable> {
    let mut client = dial.bulk(node).map(client).ok_or(Unreachable::NoAddress)?;
    let (further, limit) = if node == to { (0, REACH_TIMEOUT) } else { (to, 2 * REACH_TIMEOUT) };
    match tokio::time::timeout(limit, client.reach(ReachRequest { node: further })).await {
        Ok(Ok(_)) => Ok(()),
        // A refusal by the node is an answer as well. Only a failure of the connection has a source.
        Ok(Err(status)) if node == to && status.source().is_none() => Ok(()),
        Ok(Err(status)) => Err(Unreachable::from(&status)),
        Err(_) => Err(Unreachable::Timeout(limit)),
    }
}

/// A client with the limits of peer connections.
pub(super) fn client(channel: PeerChannel) -> ForwardClient<PeerChannel> {
    ForwardClient::new(channel)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
}
