//! The interface by which forward streams and leases get their connections.

use state::NodeId;
use tonic::Status;

use super::channel::{Channels, PeerChannel};

/// Provides the connections to the other nodes.
pub trait Dial: Send + Sync + 'static {
    /// The connection for everything large or frequent; `None` while the address is unknown.
    fn bulk(&self, node: NodeId) -> Option<PeerChannel>;
    /// The connection for Raft and leases; `None` while the address is unknown.
    fn consensus(&self, node: NodeId) -> Option<PeerChannel>;
    /// The other nodes whose addresses are known.
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// See [`Channels::note_refusal`].
    fn note_refusal(&self, _peer: NodeId, _status: &Status) {}
}

impl Dial for Channels {
    fn bulk(&self, node: NodeId) -> Option<PeerChannel> {
        Self::bulk(self, node)
    }

    fn consensus(&self, node: NodeId) -> Option<PeerChannel> {
        Self::consensus(self, node)
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.known().into_iter().map(|(node, _)| node).collect()
    }

    fn note_refusal(&self, peer: NodeId, status: &Status) {
        Self::note_refusal(self, peer, status);
    }
}
